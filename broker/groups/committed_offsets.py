"""The committed offsets of all groups of one partition of __consumer_offsets. Pure.

There are two views of them. `committed` has the offsets that every replica in sync has: only these may be shown without
waiting, because no failover can lose them. `latest` also has those that are in the leader's log and on their way to the
replicas: the next decisions build on them. A change enters with the end offset of its batch, and is committed when the
high watermark reaches that offset.

Offsets that were committed in a transaction wait for its end (`WaitingCommits`). The marker that commits it makes
them changes like all others, at the place of the marker.

Offsets expire only if a retention is set, and then by KIP-211. The offsets of a group expire together, one retention
time after the group became empty. In a group that never had members, or for a topic that no member reads any more, each
offset expires one retention time after its own commit. Unlike in Kafka, this also holds for an offset that is committed
when the group is already empty: somebody has reset it, and should find it there. No offset expires while a newer one
waits for its transaction, nor does its group (KAFKA-19163): the tombstone would delete that one, too.

An offset belongs to a topic id, not to a name. It is outdated if its topic was deleted, even if a new topic has the
name. An outdated offset is no longer shown, and the next expiry writes its tombstone.
"""

import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass

from ...proto.identifiers import Offset, ProducerId, TopicId, TopicIdPartition, TopicPartition
from ..coordination.waiting_commits import WaitingCommits
from .records import OffsetKey, OffsetValue

type Change = tuple[OffsetKey, OffsetValue | None]
"""A commit of an offset, or with None its deletion."""
type ChangesOfGroup = Mapping[TopicPartition, OffsetValue | None]
"""The changes of one group in one batch."""
type OffsetsOfGroup = dict[TopicPartition, OffsetValue]
type TopicIdOf = Callable[[str], TopicId | None]
"""The id of the topic that has this name now; None if there is no such topic."""


def is_outdated(topic: str, value: OffsetValue, topic_id_of: TopicIdOf) -> bool:
    """Returns True if the topic that the offset was committed for has been deleted."""
    return _is_deleted(topic, value.topic_id, topic_id_of)


def _is_deleted(topic: str, topic_id: TopicId | None, topic_id_of: TopicIdOf) -> bool:
    return not is_of_topic(topic_id, topic_id_of(topic))


def is_of_topic(committed_id: TopicId | None, current_id: TopicId | None) -> bool:
    """Returns True if an offset was committed for the topic that has the name now."""
    return committed_id is not None and (committed_id is current_id or committed_id == current_id)


def no_added_age(since_ms: int) -> int:
    """Returns 0: outside of test clusters, nothing is older than the clock says."""
    return 0


@dataclass(frozen=True, slots=True)
class ExpiryRule:
    """When the offsets of one group expire. Times are wall clock, ms."""

    retention_ms: int
    since_ms: int | None  # when the group became empty: earlier commits count as made then
    is_subscribed_to: Callable[[str], bool]  # offsets of such a topic do not expire
    added_age_ms: Callable[[int], int] = no_added_age  # by which a test has aged what is from this time

    def expired(self, topic: str, value: OffsetValue, wall_ms: int) -> bool:
        """Returns True if this offset has expired."""
        if self.is_subscribed_to(topic):
            return False
        if value.expire_timestamp_ms is not None:  # asked for by the client, before OffsetCommit version 5
            return wall_ms + self.added_age_ms(value.commit_timestamp_ms) >= value.expire_timestamp_ms
        since_ms = value.commit_timestamp_ms
        if self.since_ms is not None:
            since_ms = max(since_ms, self.since_ms)
        return wall_ms - since_ms + self.added_age_ms(since_ms) >= self.retention_ms


