"""The share partitions of one group, as the coordinator's log has them, and who may change them. Pure.

A `ShareGroup` holds one `StoredPartitions` as its attribute `stored`, and puts its tombstones before its own. It needs
to know nothing else of it, and may assign any partition of a subscribed topic: `state_keeper.py` writes the records,
and stores where the group begins before a heartbeat with a new topic reaches the group.

    a load      takes a new state epoch, unless a later leader has loaded
    a write     needs that state epoch, and replaces only the snapshots of earlier writes
    an update   also needs the write that it follows to be the last one
    a reset     ends the state epoch, and moves the fence for retries
"""

import logging
from collections.abc import Iterable, Mapping
from types import MappingProxyType
from typing import Final, NamedTuple

from ....proto.errors import ErrorCode
from ....proto.identifiers import NONE_ID, TopicId, TopicIdPartition
from ....proto.kafka_types import WireError
from ...coordination.effects import StateRecord
from ...coordination.keys import id_in_key
from ...coordination.replay import LogRecord
from ...shares.retry_fence import NO_FENCE, decode_fence, encode_fence
from ...shares.snapshot_codec import decode_snapshot, encode_snapshot, used_by
from ...shares.stored_state import EncodedWrite, Snapshot
from ..modern.topics_view import TopicMetadata
from .stored_records import (
    KEY_PREFIX,
    OpenStart,
    StoredPartition,
    fence_in,
    fence_key,
    fence_record,
    is_known_stored_value,
    parse_stored_key,
    parse_stored_value,
    stored_record,
    update_key,
)

logger = logging.getLogger(__name__)

type Changes = Mapping[TopicIdPartition, StoredPartition | None]
"""None deletes a share partition."""

FROM_FIRST_RECORD: Final = encode_snapshot(Snapshot(0))
"""The leader moves a start offset up to the start of its log."""


class Starts(NamedTuple):
    """Where a group's setting lets it begin in some partitions."""

    states: Mapping[TopicIdPartition, bytes | OpenStart] = MappingProxyType({})
    is_latest: bool = False
    retry_fences: Mapping[TopicIdPartition, bytes] = MappingProxyType({})  # of those that have records


NO_STARTS: Final = Starts()


