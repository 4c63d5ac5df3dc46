"""Keeps the batches of idempotent producers in order after one was refused for a temporary reason. Pure.

An idempotent producer has several batches in flight to a partition. Suppose that the first is refused, because the ISR
is too small or this broker does not lead yet, and that the reason has passed when the second arrives. Appending the
second would leave a gap (rule 17), so Kafka answers OUT_OF_ORDER_SEQUENCE_NUMBER. Kafka's own client can continue after
that. But librdkafka starts a new producer epoch, and sends every unanswered batch of every partition again, so that
those already written are duplicated. And if the partition does not know the producer yet, Kafka accepts the second
batch, and librdkafka takes its ack for an ack of the first, which is lost.

So here the second is refused like the first, until the first has been sent again: the client then sends both again, in
order. A client that does not send the first again within `FORGOTTEN_AFTER_MS` has given up, and Kafka's rules apply.

The missing batches may also be in flight to an earlier leader: librdkafka sometimes sends the next batch to the new
leader before the old one has answered. So a later leader refuses such an early batch once, with a retriable error. The
client then waits for all batches in flight, and sends them in order. If the early batch arrives first again, the
missing ones will not come.

Most clients name a topic by its name, and keep counting their sequences when it is deleted and created again. So a
batch that was refused while the name had no topic, or another one, may be missing still, or may have gone into a topic
that is deleted by now. The batch behind it is treated like an early one: it is refused once.

Some clients (aiokafka) then neither start a new producer epoch nor give up, but fail one batch after another. After
`GIVEN_UP_AFTER_MS`, which is longer than any request is in flight, such a client has reported the first batches to its
user as failed. If the partition does not know the producer, it may then continue at any sequence, which Kafka allows
from the start.
"""

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from ...proto.errors import ErrorCode
from ...proto.identifiers import LeaderEpoch, TopicId
from ...proto.records.batch import RecordBatchHeader
from ..log.producers.producer_entry import ProducerEntry

type EntryOf = Callable[[int], ProducerEntry | None]

FORGOTTEN_AFTER_MS: Final = 10_000
"""Clients retry within about a second."""
GIVEN_UP_AFTER_MS: Final = 60_000
"""No client waits longer for a response by default."""
REFUSED_MAX: Final = 10_000
"""The limit over all partitions. Beyond it the oldest batches are forgotten."""
_SEQUENCE_MASK: Final = 0x7FFFFFFF
_HALF: Final = 1 << 30
_TRY_AGAIN: Final = ErrorCode.NOT_ENOUGH_REPLICAS
"""All clients retry after this error, and know that nothing was appended."""

type _Key = tuple[str | TopicId, int, int]
"""Topic, partition and producer id. A topic that the broker does not know yet may be given by its id."""


class _Refused(NamedTuple):
    """The first missing batch of a producer."""

    producer_epoch: int
    sequence: int
    error: ErrorCode
    at_ms: int
    topic_id: TopicId | None  # None: this broker had no replica


class _Early(NamedTuple):
    """A batch that was refused because it came too early."""

    producer_epoch: int
    sequence: int
    leader_epoch: int
    at_ms: int


