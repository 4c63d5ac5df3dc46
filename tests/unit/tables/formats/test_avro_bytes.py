"""If the whole schema is "bytes", a record has no length in front of its bytes, as in Confluent's serializers."""

from decimal import Decimal

import pyarrow as pa
import pytest
from harness.avro_schemas import schema_of
from klamm.client.serialization.models import model_of
from klamm.schemas.avro import codec
from klamm.schemas.typed.codecs import decoder, encoder
from klamm.tables.formats.avro import columns

BYTES = schema_of("bytes")
CONTENTS = [b"hello", b"", b"\xff" * 200]


@pytest.mark.parametrize("content", CONTENTS)
def test_the_codec(content: bytes) -> None:
    bytes_codec = codec(schema_of({"type": "bytes"}))
    assert bytes_codec.encode_python(content) == content
    assert bytes_codec.decode_python(content) == content
    assert bytes_codec.encode(bytes_codec.decode(content)) == content


@pytest.mark.parametrize("content", CONTENTS)
def test_typed_events(content: bytes) -> None:
    model = model_of(bytes)
    assert encoder(model, BYTES)(content) == content
    assert decoder(model, BYTES, None)(content) == content


def test_tables() -> None:
    assert columns(BYTES).encode(pa.array(CONTENTS)) == CONTENTS
    assert columns(BYTES).decode(pa.array([b"before", *CONTENTS])[1:]).to_pylist() == CONTENTS


def test_a_decimal_is_bytes_too() -> None:
    schema = schema_of({"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2})
    assert codec(schema).encode("0.05") == b"\x05"
    assert columns(schema).decode(pa.array([b"\x05"])).to_pylist() == [Decimal("0.05")]


def test_bytes_in_a_union_keep_their_length() -> None:
    schema = schema_of(["null", "bytes"])
    assert codec(schema).encode_python(b"hi") == b"\x02\x04hi"
    assert columns(schema).encode(pa.array([b"hi"])) == [b"\x02\x04hi"]
