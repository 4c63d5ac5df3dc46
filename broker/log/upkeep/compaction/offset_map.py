"""The latest offset of each key, in bounded memory: what compaction knows about a log while it rewrites it. Pure.

Keys are represented by a hash of 16 bytes, as in Kafka. Two keys with the same hash would count as one, but a good hash
of 128 bits makes that practically impossible.

The map begins as a dict, which is fastest. There, short keys represent themselves; they are shorter than any hash, so
the two cannot be confused. When the dict has used up the memory, its entries are packed into buckets: byte strings of
hashes and offsets, which hold seven times as many keys. A log with that many keys then needs fewer runs, each of which
reads all that was compacted before.

A look-up among hundreds of thousands of keys misses the processor's caches, and takes longer than all other work on a
record. So the map also keeps a bit for each offset that it has replaced, which saves the second look-up.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

BYTES_PER_KEY: Final = 26
"""The memory for a packed key: its hash, its offset, and its share of the bucket and of what the allocator wastes."""
_BYTES_PER_DICT_KEY: Final = 192
"""The memory for a key in the dict: its bytes or hash, the offset, and its entry while the table grows."""
_HASH_SIZE: Final = 16
_OFFSET_SIZE: Final = 4
"""A packed offset is relative to the first one in the map."""
_OFFSET_SPAN: Final = 1 << 32
_KEYS_PER_BUCKET: Final = 32
_PAGE_OFFSETS: Final = 4096
"""The bits are kept in pages, because offsets can have huge gaps."""
_BYTES_PER_PAGE: Final = 720


def _hash_of(key: bytes) -> bytes:
    return blake2b(key, digest_size=_HASH_SIZE).digest()


class OffsetMap:
    """Holds every key with a record from `start_offset` to `end_offset`, in at most `size_bytes` of memory.

    However little that is, it has room for one key and one page of bits.
    """

    def __init__(self, start_offset: int, size_bytes: int) -> None:
        self.start_offset = start_offset
        self.end_offset = start_offset
        self.unmarked: set[int] = set()  # producers with records here whose commit marker lies past end_offset
        self._size_bytes = max(size_bytes, BYTES_PER_KEY)
        self._free_bytes = self._size_bytes
        self._key_count = 0
        self._latest: dict[bytes, int] = {}
        self._buckets: list[bytes] = []  # empty until the keys are packed
        self._first_offset = 0  # the lowest offset in the dict when it was packed
        self._replaced: dict[int, bytearray] = {}  # by the number of the page

    def __len__(self) -> int:
        return self._key_count

    def put(self, key: bytes, offset: int) -> bool:
        """Adds the next record. Returns False if the map is full, and must then end before this record."""
        if self._buckets:
            return self._put_packed(_hash_of(key), offset)
        latest = self._latest
        short = key if len(key) < _HASH_SIZE else _hash_of(key)
        earlier = latest.get(short)
        if earlier is None and self._free_bytes >= _BYTES_PER_DICT_KEY:
            self._free_bytes -= _BYTES_PER_DICT_KEY
            self._key_count += 1
        elif earlier is None or not self._mark_replaced(earlier):
            return self._pack(offset) and self._put_packed(_hash_of(key), offset)
        latest[short] = offset
        return True

    def _mark_replaced(self, offset: int) -> bool:
        """Returns False if there is no memory for the bit of this offset."""
        page = self._replaced.get(offset // _PAGE_OFFSETS)
        if page is None:
            if self._replaced:
                if self._free_bytes < _BYTES_PER_PAGE:
                    return False
                self._free_bytes -= _BYTES_PER_PAGE
            page = self._replaced[offset // _PAGE_OFFSETS] = bytearray(_PAGE_OFFSETS // 8)
        page[offset % _PAGE_OFFSETS // 8] |= 1 << offset % 8
        return True

    def _pack(self, next_offset: int) -> bool:
        """Moves the keys from the dict into buckets. Returns False if their offsets are too far apart for that."""
        latest = self._latest
        self._first_offset = min(latest.values(), default=next_offset)
        if next_offset - self._first_offset >= _OFFSET_SPAN:
            return False
        bucket_count = self._size_bytes // (BYTES_PER_KEY * _KEYS_PER_BUCKET) + 1
        buckets = [b""] * bucket_count
        while latest:  # each entry frees more memory than it takes in its bucket
            short, offset = latest.popitem()
            key_hash = _hash_of(short) if len(short) < _HASH_SIZE else short
            buckets[hash(key_hash) % bucket_count] += key_hash + self._packed_offset(offset)
        self._latest = {}
        self._buckets = buckets
        self._free_bytes += self._key_count * (_BYTES_PER_DICT_KEY - BYTES_PER_KEY)
        return True

    def _packed_offset(self, offset: int) -> bytes:
        return (offset - self._first_offset).to_bytes(_OFFSET_SIZE, "big")

    def _put_packed(self, key_hash: bytes, offset: int) -> bool:
        if offset - self._first_offset >= _OFFSET_SPAN:
            return False
        buckets = self._buckets
        number = hash(key_hash) % len(buckets)
        bucket = buckets[number]
        position = bucket.find(key_hash)  # a match across two entries is as unlikely as two equal hashes
        if position < 0:
            if self._free_bytes < BYTES_PER_KEY:
                return False
            self._free_bytes -= BYTES_PER_KEY
            self._key_count += 1
            buckets[number] = bucket + key_hash + self._packed_offset(offset)
            return True
        begin = position + _HASH_SIZE
        end = begin + _OFFSET_SIZE
        if not self._mark_replaced(self._first_offset + int.from_bytes(bucket[begin:end], "big")):
            return False
        buckets[number] = bucket[:begin] + self._packed_offset(offset) + bucket[end:]
        return True

    def end_at(self, end_offset: int) -> None:
        """Notes that all records below `end_offset` were added, and no further one will be."""
        self.end_offset = end_offset

    def is_replaced(self, key: bytes, offset: int) -> bool:
        """Returns True if the map has a later record with the key of this one."""
        if offset >= self.start_offset:
            page = self._replaced.get(offset // _PAGE_OFFSETS)
            return page is not None and page[offset % _PAGE_OFFSETS // 8] & (1 << offset % 8) != 0
        buckets = self._buckets
        if not buckets:
            return (key if len(key) < _HASH_SIZE else _hash_of(key)) in self._latest
        key_hash = _hash_of(key)
        return buckets[hash(key_hash) % len(buckets)].find(key_hash) >= 0
