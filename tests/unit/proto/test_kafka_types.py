"""The codec of Kafka's primitive types: it reads what it writes, and hostile bytes raise only WireError."""

import struct
from collections.abc import Callable
from typing import Any, NamedTuple
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st
from klamm.proto.kafka_types import (
    ELEMENTS_MAX,
    STRING_BYTES_MAX,
    WireError,
    WireReader,
    WireWriter,
    encoded_count,
    encoded_nullable_string,
    tagged,
    uvarint,
)


class Kind(NamedTuple):
    """One primitive type: some values, and how they are written and read."""

    values: st.SearchStrategy[Any]
    write: Callable[[WireWriter, Any], None]
    read: Callable[[WireReader], Any]


def integers(bits: int) -> st.SearchStrategy[int]:
    return st.integers(-(2 ** (bits - 1)), 2 ** (bits - 1) - 1)


TEXTS = st.text(max_size=200)
KINDS = {
    "int8": Kind(integers(8), WireWriter.int8, WireReader.int8),
    "int16": Kind(integers(16), WireWriter.int16, WireReader.int16),
    "int32": Kind(integers(32), WireWriter.int32, WireReader.int32),
    "int64": Kind(integers(64), WireWriter.int64, WireReader.int64),
    "uuid": Kind(st.none() | st.uuids(), WireWriter.uuid, WireReader.uuid),
    "string": Kind(TEXTS, WireWriter.string, WireReader.string),
    "nullable_string": Kind(st.none() | TEXTS, WireWriter.nullable_string, WireReader.nullable_string),
    "byte_string": Kind(st.binary(max_size=200), WireWriter.byte_string, WireReader.byte_string),
    "nullable_byte_string": Kind(
        st.none() | st.binary(max_size=200), WireWriter.nullable_byte_string, WireReader.nullable_byte_string
    ),
    "int32_array": Kind(
        st.lists(integers(32), max_size=200).map(tuple), WireWriter.int32_array, WireReader.int32_array
    ),
    "array": Kind(
        st.lists(TEXTS, max_size=5).map(tuple),
        lambda writer, value: writer.array(value, writer.string),
        lambda reader: reader.array(reader.string),
    ),
}
READS: dict[str, Callable[[WireReader], Any]] = {
    **{name: kind.read for name, kind in KINDS.items()},
    "boolean": WireReader.boolean,
    "uint16": WireReader.uint16,
    "float64": WireReader.float64,
    "uvarint": WireReader.uvarint,
    "extent": WireReader.extent,
    "nullable_count": WireReader.nullable_count,
    "tagged_fields": WireReader.tagged_fields,
    "skip_tags": WireReader.skip_tags,
    "unpack": lambda reader: reader.unpack(struct.Struct(">hqi")),
}


@pytest.mark.job("slow")
@given(st.lists(st.sampled_from(sorted(KINDS)), max_size=8), st.booleans(), st.data())
def test_what_is_written_is_read(names: list[str], flexible: bool, data: st.DataObject) -> None:
    values = [data.draw(KINDS[name].values) for name in names]
    writer = WireWriter(flexible)
    for name, value in zip(names, values, strict=True):
        KINDS[name].write(writer, value)
    written = writer.getvalue()
    reader = WireReader(b"before" + written + b"behind", len(b"before"), flexible)
    expected = [None if value == UUID(int=0) else value for value in values]
    assert [KINDS[name].read(reader) for name in names] == expected
    assert reader.remaining == len(b"behind")


@pytest.mark.job("slow")
@given(st.binary(max_size=60), st.lists(st.sampled_from(sorted(READS)), min_size=1, max_size=8), st.booleans())
def test_any_bytes_are_values_or_the_one_error(data: bytes, names: list[str], flexible: bool) -> None:
    for buffer in (data, bytearray(data), memoryview(data)):
        reader = WireReader(buffer, flexible=flexible)
        try:
            for name in names:
                READS[name](reader)
        except WireError:
            pass
        assert 0 <= reader.position <= len(data)


