"""The core of both consumers: an assignment with positions, and a fetcher on an event loop that reads ahead."""

import asyncio
import logging
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from typing import Final

from ...base.background import start_task
from ...proto.errors import (
    ErrorCode,
    IllegalArgumentError,
    IllegalStateError,
    KafkaError,
    KafkaTimeoutError,
    WakeupError,
    error_for,
)
from ...proto.identifiers import TopicPartition
from ...transport.cancellation import end_tasks
from ..network.backoff import client_backoff
from ..network.cluster_client import NEVER_CONNECTED, ClusterClient
from ..network.fork import FORK_ADVICE
from ..structs import OffsetAndTimestamp, Partition
from .assignment import Assignment
from .callers import Caller, Callers
from .config import ConsumerConfig
from .fetched_records import FetchedRecords, Only
from .fetcher import ISOLATION_LEVELS, Fetcher
from .group.consumer_group import ConsumerGroup
from .group.offset_messages import checked_partition
from .group.rebalance import OnLoop, Steps
from .group.transactional_reads import TransactionalReads
from .noted_ends import NotedEnds
from .offset_lookup import look_up_offsets
from .positions import PartitionPosition
from .start_offsets import StartOffsets
from .subscription import Subscription

logger = logging.getLogger(__name__)

ABANDON_TIMEOUT_MS: Final = 2000
"""How long a consumer that was never closed may take to leave its group. The cluster may already be gone."""
_START_OFFSETS_WAIT_S: Final = 2.0
"""How long a new subscription waits to learn what "latest" is. A partition may have no leader."""
_MISSING_WARNING_DELAY_MS: Final = 1000
"""Programs often start together, so a topic may be created a moment after its consumer."""


