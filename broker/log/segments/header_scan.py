"""Walks over the batches of a file by their lengths. `segment_scan.py` also checks them."""

from collections.abc import Callable, Iterator
from typing import Final

from ....proto.records.batch import HEADER_SIZE, RecordBatchHeader, parse_header

_SCAN_BYTES: Final = 1 << 20
_FIRST_SCAN_BYTES: Final = 16 << 10  # a search that begins at an entry of the index usually ends within this


def scan_headers(
    pread: Callable[[int, int], bytes], position: int, size: int
) -> Iterator[tuple[int, RecordBatchHeader]]:
    """Yields (position, header) of the batches from `position` to `size`, as long as their lengths are plausible."""
    data = b""
    data_position = position
    while size - position >= HEADER_SIZE:
        if position - data_position + HEADER_SIZE > len(data):
            ahead_bytes = _SCAN_BYTES if data else _FIRST_SCAN_BYTES
            data = pread(position, min(ahead_bytes, size - position))
            data_position = position
            if len(data) < HEADER_SIZE:
                return
        header = parse_header(data, position - data_position)
        if header.size_bytes < HEADER_SIZE or position + header.size_bytes > size:
            return
        yield position, header
        position += header.size_bytes
