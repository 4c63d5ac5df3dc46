"""The latest offset of each key, in bounded memory: what compaction knows about a log while it rewrites it. Pure.

Long keys are represented by a hash of 16 bytes, as in Kafka. Two keys with the same hash would count as one, but a good
hash of 128 bits makes that practically impossible. Short keys represent themselves; they are shorter than any hash, so
the two cannot be confused.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

BYTES_PER_KEY: Final = 192
"""The memory for a key: its bytes or hash, the offset, and its entry in the table, with space to grow."""
_HASH_SIZE: Final = 16


def _hash_of(key: bytes) -> bytes:
    return blake2b(key, digest_size=_HASH_SIZE).digest()


class OffsetMap:
    """Holds every key with a record from `start_offset` to `end_offset`."""

    def __init__(self, start_offset: int, keys_max: int) -> None:
        self.start_offset = start_offset
        self.end_offset = start_offset
        self.keys_max = max(keys_max, 1)
        self.full = False  # there was no space for the record at end_offset
        self.unmarked: set[int] = set()  # producers with records here whose commit marker lies past end_offset
        self._latest: dict[bytes, int] = {}

    def __len__(self) -> int:
        return len(self._latest)

    def put(self, key: bytes, offset: int) -> bool:
        """Adds a record. Returns False if the map is full, and then also for all later records."""
        latest = self._latest
        short = key if len(key) < _HASH_SIZE else _hash_of(key)
        if len(latest) >= self.keys_max and short not in latest:
            self.full = True
            return False
        latest[short] = offset
        return True

    def latest(self, key: bytes) -> int:
        """Returns the latest offset of this key, or -1."""
        return self._latest.get(key if len(key) < _HASH_SIZE else _hash_of(key), -1)
