"""AsyncConsumer, the consumer for asyncio."""

import asyncio
import math
import sys
import weakref
from collections.abc import Awaitable, Callable, Collection, Coroutine, Generator, Mapping
from functools import partial
from types import TracebackType
from typing import Any, Self, Unpack, override

from ..base.real_time import monotonic_s
from ..proto.errors import ConsumerStoppedError, IllegalStateError
from ..proto.identifiers import TopicPartition
from .arguments import ConsumerArguments, IsolationLevel
from .consume.async_membership import AsyncMembership, drive
from .consume.callers import Caller
from .consume.config import consumer_config
from .consume.consumer_base import JOIN_WAIT_MS, ConsumerBase, abandon, checked_times, known, make_core
from .consume.consumer_core import ConsumerCore
from .consume.fetched_records import Only, Polled
from .consume.group.offset_messages import checked_partition
from .consume.group.offsets import CommitCallback
from .consume.group.rebalance import Steps
from .consume.loop_timeout import LoopTimeout
from .consume.subscription import Subscription
from .network.closing import outside_cancel_scopes
from .producer import AsyncProducer
from .results.owners import current_owner, owner_of_context, running_task
from .service.loop import ServiceLoop
from .service.options import RunOptions
from .service.serial_loop import SerialLoop
from .service.signals import stopped_by_signals
from .service.window_loop import WindowLoop
from .structs import EARLIEST, LATEST, ConsumerRecord, GivenOffsets, OffsetAndMetadata, OffsetAndTimestamp, Partition

type Read[Result] = Coroutine[Any, Any, Result]
type _Task = asyncio.Task[Any] | None


