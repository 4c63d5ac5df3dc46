"""The latest offset of each key, in bounded memory: what compaction knows about a log while it rewrites it. Pure.

The map begins as a dict, which is fastest. When that has used up the memory, its entries are packed into buckets: byte
strings of hashes and offsets, which hold seven times as many keys. A log with that many keys then needs fewer runs,
each of which reads all that was compacted before.

Packed keys and long ones are represented by a hash of 16 bytes, as in Kafka. Two keys with the same hash would count as
one, but a good hash of 128 bits makes that practically impossible.

A look-up among hundreds of thousands of keys misses the processor's caches, and takes longer than all other work on a
record. So each record gets only one, and the map keeps a bit for each offset that is replaced. The dict sets that bit
for every record that it takes, and clears it for the latest ones at its end. A record that the map never got has no
bit, and stays.
"""

from collections.abc import Callable
from hashlib import blake2b
from typing import Final

BYTES_PER_KEY: Final = 26
"""The memory for a packed key: its hash, its offset, and its share of the bucket and of what the allocator wastes."""
_BYTES_PER_DICT_KEY: Final = 192
"""The memory for a key in the dict: its bytes or hash, the offset, and its entry while the table grows."""
_SHORT_KEY_MAX: Final = 64
"""Up to this size, a key in the dict represents itself, because a hash takes longer than the look-up."""
_HASH_SIZE: Final = 16
_OFFSET_SIZE: Final = 4
"""A packed offset is relative to the first one in the map."""
_OFFSET_SPAN: Final = 1 << 32
_KEYS_PER_BUCKET: Final = 32
_PAGE_OFFSETS: Final = 4096
"""The bits are kept in pages, because offsets can have huge gaps."""
_BYTES_PER_PAGE: Final = 720
_STEP_KEYS: Final = 512
"""Compiled code keeps the interpreter lock, so a loop over all keys pauses after this many."""


def _hash_of(key: bytes) -> bytes:
    return blake2b(key, digest_size=_HASH_SIZE).digest()


def _in_dict(key: bytes) -> bytes | int:
    """A hash is a number there, so that no key is taken for one."""
    return key if len(key) <= _SHORT_KEY_MAX else int.from_bytes(_hash_of(key))


class OffsetMap:
    """Holds every key with a record from `start_offset` to `end_offset`, in at most `size_bytes` of memory.

    However little that is, it has room for one key and one page of bits.
    """

    def __init__(self, start_offset: int, size_bytes: int, pause: Callable[[], None] = lambda: None) -> None:
        self.start_offset = start_offset
        self._end_offset = start_offset
        self.unmarked: set[int] = set()  # producers with records here whose commit marker lies past end_offset
        self._size_bytes = max(size_bytes, BYTES_PER_KEY)
        self._free_bytes = self._size_bytes
        self._key_count = 0
        self._latest: dict[bytes | int, int] = {}
        self._dict_bytes = 0
        self._buckets: list[bytes] = []  # empty until the keys are packed
        self._first_offset = 0  # no packed offset is lower
        self._replaced: dict[int, bytearray] = {}  # by the number of the page
        self._page_number = -1  # of the last page that was used
        self._page = bytearray()
        self._pause = pause

    @property
    def end_offset(self) -> int:
        """Until `end_at` is called, this is the start, so no record counts as replaced."""
        return self._end_offset

    def __len__(self) -> int:
        return self._key_count

    def put(self, key: bytes, offset: int) -> bool:
        """Adds the next record. Returns False if the map is full, and must then end before this record."""
        if self._buckets:
            return self._put_packed(_hash_of(key), offset)
        size_bytes = _BYTES_PER_DICT_KEY + (len(key) if _HASH_SIZE < len(key) <= _SHORT_KEY_MAX else 0)
        if self._free_bytes < size_bytes + _BYTES_PER_PAGE:
            return self._pack(offset) and self._put_packed(_hash_of(key), offset)
        self._mark_replaced(offset)
        self._latest[_in_dict(key)] = offset
        if len(self._latest) > self._key_count:
            self._key_count += 1
            self._dict_bytes += size_bytes
            self._free_bytes -= size_bytes
        return True

    def _turn_to(self, offset: int) -> bool:
        """Makes `_page` that of this offset. Returns False if it has none."""
        number = offset // _PAGE_OFFSETS
        if number != self._page_number:
            page = self._replaced.get(number)
            if page is None:
                return False
            self._page_number, self._page = number, page
        return True

    def _mark_replaced(self, offset: int) -> bool:
        """Returns False if there is no memory for the bit of this offset."""
        if not self._turn_to(offset):
            if self._replaced:
                if self._free_bytes < _BYTES_PER_PAGE:
                    return False
                self._free_bytes -= _BYTES_PER_PAGE
            self._replaced[offset // _PAGE_OFFSETS] = bytearray(_PAGE_OFFSETS // 8)
            self._turn_to(offset)
        self._page[offset % _PAGE_OFFSETS // 8] |= 1 << offset % 8
        return True

    def _is_marked(self, offset: int) -> bool:
        return self._turn_to(offset) and self._page[offset % _PAGE_OFFSETS // 8] & (1 << offset % 8) != 0

    def _unmark_latest(self) -> None:
        for count, offset in enumerate(self._latest.values(), 1):
            self._replaced[offset // _PAGE_OFFSETS][offset % _PAGE_OFFSETS // 8] &= ~(1 << offset % 8)
            if not count % _STEP_KEYS:
                self._pause()

    def _pack(self, next_offset: int) -> bool:
        """Moves the keys from the dict into buckets. Returns False if their offsets are too far apart for that."""
        latest = self._latest
        self._first_offset = min(self._replaced, default=next_offset // _PAGE_OFFSETS) * _PAGE_OFFSETS
        if next_offset - self._first_offset >= _OFFSET_SPAN:
            return False
        self._unmark_latest()
        bucket_count = self._size_bytes // (BYTES_PER_KEY * _KEYS_PER_BUCKET) + 1
        buckets = [b""] * bucket_count
        while latest:  # each entry frees more memory than it takes in its bucket
            short, offset = latest.popitem()
            key_hash = _hash_of(short) if isinstance(short, bytes) else short.to_bytes(_HASH_SIZE)
            buckets[hash(key_hash) % bucket_count] += key_hash + self._packed_offset(offset)
            if not len(latest) % _STEP_KEYS:
                self._pause()
        self._latest = {}
        self._buckets = buckets
        self._free_bytes += self._dict_bytes - self._key_count * BYTES_PER_KEY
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
        self._unmark_latest()
        self._end_offset = end_offset

    def are_all_replaced(self, first_offset: int, end_offset: int) -> bool:
        """Returns True if each of these offsets is that of a mapped record, which a later one replaces."""
        offset = first_offset
        while offset < end_offset and self._is_marked(offset):
            offset += 1
        return offset == end_offset <= self._end_offset

    def is_replaced(self, key: bytes, offset: int) -> bool:
        """Returns True if the map has a later record with the key of this one. Ask only after `end_at`."""
        if offset >= self.start_offset:
            return offset < self._end_offset and self._is_marked(offset)
        buckets = self._buckets
        if not buckets:
            return _in_dict(key) in self._latest
        key_hash = _hash_of(key)
        return buckets[hash(key_hash) % len(buckets)].find(key_hash) >= 0
