"""The records of the Avro schema `bytes`, which have no length in front (`schemas/avro/bare_bytes.py`)."""

import pyarrow as pa

from ...schemas.avro.bare_bytes import from_avro, to_avro
from ...schemas.avro.model import Type
from . import Columns


class BareBytes:
    """The `Columns` of such a schema. `in_avro` are those that read and write its values with their lengths."""

    def __init__(self, root: Type, in_avro: Columns) -> None:
        self.type = in_avro.type
        self._root = root
        self._in_avro = in_avro

    def decode(self, data: pa.BinaryArray) -> pa.Array:
        """Implements `Columns.decode`."""
        with_lengths = [to_avro(content, self._root) for content in data.to_pylist()]
        return self._in_avro.decode(pa.array(with_lengths, pa.large_binary()))

    def encode(self, values: pa.Array) -> list[bytes]:
        """Implements `Columns.encode`."""
        return [from_avro(encoded, self._root) for encoded in self._in_avro.encode(values)]