@pytest.mark.job("slow")
@given(st.sampled_from(sorted(KINDS)), st.booleans(), st.data())
def test_a_truncated_value_is_an_error(name: str, flexible: bool, data: st.DataObject) -> None:
    writer = WireWriter(flexible)
    KINDS[name].write(writer, data.draw(KINDS[name].values))
    written = writer.getvalue()
    with pytest.raises(WireError):
        KINDS[name].read(WireReader(written[: data.draw(st.integers(0, len(written) - 1))], flexible=flexible))


@pytest.mark.job("slow")
@given(st.integers(0, 2**35 - 1))
def test_varints_come_back(value: int) -> None:
    reader = WireReader(uvarint(value))
    assert (reader.uvarint(), reader.remaining) == (value, 0)


def test_a_varint_has_at_most_five_bytes_and_no_sign() -> None:
    with pytest.raises(WireError, match="varint"):
        WireReader(b"\xff" * 20).uvarint()
    with pytest.raises(ValueError, match="range"):
        uvarint(-1)


@pytest.mark.job("slow")
@given(st.dictionaries(st.integers(0, 200), st.binary(max_size=200), max_size=4))
def test_tagged_fields_come_back_in_flexible_versions_alone(fields: dict[int, bytes]) -> None:
    for flexible in (False, True):
        writer = WireWriter(flexible)
        writer.tags([tagged(tag, fields[tag]) for tag in sorted(fields)])
        written = writer.getvalue()
        assert bool(written) is flexible
        reader = WireReader(written, flexible=flexible)
        assert reader.tagged_fields() == (fields if flexible else {})
        skipping = WireReader(written, flexible=flexible)
        skipping.skip_tags()
        assert reader.remaining == skipping.remaining == 0


@pytest.mark.parametrize("flexible", [False, True])
def test_records_go_out_without_a_copy(flexible: bool) -> None:
    records = memoryview(b"a batch")
    written, copied = WireWriter(flexible), WireWriter(flexible)
    for writer, write in ((written, written.records), (copied, copied.byte_string)):
        writer.int16(1)
        write(records)
        write(b"")
        writer.int16(2)
    parts = written.parts()
    assert any(part is records for part in parts)
    assert b"".join(parts) == copied.getvalue()


@pytest.mark.parametrize("flexible", [False, True])
def test_a_text_that_no_reader_takes_is_not_written(flexible: bool) -> None:
    writer = WireWriter(flexible)
    writer.string("x" * STRING_BYTES_MAX)
    for text, reason in (("x" * (STRING_BYTES_MAX + 1), "longer than"), ("\udcff", "UTF-8")):
        with pytest.raises(WireError, match=reason):
            writer.string(text)
    assert WireReader(writer.getvalue(), flexible=flexible).string() == "x" * STRING_BYTES_MAX


@pytest.mark.parametrize("flexible", [False, True])
def test_null_is_refused_where_it_may_not_stand(flexible: bool) -> None:
    for null, reads in (
        (encoded_nullable_string(None, flexible), [WireReader.string]),
        (encoded_count(-1, flexible), [WireReader.byte_string, WireReader.count, WireReader.int32_array]),
    ):
        for read in reads:
            with pytest.raises(WireError):
                read(WireReader(null + b"\0" * 40, flexible=flexible))


def test_a_message_has_no_more_elements_than_its_reader_allows() -> None:
    array = encoded_count(ELEMENTS_MAX // 2 + 1) + b"\0" * (ELEMENTS_MAX // 2 + 1)
    reader = WireReader(array * 2)
    reader.raw(reader.count())
    with pytest.raises(WireError, match="elements"):
        reader.count()
    reader = WireReader(array * 2, elements_max=2 * len(array))
    for _ in range(2):
        reader.raw(reader.count())
