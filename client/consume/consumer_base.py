"""The common part of Consumer and AsyncConsumer: everything that does not wait."""

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping
from concurrent.futures import Future
from typing import Final

from ...proto.errors import ConsumerStoppedError, IllegalArgumentError, IllegalStateError
from ...proto.identifiers import TopicPartition
from ..network.fork import check_fork
from ..structs import (
    ConsumerGroupMetadata,
    ConsumerRebalanceListener,
    GivenOffsets,
    OffsetAndMetadata,
    OffsetAndTimestamp,
    Partition,
)
from .config import ConsumerConfig
from .consumer_core import ConsumerCore
from .group.consumer_group import ConsumerGroup
from .group.offset_messages import offsets_given
from .group.transactional_reads import MemberMetadata, TransactionalReads
from .subscription import Subscription

JOIN_WAIT_MS: Final = 10_000
"""How long a call waits for partitions. A member that does not read can hold up its group for minutes."""
abandoned: Final[set[Future[None]]] = set()
"""One future for each consumer that the program has dropped, until it is closed."""


class ConsumerBase:
    """The methods that do not wait and are the same for both consumers."""

    _config: ConsumerConfig
    _core: ConsumerCore | None
    _subscription = Subscription()

    def _of_core(self) -> ConsumerCore:
        check_fork()
        core = self._core
        if core is None:
            raise IllegalStateError("the consumer is not started; call `await consumer.start()`, or use `async with`")
        if core.closed:
            raise ConsumerStoppedError(core.closed_reason)
        return core

    def _readable_core(self) -> ConsumerCore:
        core = self._of_core()
        if core.is_closing:
            raise ConsumerStoppedError(core.closed_reason)
        if self._subscription.is_empty:
            raise IllegalStateError(
                "the consumer has nothing to read; call subscribe() or assign(), or pass topics to the constructor"
            )
        core.was_read = True
        return core

    def _change(self, subscription: Subscription) -> None:
        raise NotImplementedError

    def assign(self, partitions: Iterable[Partition]) -> None:
        """Reads only these partitions from now on. Those that it reads already keep their positions.

        :param partitions: `TopicPartition` objects, or (topic, number) tuples
        :raises IllegalStateError: the consumer gets its partitions from a group
        """
        if self._config.group_id is not None and self._subscription.is_automatic:
            raise IllegalStateError(
                "assign: the consumer is subscribed to topics and gets its partitions from the group; call "
                "unsubscribe() first"
            )
        self._change(Subscription.of_partitions(partitions))

    def assignment(self) -> set[TopicPartition]:
        """Returns the partitions that are currently assigned."""
        if self._core is None or self._of_core().is_leaving:
            return set(self._subscription.partitions)
        return set(self._core.positions)

    def subscribe(
        self,
        topics: Iterable[str] = (),
        pattern: str | None = None,
        listener: ConsumerRebalanceListener | None = None,
    ) -> None:
        """Reads only these topics from now on. In a group, the next calls of `poll` assign the partitions.

        :param topics: the names of the topics
        :param pattern: a regular expression, in place of `topics`. It must match at the start of a topic's name.
        :param listener: is told which partitions the group assigns to this consumer, and which it revokes
        :raises IllegalStateError: the consumer has partitions from assign()
        :raises IllegalArgumentError: a topic or the pattern is not valid
        :raises ArgumentTypeError: both `topics` and `pattern` are given, or neither
        """
        if self._config.group_id is not None and self._subscription.is_manual:
            raise IllegalStateError("subscribe: the consumer has partitions from assign(); call unsubscribe() first")
        self._change(Subscription.of_topics(topics, pattern, listener))

    def subscription(self) -> set[str]:
        """Returns the subscribed topics. With a pattern, these are the topics that currently match."""
        if self._subscription.is_manual:
            return set()
        return set(self._subscription.topics if self._core is None else self._of_core().subscribed_topics())

    def group_metadata(self) -> ConsumerGroupMetadata:
        """Returns the current membership, for `Producer.send_offsets_to_transaction`. Without a group, its fields are
        empty.
        """
        core = self._of_core()
        if core.group is None or core.reads is None:
            return ConsumerGroupMetadata(None)
        return MemberMetadata.of(core.group.member.metadata, core.reads)

    consumer_group_metadata = group_metadata

    def transactional_reads(self) -> TransactionalReads:
        """Returns what a producer needs to commit the offsets of this consumer (see `Producer.transaction`).

        :raises IllegalStateError: the consumer has no group_id
        """
        reads = self._of_core().reads
        if reads is None:
            raise IllegalStateError("transaction: the consumer needs a group_id to have committed offsets")
        return reads

    def stalled_seconds(self) -> float:
        """Returns how long the service of `run` or `run_batches` has been stuck. Any thread can call it.

        That is the longest time, in seconds, for which one of its partitions has had records in progress and no commit.
        It is 0 if the service has committed everything that it has read, or if none is running.
        """
        measure = None if self._core is None else self._core.stalled_seconds
        return 0.0 if measure is None else measure()

    def has_reached_end(self) -> bool:
        """Returns True if the consumer has `until_end`, and nothing is left to read. A loop of polls ends with it.

        :raises UnknownTopicOrPartitionError: a topic is missing
        """
        return self._of_core().has_reached_end()

    def wakeup(self) -> None:
        """Ends the current or the next read with a WakeupError. It can be called from any thread."""
        core = self._of_core()
        core.woken = True
        core.wake()

    def seek(self, partition: Partition, offset: int, leader_epoch: int | None = None) -> None:
        """Moves the consumer's position in a partition.

        :param partition: a `TopicPartition`, or a (topic, number) tuple
        :param offset: the offset of the next record to read
        :param leader_epoch: that of the record before `offset`. With it, the consumer notices if the log has lost that
            record, as after an unclean election (KIP-320). It then goes back or raises an error, as `auto_offset_reset`
            says.
        :raises IllegalStateError: the partition is not assigned
        :raises IllegalArgumentError: the offset or the epoch is negative, too large or not a whole number
        """
        if leader_epoch is not None and (not isinstance(leader_epoch, int) or not 0 <= leader_epoch < 2**31):
            raise IllegalArgumentError(
                f"seek: the leader epoch must be a whole number from 0 to 2**31 - 1, not {leader_epoch!r}"
            )
        if isinstance(offset, bool) or not isinstance(offset, int) or not 0 <= offset < 2**63:
            raise IllegalArgumentError(f"seek: the offset must be a whole number from 0 to 2**63 - 1, not {offset!r}")
        self._of_core().seek(partition, offset, leader_epoch=leader_epoch)

    def _seek_to(self, reset: int, partitions: Collection[Partition]) -> list[TopicPartition]:
        """Moves partitions to EARLIEST or LATEST, and returns them."""
        chosen = self._chosen(partitions)
        for partition in chosen:
            self._of_core().seek(partition, None, reset)
        return chosen

    def _chosen(self, partitions: Collection[Partition]) -> list[TopicPartition]:
        """Returns the partitions that a seek means: the given ones, or else all."""
        core = self._of_core()
        if partitions:
            return [core.of(partition).topic_partition for partition in partitions]
        if self._subscription.is_empty:
            raise IllegalStateError("seek: the consumer has no partitions; call subscribe() or assign() first")
        if not core.has_assignment:
            raise IllegalStateError(
                "seek: the consumer has not got its partitions yet; seek in `on_partitions_assigned` of a listener, or "
                "after the first record"
            )
        return list(core.positions)

    def pause(self, *partitions: Partition) -> None:
        """Stops returning records of these partitions until `resume` is called.

        :param partitions: `TopicPartition` objects, or (topic, number) tuples
        :raises IllegalStateError: a partition is not assigned to this consumer
        """
        self._of_core().set_paused(partitions, True)

    def resume(self, *partitions: Partition) -> None:
        """Lets polls return records of these partitions again.

        :param partitions: `TopicPartition` objects, or (topic, number) tuples
        :raises IllegalStateError: a partition is not assigned to this consumer
        """
        self._of_core().set_paused(partitions, False)

    def paused(self) -> set[TopicPartition]:
        """Returns the paused partitions."""
        return {known for known, position in list(self._of_core().positions.items()) if position.paused}

    def highwater(self, partition: Partition) -> int | None:
        """Returns the end of what could be read at the last fetch, or None before the first one.

        That is the last stable offset, or with `isolation_level="read_uncommitted"` the high watermark. The lag is the
        difference to `position`.

        :param partition: a `TopicPartition`, or a (topic, number) tuple
        :raises IllegalStateError: the partition is not assigned to this consumer
        """
        return self._of_core().of(partition).end_offset

    def last_stable_offset(self, partition: Partition) -> int | None:
        """Returns the offset below which all transactions had ended at the last fetch, or None before the first one.

        :param partition: a `TopicPartition`, or a (topic, number) tuple
        :raises IllegalStateError: the partition is not assigned to this consumer
        """
        return self._of_core().of(partition).last_stable_offset

    def last_poll_timestamp(self, partition: Partition) -> int | None:
        """Returns the time of the last fetch in milliseconds since 1970, or None before the first one.

        :param partition: a `TopicPartition`, or a (topic, number) tuple
        :raises IllegalStateError: the partition is not assigned to this consumer
        """
        return self._of_core().of(partition).fetched_at_ms

    def _group(self, what: str) -> ConsumerGroup:
        group = self._of_core().group
        if group is None:
            raise IllegalStateError(f"{what}: the consumer needs a group_id to have committed offsets")
        return group

    def _to_commit(self, group: ConsumerGroup, offsets: GivenOffsets | None) -> dict[TopicPartition, OffsetAndMetadata]:
        if offsets is not None:
            return self._of_core().assignment.with_origins(offsets_given(offsets))
        if self._of_core().runs_service:
            return {}  # the positions are past records that the handler has not got yet
        self._of_core().callers.finish_all()  # or the next automatic commit could go back
        return group.offsets.consumed()

    def _records_max(self, max_records: int | None) -> int:
        if max_records is None:
            return self._config.max_poll_records
        if isinstance(max_records, bool) or not isinstance(max_records, int) or max_records < 1:
            raise IllegalArgumentError(f"poll: max_records must be a whole number of at least 1, not {max_records!r}")
        return max_records