class StoredPartitions:
    """Includes what is in the leader's log and not committed yet."""

    def __init__(self, group_id: str) -> None:
        self.group_id = group_id
        self.partitions: dict[TopicIdPartition, StoredPartition] = {}
        self.end_offset = 0  # of the last batch that changed them in this coordinator's epoch
        # The wall clock's time of the last change in each topic. For tombstones, it counts as the last commit.
        self.changed_ms: dict[TopicId, int] = {}
        self._topic_ids: frozenset[TopicId] | None = None

    def topic_ids(self) -> frozenset[TopicId]:
        """Returns the topics of the partitions. It is the same object until a partition is added or deleted."""
        if self._topic_ids is None:
            self._topic_ids = frozenset(partition.topic_id for partition in self.partitions)
        return self._topic_ids

    def apply(self, changes: Changes, now_ms: int, end_offset: int) -> None:
        """Applies changes whose records are in the log."""
        self.end_offset = end_offset
        for partition, stored in changes.items():
            count = len(self.partitions)
            if stored is None:
                self.partitions.pop(partition, None)
            else:
                self.partitions[partition] = stored
                self.changed_ms[partition.topic_id] = now_ms
            if len(self.partitions) != count:
                self._topic_ids = None
        if None in changes.values():
            self.changed_ms = {key: time_ms for key, time_ms in self.changed_ms.items() if key in self.topic_ids()}

    def records(self, partition: TopicIdPartition, new: StoredPartition | None) -> list[StateRecord]:
        """Returns the record of a change, then that of a new fence, and the tombstones of the replaced updates."""
        record = stored_record(self.group_id, partition, new)
        old = self.partitions.get(partition)
        replaced = 0 if old is None or (new is not None and new.updates) else len(old.updates)
        records = [record]
        retry_fence = b"" if new is None else new.retry_fence
        if retry_fence != (b"" if old is None else old.retry_fence):
            records.append(fence_record(self.group_id, partition, retry_fence))
        records += (StateRecord(update_key(record.key, number + 1), None) for number in range(replaced))
        return records

    def tombstones(self) -> list[StateRecord]:
        return [record for partition in self.partitions for record in self.records(partition, None)]

    # --- where the group begins ---

    def first_partition_counts(self) -> dict[TopicId, int]:
        """Returns how many partitions each topic had when the group began to read it."""
        counts: dict[TopicId, int] = {}
        for (topic_id, _), stored in self.partitions.items():
            counts[topic_id] = min(stored.partition_count, counts.get(topic_id, stored.partition_count))
        return counts

    def undecided(self, topics: Iterable[TopicMetadata]) -> list[TopicIdPartition]:
        """Returns the partitions of newly subscribed topics for which the group's setting says where it begins."""
        return [partition for partition, first_count in self._missing(topics) if partition.partition < first_count]

    def begun(self, topics: Iterable[TopicMetadata], starts: Starts) -> Changes:
        """Returns the first state of each partition of these topics that has none: the given one, else its first
        record.
        """
        return {
            partition: StoredPartition(
                starts.states.get(partition, FROM_FIRST_RECORD),
                first_count,
                is_at_latest=starts.is_latest and partition in starts.states,
                retry_fence=starts.retry_fences.get(partition, b""),
            )
            for partition, first_count in self._missing(topics)
        }

    def is_at_latest(self, partition: TopicIdPartition) -> bool:
        """Returns True if `latest` has given the start, and neither a member nor an operator has changed anything
        since.
        """
        return partition in self.partitions and self.partitions[partition].is_at_latest

    def begun_again(self, partition: TopicIdPartition, start: bytes) -> Changes:
        """Moves a partition that `is_at_latest` back to the start that another setting gives. It skips no record."""
        stored = self.partitions.get(partition)
        if stored is None or not stored.is_at_latest or isinstance(stored.state, OpenStart):
            return {}
        snapshot = decode_snapshot(stored.state)
        start_offset = min(snapshot.start_offset, decode_snapshot(start).start_offset)
        state = encode_snapshot(snapshot._replace(start_offset=start_offset))
        return {partition: stored._replace(state=state, is_at_latest=False)}

    def _missing(self, topics: Iterable[TopicMetadata]) -> list[tuple[TopicIdPartition, int]]:
        missing = [
            (partition, topic.partition_count)
            for topic in topics
            for number in range(topic.partition_count)
            if (partition := TopicIdPartition(topic.topic_id, number)) not in self.partitions
        ]
        counts = self.first_partition_counts() if missing else {}
        return [(partition, counts.get(partition.topic_id, count)) for partition, count in missing]

    def open_starts(self, partitions: Iterable[TopicIdPartition]) -> dict[TopicIdPartition, OpenStart]:
        """Returns those of these partitions whose start offset is not known yet."""
        states = (
            (partition, self.partitions[partition].state) for partition in partitions if partition in self.partitions
        )
        return {partition: state for partition, state in states if isinstance(state, OpenStart)}

    # --- leaders ---

    def loaded(self, partition: TopicIdPartition, leader_epoch: int, state_epoch: int) -> StoredPartition | ErrorCode:
        """Returns what the partition becomes if a leader loads it, and is given this new state epoch."""
        stored = self.partitions.get(partition)
        if stored is None:
            return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        if leader_epoch < stored.leader_epoch:
            return ErrorCode.FENCED_LEADER_EPOCH
        state = stored.current_state()
        if isinstance(state, bytes) and leader_epoch > stored.leader_epoch:
            # That leader has written nothing, or a reset has replaced it. But it may still deliver.
            state = used_by(state, stored.leader_epoch)
        return stored._replace(
            state=state, leader_epoch=leader_epoch, state_epoch=state_epoch, sequence=NONE_ID, updates=()
        )

    def check(self, partition: TopicIdPartition, state_epoch: int) -> ErrorCode:
        """Returns NONE if the holder of this state epoch may write."""
        stored = self.partitions.get(partition)
        if stored is None:
            return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        holds = state_epoch == stored.state_epoch and state_epoch != NONE_ID
        return ErrorCode.NONE if holds else ErrorCode.FENCED_STATE_EPOCH

    def written(self, writes: Iterable[EncodedWrite]) -> tuple[list[ErrorCode], Changes]:
        """Returns the error of each write, and what they change together."""
        errors: list[ErrorCode] = []
        changes: dict[TopicIdPartition, StoredPartition] = {}
        for partition, state_epoch, sequence, snapshot, base_sequence in writes:
            error = self.check(partition, state_epoch)
            if error is ErrorCode.NONE and sequence > (last := self.partitions[partition]).sequence:
                if not base_sequence:
                    is_at_latest = last.is_at_latest and _has_same_records(last.state, snapshot)
                    changes[partition] = last._replace(
                        state=snapshot, sequence=sequence, is_at_latest=is_at_latest, updates=()
                    )
                elif base_sequence == last.sequence:
                    changes[partition] = _with_update(last, sequence, snapshot)
                else:  # an unclean election or damage has lost a confirmed write, so the leader must load again
                    error = ErrorCode.FENCED_STATE_EPOCH
            errors.append(error)
        return errors, changes

    # --- operators ---

    def reset(self, topic: TopicMetadata, number: int, snapshot: Snapshot, wall_ms: int) -> StoredPartition:
        """Returns what a partition becomes if an operator sets its state."""
        stored = self.partitions.get(TopicIdPartition(topic.topic_id, number))
        stored = stored or StoredPartition(FROM_FIRST_RECORD, topic.partition_count)
        state = stored.current_state()
        before = decode_snapshot(state) if isinstance(state, bytes) else Snapshot(0)
        earlier = decode_fence(stored.retry_fence) or NO_FENCE
        retry_fence = encode_fence(earlier.moved(before, snapshot, wall_ms))
        return StoredPartition(
            encode_snapshot(snapshot), stored.partition_count, stored.leader_epoch, retry_fence=retry_fence
        )


