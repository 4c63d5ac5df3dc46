"""The common part of Consumer and AsyncConsumer: everything that does not wait, and returning records one by one."""

from __future__ import annotations

import re
from collections.abc import Callable, Generator, Iterable, Mapping

from ...proto.errors import IllegalStateError, KafkaError, WakeupError
from ...proto.identifiers import TopicPartition
from ..network.fork import check_fork
from ..structs import (
    EARLIEST,
    LATEST,
    ConsumerGroupMetadata,
    ConsumerRebalanceListener,
    ConsumerRecord,
    GivenOffsets,
    OffsetAndMetadata,
    OffsetAndTimestamp,
    Partition,
)
from .batch_readers import one_by_one
from .config import ConsumerConfig
from .consumer_core import ConsumerCore, Polled
from .group.consumer_group import ConsumerGroup
from .group.offset_messages import offsets_given
from .group.transactional_reads import MemberMetadata, TransactionalReads


class ConsumerBase:
    """The methods that do not wait and are the same for both consumers."""

    _config: ConsumerConfig
    _core: ConsumerCore | None
    _in_hands = False  # True while the user processes records of the last poll()
    _polls = 0  # the number of running polls, as tasks can share a consumer

    def _poll_begins(self) -> None:
        if not self._polls:
            self._in_hands = False
        self._polls += 1

    def _poll_ends(self, polled: Polled) -> None:
        self._in_hands |= bool(polled)
        self._polls = max(0, self._polls - 1)

    def _of_core(self) -> ConsumerCore:
        check_fork()
        core = self._core
        if core is None:
            raise IllegalStateError("the consumer is not started; call `await consumer.start()`, or use `async with`")
        if core.closed:
            raise IllegalStateError(core.closed_reason)
        return core

    def assign(self, partitions: Iterable[Partition]) -> None:
        """Reads only these partitions from now on."""
        self._of_core().assign(partitions)

    def assignment(self) -> set[TopicPartition]:
        """Returns the partitions that are currently assigned."""
        return set(self._of_core().positions)

    def subscribe(
        self,
        topics: Iterable[str] = (),
        pattern: str | None = None,
        listener: ConsumerRebalanceListener | None = None,
    ) -> None:
        """Reads only these topics from now on, or those whose names match the regular expression from their start.

        In a group, the next calls of `poll` assign the partitions. The listener is told which ones are assigned and
        revoked.

        :raises IllegalStateError: the consumer has partitions from assign()
        :raises KafkaError: an argument is not valid
        """
        core = self._of_core()
        names = [topics] if isinstance(topics, str) else list(topics)
        if bool(names) == (pattern is not None):
            raise KafkaError("subscribe: pass either topics or a pattern")
        for name in names:
            if not isinstance(name, str) or not name:
                raise KafkaError(f"subscribe: {name!r} is not a valid topic name")
        if listener is not None and not all(
            callable(getattr(listener, method, None)) for method in ("on_partitions_revoked", "on_partitions_assigned")
        ):
            raise KafkaError(f"subscribe: the listener must be a ConsumerRebalanceListener, not {listener!r}")
        try:
            compiled = None if pattern is None else re.compile(pattern)
        except re.error as error:
            raise KafkaError(f"subscribe: {pattern!r} is not a valid regular expression: {error}") from None
        core.subscribe(names, compiled, listener)

    def subscription(self) -> set[str]:
        """Returns the subscribed topics. With a pattern, these are the topics that currently match."""
        return set(self._of_core().subscribed)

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

    def wakeup(self) -> None:
        """Ends the current or the next `poll` with a WakeupError. It can be called from any thread."""
        core = self._of_core()
        core.woken = True
        self._on_wakeup()

    def _on_wakeup(self) -> None:
        raise NotImplementedError

    def _check_wakeup(self, core: ConsumerCore) -> None:
        if core.woken:
            core.woken = False
            raise WakeupError("wakeup() was called")

    def seek(self, partition: Partition, offset: int, leader_epoch: int | None = None) -> None:
        """Continues at `offset`.

        `leader_epoch` is that of the record before it. With it, the consumer notices if the log has lost that record,
        as after an unclean election (KIP-320), and goes back or raises an error, as `auto_offset_reset` says.

        :raises IllegalStateError: the partition is not assigned
        """
        if leader_epoch is not None and (not isinstance(leader_epoch, int) or not 0 <= leader_epoch < 2**31):
            raise KafkaError(f"seek: the leader epoch must be a whole number from 0 to 2**31 - 1, not {leader_epoch!r}")
        if isinstance(offset, bool) or not isinstance(offset, int) or not 0 <= offset < 2**63:
            raise KafkaError(f"seek: the offset must be a whole number from 0 to 2**63 - 1, not {offset!r}")
        self._of_core().seek(partition, offset, leader_epoch=leader_epoch)

    def seek_to_beginning(self, *partitions: Partition) -> None:
        """Continues at the earliest offset of these partitions, by default of all assigned ones."""
        core = self._of_core()
        for partition in partitions or list(core.positions):
            core.seek(partition, None, EARLIEST)

    def seek_to_end(self, *partitions: Partition) -> None:
        """Continues at the end of these partitions, by default of all assigned ones."""
        core = self._of_core()
        for partition in partitions or list(core.positions):
            core.seek(partition, None, LATEST)

    def pause(self, *partitions: Partition) -> None:
        """Stops returning records of these partitions until `resume` is called."""
        self._of_core().set_paused(partitions, True)

    def resume(self, *partitions: Partition) -> None:
        """Returns records of these partitions again."""
        self._of_core().set_paused(partitions, False)

    def paused(self) -> set[TopicPartition]:
        """Returns the paused partitions."""
        return {known for known, position in list(self._of_core().positions.items()) if position.paused}

    def highwater(self, partition: Partition) -> int | None:
        """Returns the end of what could be read at the last fetch, or None before the first one: the high watermark, or
        with `isolation_level="read_committed"` the last stable offset. The lag is the difference to `position`.
        """
        return self._of_core().of(partition).end_offset

    def _group(self, what: str) -> ConsumerGroup:
        group = self._of_core().group
        if group is None:
            raise IllegalStateError(f"{what}: the consumer needs a group_id to have committed offsets")
        return group

    def _to_commit(self, group: ConsumerGroup, offsets: GivenOffsets | None) -> dict[TopicPartition, OffsetAndMetadata]:
        return group.offsets.consumed() if offsets is None else offsets_given(offsets)

    def _records_max(self, max_records: int | None) -> int:
        if max_records is None:
            return self._config.max_poll_records
        if isinstance(max_records, bool) or not isinstance(max_records, int) or max_records < 1:
            raise KafkaError(f"poll: max_records must be a whole number of at least 1, not {max_records!r}")
        return max_records

    def _check_assigned(self, core: ConsumerCore) -> None:
        if not core.positions and not core.is_subscribed:
            raise IllegalStateError(
                "the consumer has nothing to read; call subscribe() or assign(), or pass topics to the constructor"
            )