class ConsumerCore:
    """Must be created on its event loop. Methods that are not coroutines can be called from the user's thread."""

    def __init__(self, config: ConsumerConfig, on_data: Callable[[], None]) -> None:
        self.config = config
        self.cluster = ClusterClient(config)
        self.assignment = Assignment(with_retries=config.with_retries)
        self.lock = self.assignment.lock
        self.positions = self.assignment.positions
        self.closed = False
        self.is_closing = False  # True once the user has called close(), which still commits and calls the listener
        self.closed_reason = "the consumer is closed"
        self.woken = False  # True after a call of wakeup()
        self.was_read = False
        self.runs_service = False
        self.stalled_seconds: Callable[[], float] | None = None  # set while it runs a service
        self.deserializer = config.deserializer
        self.callers = Callers()
        self.fetcher = Fetcher(config, self.cluster, self.assignment, on_data)
        self.fetched = FetchedRecords(config, self.assignment, self.fetcher.wake, self._look_up_committed)
        self.cluster.on_change.append(self._follow_subscription)
        self._on_data = on_data
        self._start_offsets = StartOffsets(config, self.cluster, self.assignment)
        self.group: ConsumerGroup | None = None
        self.reads: TransactionalReads | None = None
        if config.group_id is not None:
            group = ConsumerGroup(
                config, self.cluster, self.assignment, self.callers, self._start_offsets, self._on_group
            )
            self.group = group
            self.reads = TransactionalReads(group.member, group.offsets, self.assignment, self.fetcher.wake)
        self.loop = asyncio.get_running_loop()
        self._looking: asyncio.Task[None] | None = None
        self._starting: asyncio.Task[None] | None = None
        self._ends: NotedEnds | None = None  # only with `until_end`
        self._following_ends: asyncio.Task[None] | None = None
        self._started: Subscription | None = None  # the last subscription whose topics were looked up
        self._pending_leaves = 0
        self._counts_at_start: dict[str, int] = {}  # the number of partitions of each topic
        self._refused: KafkaError | None = None  # why the brokers cannot be reached with these arguments

    # --- assignment -----------------------------------------------------------------------------------------------

    @property
    def subscription(self) -> Subscription:
        return self.assignment.subscription

    def subscribed_topics(self) -> frozenset[str]:
        """Returns the topics of the subscription. With a pattern, these are the topics that currently match."""
        subscription = self.subscription
        if subscription.pattern is None:
            return subscription.topics
        return self.cluster.cache.matching_topics(
            subscription.pattern, internal=not self.config.exclude_internal_topics
        )

    @property
    def is_leaving(self) -> bool:
        """True while the consumer leaves its group after `unsubscribe`."""
        return self._pending_leaves > 0

    @property
    def has_assignment(self) -> bool:
        """False while the consumer waits for the partitions of its subscription."""
        subscription = self.subscription
        if not subscription.is_automatic:
            return True
        if self.is_leaving:
            return False
        if self.group is not None and self.group.rebalance.is_announcing:
            return True
        if self._started is subscription and (self.group is None or self.group.is_stable):
            return True
        return subscription.pattern is None and subscription.topics == {topic for topic, _ in list(self.positions)}

    @property
    def is_joining(self) -> bool:
        """True while the partitions of a subscription are unknown, or a rebalance may change them."""
        if self.group is not None and self.subscription.is_automatic and not self.group.is_stable:
            return True
        return not self.has_assignment

    def is_missing(self, partition: TopicPartition) -> bool:
        """Returns True if the brokers have said that this partition, or its topic, does not exist."""
        cache = self.cluster.cache
        topic = cache.topic(partition.topic)
        if topic is None:
            return cache.topic_errors.get(partition.topic) is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        return partition.partition >= len(topic.partitions)

    @property
    def has_positions(self) -> bool:
        """False while the consumer looks up where to begin in one of its partitions."""
        positions = list(self.positions.values())
        return all(position.position is not None or position.error is not None for position in positions)

    def has_stopped(self, position: PartitionPosition) -> bool:
        """Returns True if the consumer has `until_end`, and this position is at its noted end."""
        if self._ends is None or not self._ends.are_noted.is_set():
            return False
        return position.position is not None and position.position >= position.stop_offset

    def has_reached_end(self) -> bool:
        """Returns True if the consumer has `until_end`, and its group has nothing left to do.

        :raises KafkaError: the end cannot be reached, for example because a topic is missing
        """
        ends = self._ends
        if ends is None:
            return False
        if ends.error is not None:
            raise ends.error
        return ends.are_reached(in_service=self.runs_service) and not self.is_joining

    def change(self, subscription: Subscription) -> None:
        """Reads what the subscription says from now on. Partitions that stay keep their positions."""
        dropped = self._dropped_by(subscription)
        if self.group is not None:
            self.group.commit_finished(dropped)
        self._start_offsets.change(subscription)
        self.assignment.drop(dropped)
        if self.config.until_end and self.group is not None:
            self.assignment.stop_at({})
            self._ends = NotedEnds(self.config, self.cluster, self.assignment, self.group, self._on_group)
        start = self._start_offsets.start if self.group is None else PartitionPosition.await_committed
        self.assignment.add(subscription.partitions, start)
        self._watch_subscription()
        self.loop.call_soon_threadsafe(self._on_new_subscription, subscription)
        self.wake()

    def unsubscribe(self) -> Steps:
        """Stops reading at once. Returns the steps that leave the group, which the caller must run."""
        owned = set() if self.is_leaving else set(self.positions)
        self.change(Subscription())
        if self.group is not None:
            self._pending_leaves += 1
            self.group.commit_finished(owned)
        return self._leave(owned)

    def _leave(self, owned: set[TopicPartition]) -> Steps:
        if self.group is None:
            return
        try:
            yield from self.group.close_steps("the consumer has unsubscribed", autocommit=False, owned=owned)
        finally:
            self._pending_leaves -= 1
            if not self.is_closing and not self.loop.is_closed():
                self._watch_subscription()  # the program may have subscribed again

    def _dropped_by(self, subscription: Subscription) -> list[TopicPartition]:
        """Returns the partitions that a new subscription takes away at once."""
        assigned = list(self.positions)
        if self.group is not None and not self.subscription.is_manual:
            # The group has assigned them. They stay until its next step, in which the listener can commit them.
            return assigned if subscription.is_manual else []
        if subscription.is_manual:
            return sorted(set(assigned) - set(subscription.partitions))
        return [partition for partition in assigned if not subscription.includes(partition.topic)]

    def _watch_subscription(self) -> None:
        subscription = self.subscription
        self.cluster.topics = None if subscription.pattern is not None else set(subscription.topics)
        if subscription.pattern is not None:
            self.cluster.refreshed_at_ms = -1  # the last response may have covered only some topics
        if self.group is not None and subscription.is_automatic and not self.is_leaving and not self.is_closing:
            self.group.subscribe(subscription)  # after the above, as a group leader adds the topics of other members
        self._look_up_committed()
        self.loop.call_soon_threadsafe(self._look)
        self.fetcher.wake()

    def _look_up_committed(self) -> None:
        if self.group is not None:
            self.group.look()

    def _follow_subscription(self) -> None:
        """Reacts to new metadata. Without a group, it assigns the new partitions of the subscribed topics."""
        if not self.subscription.is_automatic:
            return
        if self._misses_topics:
            # A topic was deleted, or this member is the group leader and another member reads a topic that does not
            # exist yet.
            self._look()
        if self.group is not None:
            return
        topics = filter(None, map(self.cluster.cache.topic, sorted(self.subscribed_topics())))
        partitions = [TopicPartition(topic.name, info.partition) for topic in topics for info in topic.partitions]
        if self.assignment.add(partitions, self._start_offsets.start):
            self._on_group()

    def _on_group(self) -> None:
        """Wakes the fetcher and the user's thread, when the group needs that thread or positions have become known."""
        self.fetcher.wake_here()
        self._on_data()

    def of(self, partition: Partition) -> PartitionPosition:
        """Returns the position of an assigned partition.

        :raises IllegalStateError: it is not assigned
        """
        position = self.positions.get(checked_partition(partition, "partition"))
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
        positions = [self.of(partition) for partition in partitions]
        with self.lock:
            for position in positions:
                position.paused = paused
                self.assignment.offer(position)
        self.fetcher.wake()
        self.wake()

    # --- reading --------------------------------------------------------------------------------------------------

    def wake(self) -> None:
        """Makes all polls and loops look at the consumer again. It can be called from any thread."""
        self.callers.timer.expire()
        self.loop.call_soon_threadsafe(self._on_data)

    def note_reader(self) -> None:
        """Makes what the calling thread or task sends the results of this consumer's records."""
        if self.group is not None:
            self.group.offsets.results.note_reader()

    def poll_begins(self, caller: Caller) -> None:
        """Notes that the caller has finished its records and waits for more."""
        self.callers.timer.expire()
        caller.is_polling = True
        caller.loop.position = None
        self.callers.finish(caller)
        if self.group is not None:
            self.group.poll_begins()

    def poll_ends(self, caller: Caller) -> None:
        """Notes that the caller goes back to work."""
        caller.is_polling = False
        caller.loop.read_at_s = time.monotonic()
        if self.group is not None:
            self.group.poll_ends()

    def allow_loops(self) -> None:
        """Lets loops hand out records for a moment without polling, because a poll has just served the group."""
        self.callers.timer.restart()
        if self.woken or self.is_closing:  # a listener or another thread has called while the group was served
            self.callers.timer.expire()

    def raise_pending(self) -> None:
        """Raises what a poll must report in place of records: a wakeup, a lost result, or the brokers' refusal."""
        if self.woken:
            self.woken = False
            raise WakeupError("wakeup() was called")
        if self.group is not None:
            self.group.offsets.check_results()
        if self._ends is not None and self._ends.error is not None:
            raise self._ends.error
        error = self._refused
        if error is not None:
            self._refused = None
            self.loop.call_soon_threadsafe(self._look)  # in case the user continues anyway
            raise error

    def wait_s(self, remaining_s: float, only: Only) -> float:
        """Returns how long a poll that has found no record may sleep, unless something wakes it."""
        if self.woken or self.is_closing or self._refused is not None or self.fetched.has_data(only):
            return 0.0
        if self.group is None:
            return remaining_s
        if self.group.has_work:
            return 0.0
        commit_due_s = self.group.auto_commit_due_in_s()
        return remaining_s if commit_due_s is None else min(remaining_s, commit_due_s)

    def forget_after_fork(self) -> None:
        """Marks the consumer as closed in a child process.

        The thread of the event loop exists only in the parent, so no record would ever arrive.
        """
        self.closed = True
        self.closed_reason = f"this consumer was created before a fork; {FORK_ADVICE}"
        if self.group is not None:
            self.group.offsets.results.close()
        self.callers.timer.expire()

    # --- on the event loop ----------------------------------------------------------------------------------------

    async def connect(self) -> bool:
        """Makes a first attempt to find the subscribed topics, and where they end. Returns False if no broker responds.

        Without a subscription, it asks which partitions all topics have, for `known_partitions`.

        :raises WrongPortError: the bootstrap servers are not Klamm's
        :raises SaslAuthenticationFailedError: user or password are wrong
        :raises UnknownTopicOrPartitionError: the consumer has `until_end`, and a topic is missing
        """
        await asyncio.sleep(0)  # lets the callbacks of `change` run
        try:
            if self.subscription.is_empty:
                self._counts_at_start = await self.cluster.partition_counts()
            else:
                await self._refresh_subscribed()
        except NEVER_CONNECTED:
            raise
        except KafkaError:
            return False
        if self._starting is not None:
            await asyncio.wait([self._starting], timeout=_START_OFFSETS_WAIT_S)
        if (ends := self._ends) is not None and not self.subscription.is_empty:
            with suppress(TimeoutError):  # the records that the program sends next must lie beyond the ends
                await asyncio.wait_for(ends.are_noted.wait(), self.config.default_api_timeout_ms / 1000)
            if ends.error is not None:
                raise ends.error
        return True

    async def _refresh_subscribed(self) -> None:
        topics = self.subscription.topics
        await self.cluster.refresh(topics, every=not topics)

    def _on_new_subscription(self, subscription: Subscription) -> None:
        for task in filter(None, (self._starting, self._following_ends)):
            task.cancel()
        if not self.closed and self._ends is not None and not subscription.is_empty:
            self._following_ends = start_task(self._ends.follow(), name="follow-ends")
        needs_end = subscription.is_manual and self.config.auto_offset_reset == "latest"
        if not self.closed and (subscription.is_automatic or needs_end):
            self._starting = start_task(self._find_start(subscription), name="find-start")

    async def _find_start(self, subscription: Subscription) -> None:
        """Finds out which partitions a new subscription has, and what "latest" is for them."""
        backoff = client_backoff(self.cluster.random, initial_ms=50)
        while True:
            try:
                await self._refresh_subscribed()
                break
            except NEVER_CONNECTED:
                return  # `_keep_looking` reports it
            except KafkaError:
                await asyncio.sleep(backoff.next_ms() / 1000)
        self._start_offsets.note_topics(subscription, self.subscribed_topics())
        self._follow_subscription()
        self._started = subscription
        self._on_group()
        if self.config.auto_offset_reset != "latest" or subscription.is_manual:
            return
        if self.group is not None:
            await self._start_offsets.note_end_offsets(self.fetcher.isolation_level)
        else:
            with suppress(KafkaError):  # a poll reports it
                await self.wait_for_positions(list(self.positions))

    def _look(self) -> None:
        if not self.closed and (self._looking is None or self._looking.done()):
            self._looking = start_task(self._keep_looking(), name="find-topics")

    async def _keep_looking(self) -> None:
        """Requests metadata until all subscribed topics exist. A topic can be created after its consumer."""
        backoff = client_backoff(self.cluster.random, initial_ms=50)
        warn_at_ms = self.cluster.clock.monotonic_ms() + _MISSING_WARNING_DELAY_MS
        has_warned = False
        while not self.closed and self._misses_topics:
            try:
                await self.cluster.refresh(self._missing_topics())
            except NEVER_CONNECTED as error:
                self._refused = error
                self._on_data()
                return
            except KafkaError:
                pass  # `refresh` has logged it
            else:
                self._refused = self._hidden_topic()
                if self._refused is not None:
                    self._on_data()
                    return
                if not has_warned and self.cluster.clock.monotonic_ms() >= warn_at_ms:
                    has_warned = True
                    self.warn_of_missing_topics()
            await asyncio.sleep(self.cluster.pause_ms(backoff.next_ms()) / 1000)

    def _hidden_topic(self) -> KafkaError | None:
        """Returns the error for a subscribed topic that this client may not read, which would otherwise look empty.

        Topics that a group leader only watches for other members are ignored.
        """
        wanted = self.subscription.topics
        errors = (self._error_of_hidden(name) for name in self._missing_topics() if name in wanted)
        return next(filter(None, errors), None)

    def _error_of_hidden(self, topic: str) -> KafkaError | None:
        code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        if self.cluster.cache.topic_errors.get(topic) is not code:
            return None
        return error_for(code, f"topic {topic!r}: {self.cluster.cache.error_message(topic)}")

    def warn_of_missing_topics(self) -> None:
        """Logs a warning for each missing topic, because a mistyped name would otherwise look like an empty topic."""
        for name in self._missing_topics():
            code = self.cluster.cache.topic_errors.get(name, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
            logger.warning("subscribed_topic_missing topic=%s error=%s", name, code.name)

    @property
    def _misses_topics(self) -> bool:
        if self.subscription.pattern is not None:
            return self.cluster.refreshed_at_ms < 0
        return bool(self._missing_topics())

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

    async def wait_for_positions(self, partitions: Iterable[Partition]) -> None:
        """Waits until the position of each of these partitions is known."""
        for partition in partitions:
            await self.position(partition, None)

    async def seek_to_committed(
        self, group: ConsumerGroup, partitions: list[TopicPartition]
    ) -> dict[TopicPartition, int | None]:
        """Moves those of the partitions that have a committed offset there. Returns the committed offsets."""
        await group.offsets.answered()
        committed = await group.offsets.fetch(partitions, self.config.default_api_timeout_ms) if partitions else {}
        offsets: dict[TopicPartition, int | None] = dict.fromkeys(partitions)
        for partition, entry in committed.items():
            self.seek(partition, entry.offset, leader_epoch=entry.leader_epoch)
            offsets[partition] = entry.offset
        return offsets

    async def offsets(
        self, timestamps: Mapping[TopicPartition, int], timeout_ms: float | None, isolation_level: str | None = None
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        """Looks up offsets by time, or with EARLIEST and LATEST. The timeout and the level default to the settings."""
        level = ISOLATION_LEVELS.get(isolation_level or self.config.isolation_level)
        if level is None:
            raise IllegalArgumentError(
                f"isolation_level must be 'read_committed' or 'read_uncommitted', not {isolation_level!r}"
            )
        offsets: dict[TopicPartition, OffsetAndTimestamp | None] = {}
        named = {TopicPartition(*partition): timestamp for partition, timestamp in timestamps.items()}
        unknown = {partition.topic for partition in named if self.cluster.cache.leader_of(partition) is None}
        if unknown:
            await self.cluster.refresh(unknown)
        await look_up_offsets(
            self.cluster,
            named,
            isolation_level=level,
            timeout_ms=self.config.default_api_timeout_ms if timeout_ms is None else timeout_ms,
            on_found=offsets.__setitem__,
        )
        return offsets

    async def partitions_for_topic(self, topic: str) -> set[int] | None:
        if self.cluster.cache.topic(topic) is None:
            await self.cluster.refresh((topic,))
        return self.known_partitions(topic)

    def known_partitions(self, topic: str) -> set[int] | None:
        """Returns the partitions of a topic from the last metadata, or None if it is unknown."""
        info = self.cluster.cache.topic(topic)
        if info is not None:
            return {partition.partition for partition in info.partitions}
        if error := self._error_of_hidden(topic):
            raise error
        if topic in self._counts_at_start and topic not in self.cluster.cache.topic_errors:
            return set(range(self._counts_at_start[topic]))
        return None

    async def topics(self) -> set[str]:
        await self.cluster.refresh(every=True)
        return self.cluster.cache.topic_names()

    def begin_to_close(self) -> None:
        """Ends all polls and loops. It can be called from any thread."""
        self.is_closing = True
        self.wake()

    async def abandon(self, *, autocommit: bool = True) -> None:
        """Closes a consumer that the program has dropped or given up, without calling the user's functions."""
        self.is_closing = True
        try:
            if self.group is not None:
                reason = "the consumer was forgotten"
                for step in self.group.close_steps(reason, autocommit=autocommit, timeout_ms=ABANDON_TIMEOUT_MS):
                    if isinstance(step, OnLoop):
                        await step.call()
        except Exception:
            logger.exception("consumer_close_failed")
        finally:
            await self.close()

    async def close(self) -> None:
        self.closed = True
        self.is_closing = True
        self.assignment.drop(list(self.positions))
        self.fetched.close()
        self.callers.close()
        if self.reads is not None:
            self.reads.closed = True
        await end_tasks(self._looking, self._starting, self._following_ends)
        if self.group is not None:
            await self.group.close()
        await self.fetcher.close()
        await self.cluster.close()
        self._on_data()
