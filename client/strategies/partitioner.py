"""Chooses the partition of a record: by Java's murmur2 hash of its key, or a sticky one without a key (KIP-480,
KIP-794).

A record with a key goes to the same partition as with the Java client, so that programs in both languages agree.
On request it goes by CRC-32 instead, as with librdkafka and so with confluent-kafka. Both ways have librdkafka's names.
Records without a key go to one partition until it got `batch_size` bytes, and then to another random one. This gives
full batches and an even distribution. Unlike with KIP-480, a slow broker does not get more records because it is slow.
"""

from collections.abc import Callable, Sequence
from random import Random
from typing import Final, Literal
from zlib import crc32

from ...proto.records.key_hash import murmur2

Partitioner = Callable[[bytes, Sequence[int], Sequence[int]], int]
"""kafka-python's signature: (key bytes, all partitions, available partitions) -> partition"""

PartitionerName = Literal["murmur2_random", "consistent_random"]
DEFAULT_PARTITIONER: Final[PartitionerName] = "murmur2_random"
CRC32_PARTITIONER: Final[PartitionerName] = "consistent_random"

_CACHED_KEYS_MAX: Final = 8192


class KeyHashes:
    """Caches the hashes of recent keys. murmur2 in Python costs more than the rest of a send, and keys are often
    repeated.
    """

    __slots__ = ("_hashes", "_uses_crc32")

    def __init__(self, partitioner: PartitionerName = DEFAULT_PARTITIONER) -> None:
        self._uses_crc32 = partitioner == CRC32_PARTITIONER
        self._hashes: dict[bytes, int] = {}

    def partition(self, key: bytes, partition_count: int) -> int:
        key_hash = self._hashes.get(key)
        if key_hash is None:
            if len(self._hashes) >= _CACHED_KEYS_MAX:
                self._hashes.clear()
            key_hash = self._hashes[key] = crc32(key) if self._uses_crc32 else murmur2(key) & 0x7FFFFFFF
        return key_hash % partition_count


class StickyPartition:
    """The current partition for records without a key, until `bytes_left` is used up. The caller must count them.

    The producer accesses the fields directly, because this happens for every record.
    """

    __slots__ = ("_random", "_switch_bytes", "bytes_left", "partition")

    def __init__(self, random: Random, switch_bytes: int) -> None:
        self._random = random
        self._switch_bytes = max(1, switch_bytes)
        self.bytes_left = 0
        self.partition = -1

    def choose(self, partition_count: int, available: Sequence[int]) -> None:
        """Chooses another partition. `available` are the partitions with a leader; if it is empty, any can be
        chosen.
        """
        candidates: Sequence[int] = available or range(partition_count)
        if len(candidates) > 1:
            candidates = [candidate for candidate in candidates if candidate != self.partition]
        self.partition = self._random.choice(candidates)
        self.bytes_left = self._switch_bytes
