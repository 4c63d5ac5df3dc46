"""The latest offset of each key, in bounded memory: what compaction knows about a log while it rewrites it. Pure.

Long keys are represented by a hash of 16 bytes, as in Kafka. Two keys with the same hash would count as one, but a good
hash of 128 bits makes that practically impossible. Short keys represent themselves; they are shorter than any hash, so
the two cannot be confused.

A look-up among hundreds of thousands of keys misses the processor's caches, and takes longer than all other work on a
record. So the map also keeps a bit for each offset that it has replaced, which saves the second look-up.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

BYTES_PER_KEY: Final = 192
"""The memory for a key: its bytes or hash, the offset, its entry in the table, and its share of the bits."""
_HASH_SIZE: Final = 16
_PAGE_OFFSETS: Final = 4096
"""The bits are kept in pages, because offsets can have huge gaps."""
_KEYS_PER_PAGE: Final = 16


def _hash_of(key: bytes) -> bytes:
    return blake2b(key, digest_size=_HASH_SIZE).digest()


class OffsetMap:
    """Holds every key with a record from `start_offset` to `end_offset`."""

    def __init__(self, start_offset: int, keys_max: int) -> None:
        self.start_offset = start_offset
        self.end_offset = start_offset
        self.keys_max = max(keys_max, 1)
        self.unmarked: set[int] = set()  # producers with records here whose commit marker lies past end_offset
        self._latest: dict[bytes, int] = {}
        self._replaced: dict[int, bytearray] = {}  # by the number of the page
        self._pages_max = self.keys_max // _KEYS_PER_PAGE + 1

    def __len__(self) -> int:
        return len(self._latest)

    def put(self, key: bytes, offset: int) -> bool:
        """Adds the next record. Returns False if the map is full, and must then end before this record."""
        latest = self._latest
        short = key if len(key) < _HASH_SIZE else _hash_of(key)
        earlier = latest.get(short)
        if earlier is None:
            if len(latest) >= self.keys_max:
                return False
        else:
            page = self._replaced.get(earlier // _PAGE_OFFSETS)
            if page is None:
                if len(self._replaced) >= self._pages_max:
                    return False
                page = self._replaced[earlier // _PAGE_OFFSETS] = bytearray(_PAGE_OFFSETS // 8)
            page[earlier % _PAGE_OFFSETS // 8] |= 1 << earlier % 8
        latest[short] = offset
        return True

    def end_at(self, end_offset: int) -> None:
        """Notes that all records below `end_offset` were added, and no further one will be."""
        self.end_offset = end_offset

    def is_replaced(self, key: bytes, offset: int) -> bool:
        """Returns True if the map has a later record with the key of this one."""
        if offset < self.start_offset:
            return (key if len(key) < _HASH_SIZE else _hash_of(key)) in self._latest
        page = self._replaced.get(offset // _PAGE_OFFSETS)
        return page is not None and page[offset % _PAGE_OFFSETS // 8] & (1 << offset % 8) != 0