class RefusedBatches:
    """The refused batches of all producers. One instance per broker."""

    def __init__(self) -> None:
        self._refused: dict[_Key, _Refused] = {}  # oldest first
        self._early: dict[_Key, _Early] = {}  # by topic id; oldest first
        # Producer epochs, with the time when they were first told that they are out of order. The same.
        self._out_of_order: dict[_Key, tuple[int, int]] = {}

    def __len__(self) -> int:
        return len(self._refused)

    def refused(
        self,
        topic: str | TopicId,
        partition: int,
        header: RecordBatchHeader,
        entry_of: EntryOf | None,
        error: ErrorCode,
        now_ms: int,
        topic_id: TopicId | None,
    ) -> None:
        """Remembers a batch that was not appended, and that its client will send again.

        `entry_of` returns what the partition knows about a producer, and `topic_id` is the id of its topic. Both are
        None if this broker has no replica.
        """
        if header.producer_id < 0 or header.base_sequence < 0:
            return
        new = _Refused(header.producer_epoch, header.base_sequence, error, now_ms, topic_id)
        if entry_of is not None and not _is_missing(new, header.producer_id, entry_of):
            return  # a duplicate, or from an older producer epoch
        key = (topic, partition, header.producer_id)
        known = self._refused.get(key)
        if known is not None:
            if _waits_for_it_still(known, header, entry_of, now_ms) and _is_behind(new.sequence, known.sequence):
                return
            del self._refused[key]
        _evict_oldest_if_full(self._refused)
        self._refused[key] = new

    def overtaken_by(
        self,
        topic: str | TopicId,
        partition: int,
        header: RecordBatchHeader,
        entry_of: EntryOf,
        now_ms: int,
        topic_id: TopicId,
    ) -> ErrorCode | None:
        """Returns the error for a batch that overtook a refused one, or None if it did not.

        `entry_of` returns what the partition knows about a producer, and `topic_id` is the id of its topic.
        """
        self._forget(now_ms)
        key = (topic, partition, header.producer_id)
        known = self._refused.get(key)
        if known is None:
            return None
        if header.producer_epoch < known.producer_epoch:
            return None
        if header.base_sequence == known.sequence or not _waits_for_it_still(known, header, entry_of, now_ms):
            del self._refused[key]
            return None
        if not _is_behind(header.base_sequence, known.sequence):
            return None
        if known.topic_id == topic_id:
            return known.error
        del self._refused[key]  # if it is missing, it comes again before this one, and needs no entry for that
        self.refused(topic, partition, header, entry_of, _TRY_AGAIN, now_ms, topic_id)
        return _TRY_AGAIN

    def _forget(self, now_ms: int) -> None:
        """Drops old entries: their producers have given up, and the entries would slow down later appends."""
        if self._refused and now_ms >= next(iter(self._refused.values())).at_ms + FORGOTTEN_AFTER_MS:
            self._refused = {
                key: refused for key, refused in self._refused.items() if now_ms < refused.at_ms + FORGOTTEN_AFTER_MS
            }

    def came_early(
        self,
        topic: str,
        partition: int,
        header: RecordBatchHeader,
        entry_of: EntryOf,
        leader_epoch: LeaderEpoch,
        now_ms: int,
        topic_id: TopicId,
    ) -> ErrorCode | None:
        """Returns the error for a batch that arrived too early at the leader of this epoch.

        None if the missing batches will not come: then answer that the batch is out of order.
        """
        key = (topic_id, partition, header.producer_id)
        early = self._early.pop(key, None)
        came = _Early(header.producer_epoch, header.base_sequence, leader_epoch, now_ms)
        again = early is not None and early[:3] == came[:3] and now_ms < early.at_ms + GIVEN_UP_AFTER_MS
        refused = _Refused(came.producer_epoch, came.sequence, _TRY_AGAIN, now_ms, topic_id)
        if again or not _is_missing(refused, header.producer_id, entry_of):
            if self._out_of_order.get(key, (-1, 0))[0] != header.producer_epoch:
                _evict_oldest_if_full(self._out_of_order)
                self._out_of_order[key] = (header.producer_epoch, now_ms)
            return None
        _evict_oldest_if_full(self._early)
        self._early[key] = came
        self.refused(topic, partition, header, entry_of, _TRY_AGAIN, now_ms, topic_id)
        return _TRY_AGAIN

    def gave_up(self, topic_id: TopicId, partition: int, header: RecordBatchHeader, now_ms: int) -> bool:
        """Returns True if the client learnt long ago that it is out of order, but keeps its producer epoch."""
        epoch, since_ms = self._out_of_order.get((topic_id, partition, header.producer_id), (-1, 0))
        return epoch == header.producer_epoch and now_ms >= since_ms + GIVEN_UP_AFTER_MS


def _evict_oldest_if_full(entries: dict[_Key, Any]) -> None:
    if len(entries) >= REFUSED_MAX:
        del entries[next(iter(entries))]


def _waits_for_it_still(refused: _Refused, header: RecordBatchHeader, entry_of: EntryOf | None, now_ms: int) -> bool:
    """Returns False if this later batch of the producer shows that the refused one will not come again."""
    return (
        now_ms < refused.at_ms + FORGOTTEN_AFTER_MS
        and header.producer_epoch == refused.producer_epoch
        and (entry_of is None or _is_missing(refused, header.producer_id, entry_of))
    )


def _is_behind(sequence: int, other: int) -> bool:
    """Returns True if `sequence` comes after `other`. Sequences wrap around to 0 after 2**31 - 1."""
    return 0 < (sequence - other) & _SEQUENCE_MASK < _HALF


def _is_missing(refused: _Refused, producer_id: int, entry_of: EntryOf) -> bool:
    """Returns False if the batch has been appended since, here or by another leader."""
    entry = entry_of(producer_id)
    if entry is None or entry.epoch < refused.producer_epoch:
        return True
    if entry.epoch > refused.producer_epoch:
        return False
    batches = entry.batches
    expected = (batches[-1].last_sequence + 1) & _SEQUENCE_MASK if batches else 0
    return not _is_behind(expected, refused.sequence)