class CommittedOffsets:
    """The offsets of all groups of one shard: committed, appended, or waiting for a transaction."""

    def __init__(self) -> None:
        self._committed: dict[str, OffsetsOfGroup] = {}  # no empty inner mapping
        # How many of those each group has of a topic, by the topic's name and id. No count is 0.
        self._counts: dict[tuple[str, TopicId | None], dict[str, int]] = {}
        # Changes that are appended and not committed yet, each with the end offset of its batch, in the order of the
        # log. `_newest` merges those of each group, and keeps them until the group's last batch is committed.
        self._pending: deque[tuple[Offset, str, ChangesOfGroup]] = deque()
        self._newest: dict[str, dict[TopicPartition, OffsetValue | None]] = {}
        self._newest_end_offsets: dict[str, Offset] = {}  # has the same groups as `_newest`
        # Offsets whose transactions have not ended in the leader's log, by group. None of these is empty.
        self._waiting: dict[str, WaitingCommits[TopicPartition, OffsetValue]] = {}
        self._groups_of: dict[ProducerId, dict[str, None]] = {}  # in which a producer has waiting offsets, or had some

    # --- changes ---

    def load(self, key: OffsetKey, value: OffsetValue | None) -> None:
        """Takes up a record of the log. The coordinator serves only once all that it loaded is committed."""
        self._commit(key.group, _topic_partition(key), value)

    def load_waiting(self, producer_id: ProducerId, key: OffsetKey, position: int, value: OffsetValue) -> None:
        """Takes up a record of a transaction that has not ended in the log. `position` is its offset."""
        self._add_waiting(producer_id, key.group, _topic_partition(key), position, value)

    def _add_waiting(
        self, producer_id: ProducerId, group_id: str, partition: TopicPartition, position: int, value: OffsetValue
    ) -> None:
        self._groups_of.setdefault(producer_id, {})[group_id] = None
        self._waiting.setdefault(group_id, WaitingCommits()).add(producer_id, partition, position, value)

    def appended(
        self, end_offset: Offset, group_id: str, changes: ChangesOfGroup, producer_id: ProducerId | None = None
    ) -> None:
        """Takes up a group's changes that are in the leader's log, in a batch that ends before `end_offset`.

        With a producer id they are commits that wait for the end of its transaction.
        """
        if producer_id is None:
            self._drop_waiting(group_id, changes)
            self._enter(end_offset, group_id, changes)
            return
        for topic_partition, value in changes.items():
            assert value is not None  # offsets are deleted outside of transactions
            self._add_waiting(producer_id, group_id, topic_partition, end_offset, value)

    def _drop_waiting(self, group_id: str, changes: ChangesOfGroup) -> None:
        """Drops the waiting offsets that these commits or deletions supersede."""
        waiting = self._waiting.get(group_id)
        if waiting is None:
            return
        for topic_partition in changes:
            waiting.drop(topic_partition)
        if not waiting:
            del self._waiting[group_id]

    def transaction_ended(self, end_offset: Offset, producer_id: ProducerId, *, commits: bool) -> None:
        """Applies the marker of the producer's transaction, which is in the leader's log before `end_offset`."""
        for group_id in self._groups_of.pop(producer_id, ()):
            waiting = self._waiting.get(group_id)
            if waiting is None:
                continue
            self._enter(end_offset, group_id, dict(waiting.end(producer_id, commits=commits)))
            if not waiting:
                del self._waiting[group_id]

    def _enter(self, end_offset: Offset, group_id: str, changes: ChangesOfGroup) -> None:
        if not changes:
            return
        self._pending.append((end_offset, group_id, changes))
        self._newest.setdefault(group_id, {}).update(changes)
        self._newest_end_offsets[group_id] = end_offset

    def commit_through(self, high_watermark: Offset) -> None:
        """Commits the changes that every replica in sync now has."""
        pending = self._pending
        while pending and pending[0][0] <= high_watermark:
            end_offset, group_id, changes = pending.popleft()
            for topic_partition, value in changes.items():
                self._commit(group_id, topic_partition, value)
            if self._newest_end_offsets.get(group_id) == end_offset:
                del self._newest[group_id], self._newest_end_offsets[group_id]

    def _commit(self, group_id: str, topic_partition: TopicPartition, value: OffsetValue | None) -> None:
        offsets = self._committed.get(group_id)
        before = None if offsets is None else offsets.get(topic_partition)
        if value is not None:
            if offsets is None:
                offsets = self._committed[group_id] = {}
            offsets[topic_partition] = value
            if before is not None and before.topic_id is value.topic_id:
                return
            self._count(group_id, topic_partition.topic, value.topic_id, 1)
        elif offsets is not None:
            offsets.pop(topic_partition, None)
            if not offsets:
                del self._committed[group_id]
        if before is not None:
            self._count(group_id, topic_partition.topic, before.topic_id, -1)

    def _count(self, group_id: str, topic: str, topic_id: TopicId | None, change: int) -> None:
        counts = self._counts.setdefault((topic, topic_id), {})
        counts[group_id] = counts.get(group_id, 0) + change
        if not counts[group_id]:
            del counts[group_id]
        if not counts:
            del self._counts[topic, topic_id]

    # --- views ---

    def committed(self, group_id: str) -> OffsetsOfGroup:
        """Returns the offsets that no failover can lose. The caller must not change the mapping."""
        return self._committed.get(group_id, {})

    def groups_in(self, partition: TopicIdPartition) -> list[tuple[str, TopicPartition]]:
        """Returns the groups that have committed offsets in this partition's topic, each with the partition's name."""
        return [
            (group_id, TopicPartition(topic, partition.partition))
            for (topic, topic_id), counts in self._counts.items()
            if topic_id == partition.topic_id
            for group_id in counts
        ]

    def latest(self, group_id: str) -> OffsetsOfGroup:
        """Returns all offsets that are in the log, without those that wait for their transactions; a copy."""
        offsets = dict(self._committed.get(group_id, {}))
        for topic_partition, value in self._newest.get(group_id, {}).items():
            if value is None:
                offsets.pop(topic_partition, None)
            else:
                offsets[topic_partition] = value
        return offsets

    def pending_end_offset(self, group_id: str) -> Offset | None:
        """Returns the high watermark at which `latest` of this group is committed, or None if it already is."""
        return self._newest_end_offsets.get(group_id)

    def undecided(self, group_id: str, topic_id_of: TopicIdOf) -> set[TopicPartition]:
        """Returns the partitions whose offset depends on a transaction that has not ended."""
        waiting = self._waiting.get(group_id)
        if waiting is None:
            return set()
        return {
            partition
            for partition in waiting
            if not all(is_outdated(partition.topic, value, topic_id_of) for value in waiting.of(partition))
        }

    def partitions(self, group_id: str) -> dict[TopicPartition, None]:
        """Returns all partitions for which there is anything in the log, waiting or not."""
        return dict.fromkeys((*self.latest(group_id), *self._waiting.get(group_id, ())))

    def has_any(self, group_id: str) -> bool:
        """Returns True if `partitions` is not empty."""
        if group_id in self._waiting:
            return True
        return bool(self._committed.get(group_id) if group_id not in self._newest else self.latest(group_id))

    def has_waiting(self, group_id: str) -> bool:
        """Returns True if an offset of the group waits for its transaction."""
        return group_id in self._waiting

    def group_ids(self) -> list[str]:
        """Returns all groups that have offsets, or may have."""
        return list(dict.fromkeys((*self._committed, *self._newest, *self._waiting)))

    def __len__(self) -> int:
        return sum(len(offsets) for offsets in self._committed.values())

    # --- removal ---

    def expired(
        self, group_id: str, rule: ExpiryRule | None, topic_id_of: TopicIdOf, wall_ms: int
    ) -> tuple[list[Change], bool]:
        """Returns tombstones for all outdated and expired offsets, and True if the group has no others.

        :param rule: None: no offset expires by time.
        """
        latest = self.latest(group_id)
        undecided = self.undecided(group_id, topic_id_of)
        gone = [
            topic_partition
            for topic_partition, value in latest.items()
            if topic_partition not in undecided
            and (
                is_outdated(topic_partition.topic, value, topic_id_of)
                or (rule is not None and rule.expired(topic_partition.topic, value, wall_ms))
            )
        ]
        waiting = [partition for partition in self._waiting.get(group_id, ()) if partition not in latest]
        gone += [partition for partition in waiting if partition not in undecided]
        return _tombstones(group_id, gone), len(gone) == len(latest) + len(waiting)

    def deletion(self, group_id: str) -> list[Change]:
        """Returns tombstones for all offsets of a group. They also delete those that wait for their transactions."""
        return _tombstones(group_id, self.partitions(group_id))

    def outdated_topics(self, topic_id_of: TopicIdOf) -> set[str]:
        """Returns the names of all topics that have outdated offsets."""
        return {topic for topic, _ in self._outdated(topic_id_of)}

    def outdated_groups(self, topic_id_of: TopicIdOf) -> list[str]:
        """Returns the groups that have outdated offsets. The committed offsets of other groups are not visited."""
        return list(dict.fromkeys(group_id for _, group_ids in self._outdated(topic_id_of) for group_id in group_ids))

    def _outdated(self, topic_id_of: TopicIdOf) -> Iterator[tuple[str, Iterable[str]]]:
        """Yields topics that have outdated offsets, each with some of the groups that have them."""
        for (topic, topic_id), counts in self._counts.items():
            if _is_deleted(topic, topic_id, topic_id_of):
                yield topic, counts
        for group_id, topic, value in self._uncommitted():
            if is_outdated(topic, value, topic_id_of):
                yield topic, (group_id,)

    def _uncommitted(self) -> Iterator[tuple[str, str, OffsetValue]]:
        """Yields the offsets that wait for the replicas or for their transactions, each with its group and topic."""
        for group_id, newest in self._newest.items():
            for partition, value in newest.items():
                if value is not None:
                    yield group_id, partition.topic, value
        for group_id, waiting in self._waiting.items():
            for partition in waiting:
                for value in waiting.of(partition):
                    yield group_id, partition.topic, value


def _tombstones(group_id: str, partitions: Iterable[TopicPartition]) -> list[Change]:
    return [(OffsetKey(group_id, *topic_partition), None) for topic_partition in partitions]


def _topic_partition(key: OffsetKey) -> TopicPartition:
    # Interned: thousands of groups name the same few topics.
    return TopicPartition(sys.intern(key.topic), key.partition)
