"""The core of both consumers: an assignment with positions, and a fetcher on an event loop that reads ahead."""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial
from typing import Final, NamedTuple, Self

from ...proto.build_info import IS_COMPILED
from ...proto.errors import (
    ErrorCode,
    IllegalStateError,
    KafkaConfigurationError,
    KafkaError,
    KafkaTimeoutError,
    error_for,
)
from ...proto.identifiers import TopicPartition
from ...transport.cancellation import end_tasks
from ..consumer_record import K, V
from ..network.backoff import Backoff
from ..network.cluster_client import NEVER_CONNECTED, ClusterClient
from ..network.fork import FORK_ADVICE
from ..structs import EARLIEST, LATEST, ConsumerRebalanceListener, ConsumerRecord, OffsetAndTimestamp, Partition
from .assignment import Assignment
from .batch_readers import CodecReader, CursorReader
from .collector import without_collector
from .config import ConsumerConfig
from .fetcher import Fetcher
from .group.consumer_group import ConsumerGroup
from .group.transactional_reads import TransactionalReads
from .offset_lookup import look_up_offsets
from .positions import BatchReader, PartitionPosition

logger = logging.getLogger(__name__)

Polled = dict[TopicPartition, list[ConsumerRecord[V, K]]]

_MISSING_WARNING_DELAY_MS: Final = 1000
"""Programs often start together, so a topic may be created a moment after its consumer."""


class Place(NamedTuple):
    """The position of a partition before a poll() read from it."""

    position: PartitionPosition
    offset: int | None
    epoch: int | None
    moves: int  # after the poll's own read; if it changes later, the user has moved the position, and that counts

    @classmethod
    def of(cls, position: PartitionPosition) -> Self:
        """Returns the current place of a position."""
        return cls(position, position.position, position.position_epoch, position.moves)


Taken = dict[TopicPartition, Place]


