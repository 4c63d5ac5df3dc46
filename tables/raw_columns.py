"""Writes records straight into Arrow's buffers. It is compiled if the install can do that."""

from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc
from librt.strings import BytesWriter, write_i32_le, write_i64_le

from ..proto.records.cursor import RecordCursor
from .raw import HEADERS, from_columns


class _Binary:
    """The buffers of a column of bytes."""

    def __init__(self) -> None:
        self.count = 0
        self._is_valid: Final = BytesWriter()
        self._offsets: Final = BytesWriter()
        self._data: Final = BytesWriter()
        write_i32_le(self._offsets, 0)

    def append(self, content: bytes | None) -> None:
        if content is not None:
            self._data.write(content)
        self._is_valid.append(0 if content is None else 1)
        write_i32_le(self._offsets, len(self._data))
        self.count += 1

    def array(self, kind: Any) -> Any:
        """Returns the column as an array of the type `kind`, which is binary or string."""
        is_valid = pc.cast(_numbers(pa.uint8(), self._is_valid), pa.bool_())
        _, validity_bits = is_valid.buffers()
        buffers = [validity_bits, pa.py_buffer(self._offsets.getvalue()), pa.py_buffer(self._data.getvalue())]
        return pa.Array.from_buffers(kind, self.count, buffers)


class RawColumns:
    """The columns of `RAW`."""

    def __init__(self) -> None:
        self.last_offset = -1  # of the last row that `add` has added; -1 if it has added none
        self._partitions: Final = BytesWriter()
        self._offsets: Final = BytesWriter()
        self._timestamps: Final = BytesWriter()
        self._header_ends: Final = BytesWriter()
        self._keys: Final = _Binary()
        self._values: Final = _Binary()
        self._header_names: Final = _Binary()
        self._header_values: Final = _Binary()
        write_i32_le(self._header_ends, 0)

    def add(self, cursor: RecordCursor, partition: int, first: int) -> None:
        """Adds the records of a batch from offset `first` on. If one cannot be read, those before it stay."""
        self.last_offset = -1
        while cursor.advance():
            if cursor.offset < first:
                continue
            write_i32_le(self._partitions, partition)
            write_i64_le(self._offsets, cursor.offset)
            write_i64_le(self._timestamps, cursor.timestamp)
            self._keys.append(cursor.key())
            self._values.append(cursor.value)
            for name, content in cursor.headers or ():
                self._header_names.append(name.encode())
                self._header_values.append(content)
            write_i32_le(self._header_ends, self._header_names.count)
            self.last_offset = cursor.offset

    def record_batch(self) -> Any:
        """Returns all rows that were read."""
        pairs = [self._header_names.array(pa.string()), self._header_values.array(pa.binary())]
        headers = pa.StructArray.from_arrays(pairs, fields=list(HEADERS.value_type))
        return from_columns(
            _numbers(pa.int32(), self._partitions),
            _numbers(pa.int64(), self._offsets),
            _numbers(pa.int64(), self._timestamps),
            self._keys.array(pa.binary()),
            pa.ListArray.from_arrays(_numbers(pa.int32(), self._header_ends), headers),
            self._values.array(pa.binary()),
        )


def _numbers(kind: Any, written: BytesWriter) -> Any:
    data = written.getvalue()
    return pa.Array.from_buffers(kind, len(data) // kind.byte_width, [None, pa.py_buffer(data)])