class AsyncConsumer[V = Any, K = Any](ConsumerBase):
    """A consumer for asyncio. It can be created anywhere, and is started and used on one event loop.

    Several tasks can share it. Each record goes to one of them, and automatic commits wait until that task reads again.

    Example:

        import asyncio
        from klamm.client import AsyncConsumer

        async def main():
            async with AsyncConsumer("orders", group_id="packing") as consumer:
                record = await consumer.getone()
                print(record.key, record.value)

        asyncio.run(main())
    """

    def __init__(self, *topics: str, **arguments: Unpack[ConsumerArguments[V, K]]) -> None:
        """Creates a consumer, and subscribes to `topics` if there are any.

        :param topics: the names of the topics to read. Without any, call `subscribe` or `assign` later.
        :param arguments: keyword arguments, such as `bootstrap_servers` and `group_id`. `ConsumerArguments` describes
            each one, with its unit and default.
        :raises KafkaConfigurationError: names the argument that is not valid
        :raises IllegalArgumentError: a topic is empty, or is not a string
        """
        self._config = consumer_config(arguments)
        self._core: ConsumerCore | None = None
        if topics:
            self.subscribe(topics)

    async def start(self) -> None:
        """Starts the consumer on the running event loop. A stopped consumer can be started again.

        It waits for up to 10 seconds until the consumer has its partitions and knows where to begin. If that takes
        longer, or if no broker responds, it continues in the background.

        :raises WrongPortError: the bootstrap servers are not Klamm's
        :raises SaslAuthenticationFailedError: user or password are wrong
        :raises KafkaError: the group refuses the consumer, or its listener failed
        """
        if self._core is not None and not self._core.is_closing:
            return
        current_owner()  # the tasks that it starts may hand it their records
        changed = asyncio.Event()
        core = self._core = await make_core(self._config, changed.set)
        membership = self._membership = AsyncMembership(core, changed)
        self._forgotten = weakref.finalize(self, abandon, core)
        self._forgotten.atexit = False  # its event loop has ended by then
        core.change(self._subscription)
        if core.group is not None:
            membership.join_in_background(core.group)
        try:
            if await core.connect():
                await membership.wait_for_partitions(self._caller(core), JOIN_WAIT_MS)
        except BaseException:
            await self.close(autocommit=False, timeout_ms=0)
            raise

    def _caller(self, core: ConsumerCore) -> Caller:
        return core.callers.of(running_task())

    def _reading_task(self) -> _Task:
        """Returns the task that calls a read. It is None for `loop.run_until_complete(consumer.getone())`."""
        task = running_task()
        core = self._core
        if core is not None and (task is None or task is not core.callers.last_reader) and not core.closed:
            core.callers.last_reader = task
            starter = owner_of_context()
            core.note_reader()
            if task is not None and core.group is not None and starter is not None and starter.task is not task:
                core.callers.of(task).on_handed_back = partial(starter.adopt, core.group.offsets.results)
        return task

    @override
    def _change(self, subscription: Subscription) -> None:
        self._subscription = subscription
        core = self._core
        if core is not None and not core.is_closing:
            if not subscription.is_automatic:
                core.callers.finish(self._caller(core))
            core.change(subscription)

    # The reads are plain methods that return a coroutine, so that they know which task will work on the records.
    # `wait_for` and `gather` run the coroutine in another task.

    def poll(self, timeout_ms: float = 0, max_records: int | None = None) -> Read[Polled[V, K]]:
        """Returns the next records, and moves the consumer's positions past them.

        :param timeout_ms: how long to wait if no records have been fetched yet, in milliseconds
        :param max_records: the most records to return, from all partitions together. The default is `max_poll_records`.
        :return: a dict with a list of records for each partition, in order. It is empty if none came in time.
        :raises BadRecordError: the next record cannot be deserialized
        :raises OffsetOutOfRangeError: records were deleted before the group read them, and `auto_offset_reset` is not
            set; or the position is not in the log, and it is "none"
        :raises NoOffsetForPartitionError: a partition has no committed offset, and `auto_offset_reset` is "none"
        :raises CorruptRecordError: a batch is damaged; the message gives partition and offset
        :raises SaslAuthenticationFailedError: the login is refused, for example because the user was removed
        :raises WakeupError: `wakeup` was called
        :raises IllegalStateError: the consumer has neither topics nor partitions to read
        :raises ConsumerStoppedError: the consumer is closed
        """
        return self.getmany(timeout_ms=timeout_ms, max_records=max_records)

    def getmany(
        self, *partitions: Partition, timeout_ms: float = 0, max_records: int | None = None
    ) -> Read[Polled[V, K]]:
        """Returns the next records as `poll` does, and raises the same errors.

        It returns no records if the consumer stops while it waits.

        :param partitions: the partitions to read from. The default is all assigned ones.
        :param timeout_ms: how long to wait if no records have been fetched yet, in milliseconds
        :param max_records: the most records to return, from all partitions together. The default is `max_poll_records`.
        :return: a dict with a list of records for each partition, in order. It is empty if none came in time.
        """
        only = {checked_partition(partition, "getmany") for partition in partitions}
        return self._take(timeout_ms, max_records, only, self._reading_task())

    def getone(self, *partitions: Partition) -> Read[ConsumerRecord[V, K]]:
        """Returns the next record, and waits for it without a time limit. Await the result.

        :param partitions: the partitions to read from. The default is all assigned ones.
        :raises ConsumerStoppedError: the consumer is stopped
        :raises BadRecordError: the record cannot be deserialized
        """
        only = {checked_partition(partition, "getone") for partition in partitions}
        return self._next_record(self._reading_task(), only, is_loop=False)

    def __aiter__(self) -> Self:
        self._of_core()
        return self

    def __anext__(self) -> Read[ConsumerRecord[V, K]]:
        return self._next_record(self._reading_task(), (), is_loop=True)

    async def _next_record(self, task: _Task, only: Only, *, is_loop: bool) -> ConsumerRecord[V, K]:
        core = self._core or self._of_core()
        deserializer = core.deserializer
        while not core.is_closing:
            caller = core.callers.for_read(task or asyncio.current_task())
            raw = caller.loop.peek()
            if raw is None or (only and (raw.topic, raw.partition) not in only):
                raw = await self._wait_for_record(core, caller, only, is_loop=is_loop)
            if raw is None:
                break
            if deserializer is None:
                record = raw
            elif deserializer.is_async:
                record = await deserializer.deserialize_async(raw)
            else:
                record = deserializer.deserialize(raw)
            if caller.loop.advance(raw):
                return record
        raise StopAsyncIteration if is_loop else ConsumerStoppedError(core.closed_reason)

    async def _wait_for_record(
        self, core: ConsumerCore, caller: Caller, only: Only, *, is_loop: bool
    ) -> ConsumerRecord | None:
        """Returns the next record without moving the position, or None if the loop ends or the consumer closes."""
        peek = partial(_peek, core, caller, only)
        timeout = LoopTimeout(core)
        while True:
            record = await self._read(caller, peek, only, timeout.wait_ms if is_loop else math.inf)
            if record is not None or core.is_closing or timeout.has_expired():
                return record

    async def _take(
        self,
        timeout_ms: float,
        max_records: int | None,
        only: Only = (),
        task: _Task = None,
        *,
        raw: bool = False,
    ) -> Polled:
        core = self._of_core()
        caller = core.callers.for_read(task or asyncio.current_task())
        records_max = self._records_max(max_records)

        async def take() -> Polled:
            if raw or core.deserializer is None:
                return core.fetched.take(caller, records_max, only)
            if core.deserializer.is_async:
                return await core.fetched.take_deserialized_async(core.deserializer, caller, records_max, only)
            return core.fetched.take_deserialized(core.deserializer, caller, records_max, only)

        return await self._read(caller, take, only, timeout_ms) or {}

    async def _read[Result](
        self, caller: Caller, attempt: Callable[[], Awaitable[Result]], only: Only, timeout_ms: float
    ) -> Result | None:
        """Waits for records, like `Consumer._read`."""
        core = self._readable_core()
        membership = self._membership
        if membership.is_in_listener:
            raise IllegalStateError("a listener or a commit callback cannot read records; start a task for that")
        deadline_s = monotonic_s() + timeout_ms / 1000
        core.poll_begins(caller)
        try:
            # A program that awaits nothing else would otherwise keep heartbeats, commits and other tasks from running.
            await asyncio.sleep(0)
            while not core.is_closing:
                if await membership.serve() and (result := await attempt()):
                    return result
                remaining_s = deadline_s - monotonic_s()
                if remaining_s <= 0:
                    break
                await membership.wait(remaining_s if membership.is_busy else core.wait_s(remaining_s, only))
            return None
        except BaseException as error:
            core.fetched.take_back(caller)
            # A notebook interrupts a cell by cancelling it. Outside of an interactive session, that is only a timeout.
            if core.group is not None and isinstance(error, asyncio.CancelledError) and hasattr(sys, "ps1"):
                core.group.poll_interrupted()
            raise
        finally:
            core.poll_ends(caller)

    async def run(
        self,
        handler: Callable[[ConsumerRecord[V, K]], object],
        producer: AsyncProducer | None = None,
        *,
        dead_letter_topic: str | None = None,
        attempts: int = 9,
        retry_backoff_ms: int = 100,
        max_consecutive_failures: int = 10,
        concurrency: int = 1,
        drain_timeout_ms: int | None = 20_000,
    ) -> None:
        """Awaits `handler` for each record and commits it, as `Consumer.run` does.

        That method describes the other parameters and errors. A cancellation interrupts the running handlers, whose
        records stay uncommitted.

        :param concurrency: how many records may be handled at once, each in its own task. Records with the same
            partition and key are handled one after the other, in order. With more than 1 and a transaction, results
            are held until their record can be committed, so `send_and_wait` returns no offset. A failing record
            keeps its place among them. When `max_consecutive_failures` records have failed since the last success,
            only the oldest is tried again. A `retry_after` delays only its own record. A held result without a
            `timestamp_ms` gets the time at which it is written.
        :param drain_timeout_ms: how long a stop or a rebalance waits for the calls if `concurrency` is above 1, in
            milliseconds, or None for no limit. Calls that still run then are cancelled, which uses up no attempt. The
            default lets a service end within the 30 seconds that Kubernetes gives it. A call that catches its
            cancellation is cancelled again every five seconds, until it has ended.
        :raises IllegalStateError: the handler has not awaited a send
        """
        options = RunOptions(
            handler,
            producer,
            dead_letter_topic,
            attempts,
            retry_backoff_ms,
            max_consecutive_failures,
            is_async=True,
            concurrency=concurrency,
            drain_timeout_ms=drain_timeout_ms,
        )
        await self._run_service(options)

    async def run_batches(
        self,
        handler: Callable[[list[ConsumerRecord[V, K]]], object],
        producer: AsyncProducer | None = None,
        *,
        max_records: int = 500,
        dead_letter_topic: str | None = None,
        attempts: int = 9,
        retry_backoff_ms: int = 100,
        max_consecutive_failures: int = 10,
    ) -> None:
        """Awaits `handler` for lists of records and commits them, as `Consumer.run_batches` does.

        :raises IllegalStateError: the handler has not awaited a send
        """
        options = RunOptions(
            handler,
            producer,
            dead_letter_topic,
            attempts,
            retry_backoff_ms,
            max_consecutive_failures,
            is_async=True,
            takes_lists=True,
            max_records=max_records,
        )
        await self._run_service(options)

    async def _run_service(self, options: RunOptions) -> None:
        core = self._readable_core()
        group = self._group("run")
        core.note_reader()
        service: ServiceLoop
        if options.concurrency == 1:
            service = SerialLoop(core, group, self._take, options)
        else:
            service = WindowLoop(core, group, self._membership, options)
        try:
            with stopped_by_signals(service.stop):
                await self._drive(service.steps())
        finally:
            with outside_cancel_scopes():
                await service.finish()

    async def _drive(self, steps: Steps) -> None:
        await drive(steps)

    async def commit(self, offsets: GivenOffsets | None = None, timeout_ms: float | None = None) -> None:
        """Stores how far the group has read, and waits until that is done.

        To commit one record, pass `{TopicPartition(record.topic, record.partition): record.offset + 1}`.

        :param offsets: for each partition, the offset of the next record to read, as a number or an
            `OffsetAndMetadata`. The default is the positions after all records that were returned.
        :param timeout_ms: the longest time to wait, in milliseconds. The default is `default_api_timeout_ms`.
        :raises CommitFailedError: the consumer is no longer a member of the group's generation, or the group is
            rebalancing; `poll` joins again
        :raises KafkaTimeoutError: no coordinator responded in time; the offsets may or may not have been committed
        :raises IllegalStateError: the consumer has no group_id
        """
        group = self._group("commit")
        await group.offsets.begin(self._to_commit(group, offsets), timeout_ms)
        await self._drive(group.rebalance.completed_commits())

    def commit_async(
        self, offsets: GivenOffsets | None = None, callback: CommitCallback | None = None
    ) -> asyncio.Task[None]:
        """Starts to commit and returns at once, like `Consumer.commit_async`."""
        group = self._group("commit_async")
        return group.offsets.begin(self._to_commit(group, offsets), callback=group.commit_callback(callback))

    async def committed(
        self, partition: Partition, metadata: bool = False, timeout_ms: float | None = None
    ) -> int | OffsetAndMetadata | None:
        """Returns the offset that the group has committed, like `Consumer.committed`."""
        group = self._group("committed")
        committed = await group.committed(TopicPartition(*partition), timeout_ms)
        return committed if committed is None or metadata else committed.offset

    def unsubscribe(self) -> Awaitable[None]:
        """Stops reading all topics at once. The program can subscribe again right away.

        A member of a group leaves it in the background, after a commit if auto-commit is on. To wait for that, await
        the result.
        """
        self._subscription = Subscription()
        core = self._core
        if core is None or core.is_closing:
            return _OptionalWait(partial(asyncio.sleep, 0))
        core.callers.finish(self._caller(core))
        self._membership.leave_in_background(core.unsubscribe())
        return _OptionalWait(self._membership.wait_until_left)

    def seek_to_beginning(self, *partitions: Partition) -> Awaitable[None]:
        """Continues at the earliest offset of these partitions.

        Await the result to wait until the offsets have been looked up.

        :param partitions: the partitions to move. The default is all assigned ones.
        :raises IllegalStateError: a partition is not assigned, or the consumer has not got its partitions yet
        """
        return _OptionalWait(partial(self._of_core().wait_for_positions, self._seek_to(EARLIEST, partitions)))

    def seek_to_end(self, *partitions: Partition) -> Awaitable[None]:
        """Continues at the end of these partitions. Otherwise it works like `seek_to_beginning`.

        :param partitions: the partitions to move. The default is all assigned ones.
        :raises IllegalStateError: a partition is not assigned, or the consumer has not got its partitions yet
        """
        return _OptionalWait(partial(self._of_core().wait_for_positions, self._seek_to(LATEST, partitions)))

    async def seek_to_committed(self, *partitions: Partition) -> dict[TopicPartition, int | None]:
        """Continues at the committed offsets of these partitions.

        :param partitions: the partitions to move. The default is all assigned ones.
        :return: the committed offset of each partition. One that has None keeps its position.
        :raises IllegalStateError: the consumer has no group_id, or a partition is not assigned
        """
        # Partitions that the consumer gets later begin at their committed offsets anyway.
        chosen = self._chosen(partitions) if partitions else sorted(self.assignment())
        return await self._of_core().seek_to_committed(self._group("seek_to_committed"), chosen)

    async def position(self, partition: Partition, timeout_ms: float | None = None) -> int:
        """Returns the offset of the next record, like `Consumer.position`."""
        return await self._of_core().position(partition, timeout_ms)

    async def beginning_offsets(
        self, partitions: Collection[Partition], timeout_ms: float | None = None
    ) -> dict[TopicPartition, int]:
        """Returns the earliest offset of each partition, like `Consumer.beginning_offsets`."""
        wanted = {TopicPartition(*partition): EARLIEST for partition in partitions}
        return known(await self._offsets(wanted, timeout_ms))

    async def end_offsets(
        self,
        partitions: Collection[Partition],
        timeout_ms: float | None = None,
        *,
        isolation_level: IsolationLevel | None = None,
    ) -> dict[TopicPartition, int]:
        """Returns the offset after the last readable record of each partition, like `Consumer.end_offsets`."""
        wanted = {TopicPartition(*partition): LATEST for partition in partitions}
        return known(await self._of_core().offsets(wanted, timeout_ms, isolation_level))

    async def offsets_for_times(
        self, timestamps: Mapping[Partition, int], timeout_ms: float | None = None
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        """Returns the first record at or after each time, like `Consumer.offsets_for_times`."""
        return await self._offsets(checked_times(timestamps), timeout_ms)

    async def _offsets(
        self, timestamps: dict[TopicPartition, int], timeout_ms: float | None
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        return await self._of_core().offsets(timestamps, timeout_ms)

    def partitions_for_topic(self, topic: str) -> set[int] | None:
        """Returns the partitions of a topic that the consumer knows, or else None. `partitions_for` asks a broker.

        The consumer knows the topics that it reads. If it was started without any, or after `topics`, it also knows all
        that existed at that time.

        :param topic: the name of the topic
        """
        return self._of_core().known_partitions(topic)

    async def partitions_for(self, topic: str) -> set[int] | None:
        """Returns the partitions of a topic, like `Consumer.partitions_for_topic`."""
        return await self._of_core().partitions_for_topic(topic)

    async def topics(self) -> set[str]:
        """Returns the names of all topics, like `Consumer.topics`."""
        return await self._of_core().topics()

    async def close(self, autocommit: bool = True, timeout_ms: float | None = None) -> None:
        """Stops reading and leaves the group, like `Consumer.close`.

        Loops in other tasks end quietly, and the records they work on are not committed.

        :param autocommit: pass False to skip the last automatic commit
        :param timeout_ms: the time for committing and leaving, in milliseconds. By default, each has its own limit.
        :raises KafkaError: the finished records could not be committed, or a rebalance listener failed
        """
        await self._close(autocommit, timeout_ms, is_finished=sys.exception() is None)

    async def _close(self, autocommit: bool, timeout_ms: float | None, *, is_finished: bool) -> None:
        core = self._core
        if core is None or core.closed:
            return
        membership = self._membership
        self._forgotten.detach()
        if is_finished:
            core.callers.finish(self._caller(core))
        core.begin_to_close()
        has_left = True
        with outside_cancel_scopes():
            try:
                if core.group is not None:
                    steps = core.group.close_steps("the consumer closes", autocommit=autocommit, timeout_ms=timeout_ms)
                    await membership.run(steps)
            except asyncio.CancelledError:
                has_left = False
                raise
            finally:
                await membership.close(has_left=has_left)
        if is_finished and core.group is not None:
            core.group.rebalance.raise_unless_committed()

    stop = close

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self._close(autocommit=True, timeout_ms=None, is_finished=exc_type is None)


class _OptionalWait:
    """The result of a call that has already taken effect. Unlike a coroutine, it need not be awaited."""

    def __init__(self, wait: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._wait = wait

    def __await__(self) -> Generator[Any]:
        return self._wait().__await__()


async def _peek(core: ConsumerCore, caller: Caller, only: Only) -> ConsumerRecord | None:
    return core.fetched.peek(caller, only)