class ConsumerCore:
    """Must be created on its event loop. Methods that are not coroutines can be called from the user's thread."""

    def __init__(self, config: ConsumerConfig, on_data: Callable[[], None]) -> None:
        self.config = config
        self.cluster = ClusterClient(config)
        self.assignment = Assignment()
        self.lock = self.assignment.lock
        self.positions = self.assignment.positions
        self.closed = False
        self.ended = False  # the user has closed it
        self.closed_reason = "the consumer is closed"
        self.woken = False  # True after a call of wakeup()
        self.subscribed: set[str] = set()
        self.pattern: re.Pattern[str] | None = None
        self.new_reader: Callable[[], BatchReader] = CursorReader if IS_COMPILED else CodecReader
        self._last_polled: Polled = {}
        self.deserializer = config.deserializer
        self.awaits_deserializers = self.deserializer is not None and self.deserializer.is_async
        """If True, `take` returns bytes, and `deserialized_async` deserializes them."""
        self._deserializes = self.deserializer is not None and not self.awaits_deserializers
        self.fetcher = Fetcher(config, self.cluster, self.positions, self.lock, on_data)
        self.cluster.on_change.append(self._follow_subscription)
        self._on_data = on_data
        self.group = (
            None if config.group_id is None else ConsumerGroup(config, self.cluster, self.assignment, self._on_group)
        )
        self.reads = (
            None
            if self.group is None
            else TransactionalReads(self.group.member, self.group.offsets, self.assignment, self.fetcher.wake)
        )
        self._loop = asyncio.get_running_loop()
        self._looking: asyncio.Task[None] | None = None
        self._refused: KafkaError | None = None  # why the brokers cannot be reached with these arguments
        self._assigned_once: set[str] = set()  # subscribed topics whose first partitions have been assigned

    # --- assignment -----------------------------------------------------------------------------------------------

    def assign(self, partitions: Iterable[Partition]) -> None:
        """Reads these partitions from now on, starting at the committed offset or where `auto_offset_reset` says."""
        wanted = [TopicPartition(*partition) for partition in partitions]
        for topic_partition in wanted:
            if not isinstance(topic_partition.topic, str) or not isinstance(topic_partition.partition, int):
                raise KafkaConfigurationError(f"assign: {topic_partition!r} is not a valid TopicPartition")
        if self.group is not None and self.is_subscribed:
            raise IllegalStateError(
                "assign: the consumer is subscribed to topics and gets its partitions from the group; call "
                "unsubscribe() first"
            )
        going = [known for known in self.positions if known not in wanted]
        if going and self.group is not None and self.group.offsets.auto_commits:
            # After this, nobody knows how far these partitions were read.
            offsets = self.group.offsets
            self._loop.call_soon_threadsafe(offsets.begin, offsets.consumed(going))
        self.subscribed = set()
        self.pattern = None
        self.assignment.drop(going)
        self.assignment.add(wanted, reset=self._initial_reset(), awaits_committed=self.group is not None)
        if self.group is not None:
            self.group.look()
        self.cluster.topics = {topic_partition.topic for topic_partition in wanted}
        self._loop.call_soon_threadsafe(self._look)
        self.fetcher.wake()

    def subscribe(
        self,
        topics: Iterable[str],
        pattern: re.Pattern[str] | None = None,
        listener: ConsumerRebalanceListener | None = None,
    ) -> None:
        """Reads these topics, or those that match the pattern. In a group, it gets some of their partitions, otherwise
        all.
        """
        if self.group is not None:
            if self.positions and not self.is_subscribed:
                raise IllegalStateError(
                    "subscribe: the consumer has partitions from assign(); call unsubscribe() first"
                )
            self.group.rebalance.listener = listener
        else:
            self._assigned_once = set()
            self.assignment.drop(list(self.positions))
        self.subscribed = set(topics)
        self.pattern = pattern
        self.cluster.topics = None if pattern is not None else set(self.subscribed)
        if self.group is not None:
            # Not earlier: a group leader also watches the topics of the other members.
            self.group.subscribe(self.subscribed, pattern)
        if pattern is not None:
            self.cluster.refreshed_at_ms = -1  # the last response may have covered only some topics
        self._loop.call_soon_threadsafe(self._follow_subscription)
        self._loop.call_soon_threadsafe(self._look)
        self.fetcher.wake()

    def unsubscribe(self) -> None:
        """Stops reading all topics. This does not end the membership in the group."""
        self.subscribed = set()
        self.pattern = None
        self.assignment.drop(list(self.positions))
        self.cluster.topics = set()
        self.fetcher.wake()

    @property
    def is_subscribed(self) -> bool:
        """True if the consumer has subscribed to topics, and not called assign()."""
        return bool(self.subscribed) or self.pattern is not None

    def _follow_subscription(self) -> None:
        """Without a group: assigns new partitions of the subscribed topics."""
        if self.pattern is not None:
            matching = self.cluster.cache.matching_topics(
                self.pattern, internal=not self.config.exclude_internal_topics
            )
            self.subscribed = set(matching)
        if self.group is not None:
            if self.is_subscribed and self._misses_topics:
                # A topic was deleted, or this member is the group leader and another member reads a topic that does not
                # exist yet.
                self._look()
            return
        added = False
        for name in sorted(self.subscribed):
            info = self.cluster.cache.topic(name)
            if info is None:
                continue
            # Partitions that are added later are read from the start, so that no record is missed.
            reset = EARLIEST if name in self._assigned_once else self._initial_reset()
            found = [TopicPartition(name, partition.partition) for partition in info.partitions]
            added |= self.assignment.add(found, reset=reset, awaits_committed=False)
            self._assigned_once.add(name)
        if added:
            self.fetcher.wake_here()
            self._on_data()

    def _on_group(self) -> None:
        """Called if the group needs the user's thread, or if positions have become known."""
        self.fetcher.wake_here()
        self._on_data()

    def _initial_reset(self) -> int | None:
        return {"earliest": EARLIEST, "latest": LATEST}.get(self.config.auto_offset_reset)

    def of(self, partition: Partition) -> PartitionPosition:
        """Returns the position of an assigned partition. :raises IllegalStateError: it is not assigned"""
        position = self.positions.get(TopicPartition(*partition))
        if position is None:
            raise IllegalStateError(f"{TopicPartition(*partition)} is not assigned to this consumer")
        return position

    def seek(
        self, partition: Partition, offset: int | None, reset: int | None = None, leader_epoch: int | None = None
    ) -> None:
        position = self.of(partition)
        with self.lock:
            position.seek(offset, reset=reset, in_transaction=self.assignment.in_transaction)
            position.position_epoch = position.last_fetched_epoch = leader_epoch
        self.fetcher.wake()

    def set_paused(self, partitions: Collection[Partition], paused: bool) -> None:
        found = [self.of(partition) for partition in partitions]
        with self.lock:
            for position in found:
                position.paused = paused
        self.fetcher.wake()

    # --- reading --------------------------------------------------------------------------------------------------

    def take(self, records_max: int, taken: Taken) -> Polled:
        """Returns up to `records_max` fetched records, taking partitions in turn. Never waits. Stores in `taken` where
        the partitions were, for `take_back`.
        """
        if self.closed:
            raise IllegalStateError(self.closed_reason)
        if self._refused is not None:
            error, self._refused = self._refused, None
            self._loop.call_soon_threadsafe(self._look)  # in case the user continues anyway
            raise error
        # With the garbage collector running, a poll took 50% longer.
        polled = without_collector(partial(self._take, records_max, taken))
        return self._deserialized(polled) if self._deserializes else polled

    def _take(self, records_max: int, taken: Taken) -> Polled:
        polled: Polled = {}
        taken.clear()
        remaining, reader = records_max, self.new_reader()
        room = False  # True if data was used up, so that more can be fetched
        with self.lock:
            for topic_partition in list(self.assignment.order):
                position = self.positions.get(topic_partition)
                if position is None:
                    continue
                if position.is_held:
                    position.go_back()
                    room = True
                if not position.has_data:
                    continue
                before = taken[topic_partition] = Place.of(position)
                try:
                    found = position.take(remaining, reader, check_crc=self.config.check_crcs)
                except KafkaError as error:
                    if position.awaits_committed and self.group is not None:
                        # Look up the committed offset again. The last attempt failed, and its error is raised now.
                        self._loop.call_soon_threadsafe(self.group.look)
                    if polled:
                        position.error = error  # for the next poll, after the records before it
                        break
                    raise
                taken[topic_partition] = before._replace(moves=position.moves)
                room |= position.wants_data
                if found:
                    polled[topic_partition] = found
                    remaining -= len(found)
                # A partition that was read goes to the end of the line.
                self.assignment.order.remove(topic_partition)
                self.assignment.order.append(topic_partition)
                if remaining <= 0 or reader.is_full:
                    break
        if room:
            self.fetcher.wake()
        # Freeing the previous records only now makes up for the new ones in the garbage collector's count. Otherwise it
        # would run after every poll.
        self._last_polled = polled
        return polled

    def forget_after_fork(self) -> None:
        """Called in a child process: the thread of the event loop exists only in the parent, so no record would ever
        arrive.
        """
        self.closed = True
        self.closed_reason = f"this consumer was created before a fork; {FORK_ADVICE}"

    def take_back(self, taken: Taken) -> None:
        """Puts back the records that `take` took but poll() did not return. They are read again and not committed.

        Ctrl-C, or an exception from any signal handler, can interrupt poll() between any two steps.
        """
        with self.lock:
            for topic_partition, place in taken.items():
                position = place.position
                if self.positions.get(topic_partition) is position and position.moves == place.moves:
                    position.take_back(place.offset, place.epoch)
                if topic_partition in self.positions and topic_partition not in self.assignment.order:
                    self.assignment.order.append(topic_partition)
        if taken:
            self.fetcher.wake()

    def _deserialized(self, polled: Polled) -> Polled:
        """Returns the records with deserialized keys and values.

        If the user's function raises an exception for a record, the partition goes back to this record and is read
        first in the next poll, which raises the exception. This way, the records before it are not lost, and the user
        can seek past it.
        """
        made: Polled = {}
        assert self.deserializer is not None
        deserialize = self.deserializer.deserialize
        for topic_partition, records in polled.items():
            done: list[ConsumerRecord] = []
            for record in records:
                try:
                    done.append(deserialize(record))
                except Exception:  # a user's function can raise anything
                    self._read_first(topic_partition, record.offset)
                    if not made and not done:
                        raise  # poll() puts back what was taken of the other partitions
                    break
            if done:
                made[topic_partition] = done
        return made

    def _read_first(self, topic_partition: TopicPartition, offset: int) -> None:
        with self.lock:  # the other partitions keep their order
            self.positions[topic_partition].take_back(offset, None)
            self.assignment.order.sort(key=topic_partition.__ne__)
        self.fetcher.wake()

    async def deserialized_async(self, polled: Polled, taken: Taken) -> Polled:
        """Like `_deserialized`, for deserializers that must be awaited.

        Other tasks run meanwhile, and may commit or seek. So the positions stay before the records until all are
        deserialized, and the records of a partition that was moved or paused are dropped.
        """
        assert self.deserializer is not None
        ends = {name: Place.of(taken[name].position) for name in polled}
        for name, records in polled.items():
            ends[name].position.position, ends[name].position.position_epoch = records[0].offset, None
            ends[name].position.is_held = True
        made: Polled = {name: [] for name in polled}
        errors: dict[TopicPartition, Exception] = {}
        for name, records in polled.items():
            try:
                for record in records:
                    made[name].append(await self.deserializer.deserialize_async(record))
            except Exception as error:  # noqa: BLE001  # a user's function can raise anything
                errors[name] = error
        kept = [name for name, end in ends.items() if self._is_still_at(name, end)]
        for name in kept:
            position = ends[name].position
            position.position, position.position_epoch, position.is_held = ends[name].offset, ends[name].epoch, False
            position.follow_reset()
        failed = [name for name in kept if name in errors]
        for name in reversed(failed):
            self._read_first(name, polled[name][len(made[name])].offset)
        made = {name: made[name] for name in kept if made[name]}
        if failed and not made:
            raise errors[failed[0]]
        return made

    def _is_still_at(self, topic_partition: TopicPartition, place: Place) -> bool:
        position = place.position
        return self.positions.get(topic_partition) is position and position.moves == place.moves and not position.paused

    @property
    def has_data(self) -> bool:
        waits = self.closed or self.woken or self._refused is not None
        return waits or any(position.has_data for position in list(self.positions.values()))

    # --- on the event loop ----------------------------------------------------------------------------------------

    async def begin(self, topics: Collection[str]) -> None:
        """Subscribes to the topics that were passed to the constructor, after a first attempt to get metadata.

        :raises WrongPortError: the bootstrap servers are addresses for Kafka clients
        :raises SaslAuthenticationFailedError: user or password are wrong
        """
        if topics:
            self.subscribe(topics)
            await asyncio.sleep(0)  # gives the group a chance to notice
            try:
                await self.cluster.refresh()
            except NEVER_CONNECTED:
                raise
            except KafkaError as error:
                logger.warning("metadata_refresh_failed error=%s", error)

    def _look(self) -> None:
        if self._looking is None or self._looking.done():
            self._looking = self._loop.create_task(self._keep_looking())

    async def _keep_looking(self) -> None:
        """Requests metadata until all subscribed topics exist. A topic can be created after its consumer."""
        backoff = Backoff(self.cluster.random, initial_ms=50)
        warn_at_ms = self.cluster.clock.monotonic_ms() + _MISSING_WARNING_DELAY_MS
        has_warned = False
        while not self.closed and self._misses_topics:
            try:
                await self.cluster.refresh(self._missing_topics())
            except NEVER_CONNECTED as error:
                self._refused = error
                self._on_data()
                return
            except KafkaError as error:
                logger.debug("metadata_refresh_failed error=%s", error)
            else:
                self._refused = self._hidden_topic()
                if self._refused is not None:
                    self._on_data()
                    return
                if not has_warned and self.cluster.clock.monotonic_ms() >= warn_at_ms:
                    has_warned = True
                    self._warn_of_missing_topics()
            await asyncio.sleep(self.cluster.pause_ms(backoff.next_ms()) / 1000)

    def _hidden_topic(self) -> KafkaError | None:
        """Returns the error for a subscribed topic that this client may not read, which would otherwise look empty.

        Topics that a group leader only watches for other members are ignored.
        """
        wanted = self.subscribed or {each.topic for each in tuple(self.positions)}
        errors = (self._error_of_hidden(name) for name in self._missing_topics() if name in wanted)
        return next(filter(None, errors), None)

    def _error_of_hidden(self, topic: str) -> KafkaError | None:
        code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        if self.cluster.cache.topic_errors.get(topic) is not code:
            return None
        return error_for(code, f"topic {topic!r}: {code.message}")

    def _warn_of_missing_topics(self) -> None:
        """Logs a warning for each missing topic, because a mistyped name would otherwise look like an empty topic."""
        for name in self._missing_topics():
            code = self.cluster.cache.topic_errors.get(name, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
            logger.warning("subscribed_topic_missing topic=%s error=%s", name, code.name)

    @property
    def _misses_topics(self) -> bool:
        return self.cluster.refreshed_at_ms < 0 if self.pattern is not None else bool(self._missing_topics())

    def _missing_topics(self) -> list[str]:
        return [name for name in self.cluster.topics or () if self.cluster.cache.topic(name) is None]

    async def position(self, partition: Partition, timeout_ms: float | None) -> int:
        """Returns the offset of the next record when it is known. With `timeout_ms` None, the configured timeout
        applies.
        """
        timeout_ms = self.config.default_api_timeout_ms if timeout_ms is None else timeout_ms
        deadline_ms = self.cluster.clock.monotonic_ms() + timeout_ms
        while True:
            position = self.of(partition)
            if position.position is not None:
                return position.position
            if position.error is not None:
                raise position.error
            if self.cluster.clock.monotonic_ms() >= deadline_ms:
                raise KafkaTimeoutError(f"timed out while looking up the position of {TopicPartition(*partition)}")
            await asyncio.sleep(0.002)

    async def offsets(
        self, timestamps: Mapping[TopicPartition, int], timeout_ms: float | None
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        """Looks up offsets by time, or with EARLIEST and LATEST. With `timeout_ms` None, the configured timeout
        applies.
        """
        found: dict[TopicPartition, OffsetAndTimestamp | None] = {}
        named = {TopicPartition(*partition): timestamp for partition, timestamp in timestamps.items()}
        unknown = {partition.topic for partition in named if self.cluster.cache.leader_of(partition) is None}
        if unknown:
            await self.cluster.refresh(unknown)
        await look_up_offsets(
            self.cluster,
            named,
            isolation_level=self.fetcher.isolation_level,
            timeout_ms=self.config.default_api_timeout_ms if timeout_ms is None else timeout_ms,
            on_found=found.__setitem__,
        )
        return found

    async def partitions_for_topic(self, topic: str) -> set[int] | None:
        if self.cluster.cache.topic(topic) is None:
            await self.cluster.refresh((topic,))
        info = self.cluster.cache.topic(topic)
        if info is None:
            if error := self._error_of_hidden(topic):
                raise error
            return None
        return {partition.partition for partition in info.partitions}

    async def topics(self) -> set[str]:
        await self.cluster.refresh(every=True)
        return self.cluster.cache.topic_names()

    async def close(self) -> None:
        self.closed = self.ended = True
        self._last_polled = {}
        for position in list(self.positions.values()):
            position.moves += 1  # ends an iteration over its records
        if self.reads is not None:
            self.reads.closed = True
        await end_tasks(self._looking)
        if self.group is not None:
            await self.group.close()
        await self.fetcher.close()
        await self.cluster.close()
        self._on_data()
