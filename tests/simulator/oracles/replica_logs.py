"""A model of every replica's log, built from its appends and truncations, and independent of the code under test.

A log here outlives its broker's process, as the disk does. It keeps the records that retention deleted or compaction
removed: it is the history of the replica, and only a truncation shortens it.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from copy import deepcopy
from typing import NamedTuple

from klamm.proto.identifiers import TopicIdPartition
from klamm.proto.records.batch import RecordBatchHeader, batches


class Batch(NamedTuple):
    """One batch: its offsets, leader epoch and producer, and a digest of its bytes."""

    base_offset: int
    next_offset: int
    leader_epoch: int
    digest: int
    producer_id: int = -1
    producer_epoch: int = -1
    base_sequence: int = -1
    last_sequence: int = -1

    @classmethod
    def of(cls, header: RecordBatchHeader, data: bytes) -> Batch:
        """The batch in these bytes."""
        return cls(
            header.base_offset,
            header.next_offset,
            header.partition_leader_epoch,
            hash(data),
            header.producer_id,
            header.producer_epoch,
            header.base_sequence,
            header.last_sequence,
        )


def batches_in(data: bytes | memoryview) -> list[Batch]:
    """Each complete batch in a run of bytes."""
    return [
        Batch.of(header, bytes(data[position : position + header.size_bytes])) for position, header in batches(data)
    ]


class ReplicaLog:
    """The batches of one replica, in the order of their offsets."""

    def __init__(self, start_offset: int = 0) -> None:
        self.begins_at = start_offset  # nothing before it is known
        self.end_offset = self.highest_end = start_offset
        self.deleted_below = 0  # the highest log start that it ever had, which a crash may make the broker forget
        self.synced_end = 0  # the broker has told others that all records below this offset are on its disk
        self.intact = True  # False: the disk may have lost some of it, and nobody has checked yet
        self.truncated: dict[int, Batch] = {}  # truncated by this process: a power failure may bring these back
        self.batches: list[Batch] = []
        self._bases: list[int] = []
        self._sequences: dict[tuple[int, int, int], int] = {}
        self._last: dict[int, tuple[int, int]] = {}

    def __iter__(self) -> Iterator[Batch]:
        return iter(self.batches)

    def append(self, batch: Batch) -> None:
        """Adds a batch at the end."""
        self.batches.append(batch)
        self._bases.append(batch.base_offset)
        self.end_offset = batch.next_offset
        self.highest_end = max(self.highest_end, batch.next_offset)
        if batch.producer_id >= 0 and batch.base_sequence >= 0:
            self._sequences[batch.producer_id, batch.producer_epoch, batch.base_sequence] = batch.base_offset
            self._last[batch.producer_id] = (batch.producer_epoch, batch.last_sequence)

    def promise(self, end_offset: int) -> None:
        """From now on, no power failure may take a record below this offset."""
        if self.batches:
            self.synced_end = max(self.synced_end, min(end_offset, self.end_offset))

    def truncate(self, end_offset: int) -> list[Batch]:
        """Removes and returns all batches that reach past `end_offset`."""
        keep = len(self.batches)
        while keep and self.batches[keep - 1].next_offset > end_offset:
            keep -= 1
        removed = self.batches[keep:]
        if removed:
            self.truncated.update((batch.base_offset, batch) for batch in removed)
            self.replace(self.batches[:keep])
        self.end_offset = end_offset
        self.synced_end = min(self.synced_end, end_offset)
        return removed

    def bring_back(self, found: Sequence[Batch]) -> None:
        """After a power failure the disk may hold truncated batches again. Then the log is as it was before the
        truncation, and later appends are gone."""
        for index, batch in enumerate(found):
            old, new = self.truncated.get(batch.base_offset), self.at(batch.base_offset)
            if old is not None and old[:4] == batch[:4] and (new is None or new[:4] != batch[:4]):
                kept = [each for each in self.batches if each.next_offset <= batch.base_offset]
                self.replace([*kept, *found[index:]])
                return

    def restart(self, offset: int) -> list[Batch]:
        """Empties the log, and lets the next batch start at `offset`; returns the removed batches."""
        removed = self.batches
        self.deleted_below = self.synced_end = 0
        self.replace(())
        self.begins_at = self.end_offset = offset
        return removed

    def replace(self, kept: Iterable[Batch]) -> None:
        """Replaces all batches. The end follows the last one, or stays if there is none."""
        end_offset = self.end_offset
        self.batches, self._bases, self._sequences, self._last = [], [], {}, {}
        for batch in kept:
            self.append(batch)
        if not self.batches:
            self.end_offset = end_offset

    def at(self, base_offset: int) -> Batch | None:
        """The batch that begins at this offset."""
        index = bisect_left(self._bases, base_offset)
        return self.batches[index] if index < len(self.batches) and self._bases[index] == base_offset else None

    def between(self, begin: int, end: int) -> list[Batch]:
        """The batches that begin at `begin` or later and end at `end` or before."""
        found = self.batches[bisect_left(self._bases, begin) :]
        while found and found[-1].next_offset > end:
            found.pop()
        return found

    def offset_of(self, producer_id: int, producer_epoch: int, base_sequence: int) -> int | None:
        """The offset of a producer's batch with this sequence."""
        return self._sequences.get((producer_id, producer_epoch, base_sequence))

    def last_of(self, producer_id: int) -> tuple[int, int] | None:
        """Producer epoch and last sequence of a producer's newest batch."""
        return self._last.get(producer_id)


