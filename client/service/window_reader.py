"""Reads records into a window, and keeps the window in step with the consumer's partitions.

A poll would not do, because it also rebalances, and a rebalance must wait until the window has closed its gaps.

The records of a partition stay in the window for as long as the consumer's position is still behind them, in the same
log. An eager rebalance replaces all positions. The records stay then too, if the partition comes back in the very next
generation with the same committed offset, because no other member can have had it.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from enum import Enum, auto

from ...proto.identifiers import TopicPartition
from ..consume.callers import Caller
from ..consume.consumer_core import ConsumerCore
from ..consume.group.consumer_group import ConsumerGroup
from ..consume.group.offset_messages import ConsumedOffset, Offsets
from ..consume.positions import PartitionPosition
from .window import Entry, Lane, Window


class _Standing(Enum):
    VALID = auto()
    UNDECIDED = auto()  # a rebalance has not yet shown whether the partition stays
    VOID = auto()


@dataclass(slots=True)
class _Source:
    """Where the records of a lane come from."""

    position: PartitionPosition
    end: ConsumedOffset  # the position after the last read
    generation_id: int | None  # the last one in which this consumer is known to have had the partition
    is_void: bool = False


class WindowReader:
    """All methods must be called on the consumer's event loop."""

    def __init__(self, core: ConsumerCore, group: ConsumerGroup, window: Window) -> None:
        self._core = core
        self._group = group
        self._window = window
        self._caller = Caller(core.callers.timer)
        self._sources: dict[TopicPartition, _Source] = {}  # one for each lane

    def read(self, excluded: Collection[TopicPartition]) -> Collection[TopicPartition]:
        """Adds fetched records to the window, and returns their partitions. `review` must come right before it.

        :raises KafkaError: a partition cannot be read
        """
        core = self._core
        window = self._window
        window.partition_count = max(1, len(core.positions))
        closed = {lane.partition for lane in window.lanes.values() if lane.is_suspended or not window.has_room(lane)}
        closed.update(excluded)
        only = core.positions.keys() - closed if closed else ()
        if closed and not only:
            return ()
        records_max = min(core.config.max_poll_records, window.records_to_read)
        polled = core.fetched.take_evenly(self._caller, records_max, only)
        self._caller.finish()
        for partition, records in polled.items():
            window.add(partition, records)
            position = core.positions[partition]
            self._sources[partition] = _Source(position, ConsumedOffset.of(position), self._generation_id)
        return polled.keys()

    def review(self) -> list[Lane]:
        """Suspends the partitions that must not be worked on now, and returns those whose records are void."""
        void = []
        for lane in self._window.lanes.values():
            source = self._sources[lane.partition]
            standing = _Standing.VOID if source.is_void else self._standing(source)
            self._window.suspend(lane, standing is not _Standing.VALID)
            if standing is _Standing.VOID:
                source.is_void = True
                void.append(lane)
        return void

    def is_paused(self, lane: Lane) -> bool:
        """Returns True if the program has paused this partition."""
        return self._sources[lane.partition].position.paused

    def drop(self, lane: Lane) -> None:
        """Removes a partition's records from the window, and reads them again if the consumer still has it."""
        self._window.drop(lane)
        self._undo(self._sources.pop(lane.partition).position)

    def offsets_after(self, entries: Sequence[Entry]) -> Offsets:
        """Returns the offsets that cover these records, and the markers of transactions that no record follows."""
        offsets = {partition: ConsumedOffset.of(position) for partition, position in self._idle_positions().items()}
        for lane, last in {entry.lane: entry for entry in entries}.items():
            end = self._sources[lane.partition].end
            after_last = ConsumedOffset(last.record.offset + 1, "", last.record.leader_epoch)
            offsets[lane.partition] = end if last is lane.entries[-1] else end.in_same_log(after_last)
        return offsets

    def committed(self, entries: Sequence[Entry]) -> None:
        """Removes committed records from the window."""
        self._window.remove(entries)
        for partition in self._sources.keys() - self._window.lanes.keys():
            source = self._sources.pop(partition)
            if source.is_void:
                self._undo(source.position)

    def undo_idle_positions(self) -> None:
        """Moves partitions without records back to their last commit, because their offsets may be what is refused."""
        for position in self._idle_positions().values():
            self._undo(position)

    @property
    def _generation_id(self) -> int | None:
        return self._group.member.metadata.generation_id

    def _idle_positions(self) -> dict[TopicPartition, PartitionPosition]:
        return {
            partition: position
            for partition, position in self._core.positions.items()
            if position.is_uncommitted and partition not in self._window.lanes
        }

    def _undo(self, position: PartitionPosition) -> None:
        if not position.is_dropped:
            with self._core.lock:
                position.undo()
            self._core.fetcher.wake()

    def _standing(self, source: _Source) -> _Standing:
        if self._group.member.lost or self._core.closed:
            return _Standing.VOID
        if source.position.is_dropped:
            return self._follow_rebalance(source)
        if not self._is_in_same_log(source):
            return _Standing.VOID
        if self._group.is_stable:
            source.generation_id = self._generation_id
        return _Standing.VALID

    def _is_in_same_log(self, source: _Source) -> bool:
        """Returns False if the log was truncated, or its topic or cluster was deleted or replaced."""
        position = source.position
        end = source.end
        topic = self._core.cluster.cache.topic(position.topic_partition.topic)
        if topic is None or end.topic_id not in (None, topic.topic_id):
            return False
        if position.origin is not None and end.cluster_id not in ("", position.origin.cluster_id):
            return False
        return position.position is not None and position.position >= end.offset

    def _follow_rebalance(self, source: _Source) -> _Standing:
        """Lets the new position of a partition continue behind the records in the window, if they are still valid."""
        former = source.position
        if source.generation_id is None or former.checkpoint is None:
            return _Standing.VOID
        if not self._group.is_stable:
            return _Standing.UNDECIDED
        position = self._core.positions.get(former.topic_partition)
        if position is None or position.error is not None or self._generation_id != source.generation_id + 1:
            return _Standing.VOID
        if position.checkpoint is None:
            return _Standing.UNDECIDED
        if not position.position == position.checkpoint.offset == former.checkpoint.offset:
            return _Standing.VOID
        with self._core.lock:
            position.continue_at(source.end.offset, source.end.leader_epoch, source.end.topic_id)
        self._core.fetcher.wake()
        source.position = position
        return self._standing(source)