def hold(core: ConsumerCore, polled: Polled) -> list[Generator[ConsumerRecord, None, None]]:
    """Prepares polled records to be returned one by one. The positions go back to the first record, and then move with
    each record that is returned.
    """
    held = []
    for topic_partition, records in polled.items():
        position = core.positions.get(topic_partition)
        if position is not None:
            end = (position.position, position.position_epoch)
            held.append(one_by_one(position, records, position.moves, end))
            position.position = records[0].offset
            position.position_epoch = None
            position.is_held = True
    return held


def known(offsets: Mapping[TopicPartition, OffsetAndTimestamp | None]) -> dict[TopicPartition, int]:
    return {partition: found.offset for partition, found in offsets.items() if found is not None}


def checked_times(timestamps: Mapping[Partition, int]) -> dict[TopicPartition, int]:
    for partition, timestamp in timestamps.items():
        if isinstance(timestamp, bool) or not isinstance(timestamp, int) or timestamp < 0:
            raise KafkaError(
                f"offsets_for_times: the timestamp of {TopicPartition(*partition)} must be milliseconds since 1970, "
                f"not {timestamp!r}"
            )
    return {TopicPartition(*partition): timestamp for partition, timestamp in timestamps.items()}


async def make_core(config: ConsumerConfig, on_data: Callable[[], None]) -> ConsumerCore:
    return ConsumerCore(config, on_data)