class ReplicaLogs:
    """All replicas that any broker ever had."""

    def __init__(self) -> None:
        self._logs: dict[tuple[int, TopicIdPartition], ReplicaLog] = {}
        self._dropped_ends: dict[tuple[int, TopicIdPartition], int] = {}
        self.names: dict[TopicIdPartition, str] = {}
        self.compacted: set[TopicIdPartition] = set()  # their batches may be rewritten, and offsets may be missing

    def get(self, broker_id: int, partition: TopicIdPartition) -> ReplicaLog | None:
        """The log, if the broker ever had one."""
        return self._logs.get((broker_id, partition))

    def of(self, broker_id: int, partition: TopicIdPartition) -> ReplicaLog:
        """The log; a new one is created if there is none."""
        log = self._logs.get((broker_id, partition))
        if log is None:
            log = self._logs[broker_id, partition] = ReplicaLog()
        return log

    def copy(self, broker_id: int, partition: TopicIdPartition, new: TopicIdPartition) -> None:
        """The log now goes by another topic id."""
        self._logs[broker_id, new] = deepcopy(self.of(broker_id, partition))
        if partition in self.compacted:
            self.compacted.add(new)

    def drop(self, broker_id: int, partition: TopicIdPartition) -> None:
        """The log's folder was deleted."""
        self._dropped_ends[broker_id, partition] = self.highest_end(broker_id, partition)
        self._logs.pop((broker_id, partition), None)

    def highest_end(self, broker_id: int, partition: TopicIdPartition) -> int:
        """The highest end offset that any log of this broker has had for the partition."""
        log = self._logs.get((broker_id, partition))
        ends = () if log is None else (log.highest_end, log.end_offset)
        return max((self._dropped_ends.get((broker_id, partition), 0), *ends))

    def on(self, broker_id: int) -> list[tuple[TopicIdPartition, ReplicaLog]]:
        """All logs on one broker's disk."""
        return [(partition, log) for (owner, partition), log in self._logs.items() if owner == broker_id]

    def hold_producer(self, partition: TopicIdPartition, producer_id: int) -> bool:
        """True if any of the partition's logs has a batch of this producer."""
        return any(log.last_of(producer_id) for (_, owned), log in self._logs.items() if owned == partition)

    def name(self, partition: TopicIdPartition) -> str:
        """Topic and partition number, for messages."""
        return self.names.get(partition, str(partition))