def is_receiving(consumer: ConsumerBase) -> bool:
    """Returns True if records are arriving that `poll` cannot return yet, as a large batch does on a narrow link.

    Readers that give up after a time without records must ask this first.
    """
    return consumer._of_core().cluster.channels.is_transferring


def abandon(core: ConsumerCore) -> None:
    """Starts to close a consumer that the garbage collector has found. It can run in any thread, so it does not wait.

    The event loop keeps a reference to the core, which would otherwise keep its partitions and its connections.
    """
    if not core.closed and core.loop.is_running():
        future = asyncio.run_coroutine_threadsafe(core.abandon(), core.loop)
        abandoned.add(future)
        future.add_done_callback(abandoned.discard)


def known(offsets: Mapping[TopicPartition, OffsetAndTimestamp | None]) -> dict[TopicPartition, int]:
    return {partition: entry.offset for partition, entry in offsets.items() if entry is not None}


def checked_times(timestamps: Mapping[Partition, int]) -> dict[TopicPartition, int]:
    for partition, timestamp in timestamps.items():
        if isinstance(timestamp, bool) or not isinstance(timestamp, int) or timestamp < 0:
            raise IllegalArgumentError(
                f"offsets_for_times: the timestamp of {TopicPartition(*partition)} must be milliseconds since 1970, "
                f"not {timestamp!r}"
            )
    return {TopicPartition(*partition): timestamp for partition, timestamp in timestamps.items()}


async def make_core(config: ConsumerConfig, on_data: Callable[[], None]) -> ConsumerCore:
    return ConsumerCore(config, on_data)