def _with_update(stored: StoredPartition, sequence: int, update: bytes) -> StoredPartition:
    return stored._replace(sequence=sequence, is_at_latest=False, updates=(*stored.updates, update))


def _has_same_records(state: bytes | OpenStart, snapshot: bytes) -> bool:
    """Returns True if the snapshot says the same about the records as the state.

    A new leader writes only to store its epoch.
    """
    return isinstance(state, bytes) and decode_snapshot(state)[:2] == decode_snapshot(snapshot)[:2]


class StoredReplay:
    """The part of the share groups' loader that reads share partitions.

    Nearly all of their records were replaced later, so only the last one of each key is parsed.
    """

    def __init__(self, name: str) -> None:
        """Begins a replay. `name` is that of the partition of __consumer_offsets, for log lines."""
        self._name = name
        self._values: dict[bytes, bytes] = {}
        self._written_ms: dict[bytes, int] = {}

    def replay(self, record: LogRecord) -> bool:
        """Takes up a record. Returns False if it is of another kind, or has an unknown version."""
        if not record.key.startswith(KEY_PREFIX):
            return False
        if record.value is None:
            self._values.pop(record.key, None)
            self._written_ms.pop(record.key, None)
        elif is_known_stored_value(record.value):
            self._values[record.key] = record.value
            self._written_ms[record.key] = record.written_ms
        else:
            return False
        return True

    def keys_by_group(self) -> dict[str, list[bytes]]:
        """Sorts the keys by their groups, which is much quicker than parsing them. Call it after the last record."""
        keys: dict[str, list[bytes]] = {}
        for key in self._values:
            keys.setdefault(id_in_key(key), []).append(key)
        return keys

    def parse(self, group_id: str, keys: Iterable[bytes]) -> StoredPartitions:
        """Returns the attribute `stored` of one group, from its keys."""
        stored = StoredPartitions(group_id)
        for key in keys:
            try:
                if (name := parse_stored_key(key)) is not None:
                    partition = self._with_updates(key, parse_stored_value(self._values[key]))
                    retry_fence = fence_in(self._values.get(fence_key(key), b""))
                    stored.partitions[name[1]] = partition._replace(retry_fence=retry_fence)
                    last_key = update_key(key, len(partition.updates)) if partition.updates else key
                    topic_id = name[1].topic_id
                    stored.changed_ms[topic_id] = max(stored.changed_ms.get(topic_id, 0), self._written_ms[last_key])
            except WireError as error:
                logger.warning("share_partition_skipped partition=%s reason=%s", self._name, error)
        return stored

    def _with_updates(self, key: bytes, stored: StoredPartition) -> StoredPartition:
        """Updates from before the snapshot remain if the append of their tombstones has failed."""
        while (value := self._values.get(update_key(key, len(stored.updates) + 1))) is not None:
            update = parse_stored_value(value)
            is_later = update.state_epoch == stored.state_epoch and update.sequence > stored.sequence
            if not is_later or isinstance(update.state, OpenStart):
                break
            stored = _with_update(stored, update.sequence, update.state)
        return stored
