"""Consumer, which reads records in a thread. `async_consumer.py` has one for an event loop. Both use the same core.

With a `group_id`, a consumer shares the partitions of its topics with the other members of the group, and commits
offsets. Without one, it reads all partitions of its topics, or those chosen with `assign`, and only keeps its positions
in memory.

    with Consumer("orders", group_id="billing") as consumer:
        for record in consumer:
            print(record.partition, record.offset, record.value)
"""

import asyncio
import logging
import sys
import threading
import weakref
from collections.abc import Callable, Collection, Iterator, Mapping
from concurrent.futures import CancelledError, Future, wait
from functools import partial
from types import TracebackType
from typing import Any, Self, Unpack, override

from ..base.real_time import monotonic_s
from ..base.shielding import shielded
from ..proto.errors import ConsumerStoppedError, KafkaConfigurationError, KafkaError
from ..proto.identifiers import TopicPartition
from .arguments import ConsumerArguments, IsolationLevel
from .consume.config import consumer_config
from .consume.consumer_base import JOIN_WAIT_MS, ConsumerBase, abandon, abandoned, checked_times, known, make_core
from .consume.consumer_core import ABANDON_TIMEOUT_MS, ConsumerCore
from .consume.fetched_records import Polled
from .consume.group.consumer_group import ConsumerGroup
from .consume.group.offsets import CommitCallback
from .consume.group.rebalance import OnLoop, Steps
from .consume.loop_timeout import LoopTimeout
from .consume.record_loop import RecordIterator
from .consume.subscription import Subscription
from .network.locks import interrupt_safe
from .network.loop_thread import loop_thread
from .network.waiter import Waiter
from .process import Hooks, Part, register
from .producer import Producer
from .results.owners import current_owner
from .serialization.conversion import refuse_async
from .service.options import RunOptions
from .service.serial_loop import SerialLoop
from .service.signals import stopped_by_signals
from .structs import EARLIEST, LATEST, ConsumerRecord, GivenOffsets, OffsetAndMetadata, OffsetAndTimestamp, Partition

logger = logging.getLogger(__name__)


class Consumer[V = Any, K = Any](ConsumerBase):
    """Reads records. Only one thread may use it at a time. The arguments are kafka-python's; `ConsumerArguments`
    has their defaults.

    With a `group_id`, it begins at the group's committed offsets, or else at the oldest record. Without one, it follows
    the end of all partitions. Iteration never ends unless `until_end` or `consumer_timeout_ms` is set.

    Example:

        from klamm.client import Consumer

        with Consumer("orders", group_id="shipping", consumer_timeout_ms=5000) as consumer:
            for record in consumer:
                print(record.key, record.value)
    """

    def __init__(self, *topics: str, **arguments: Unpack[ConsumerArguments[V, K]]) -> None:
        """Creates a consumer, and subscribes to `topics` if there are any.

        :param topics: the names of the topics to read. Without any, call `subscribe` or `assign` later.
        :param arguments: keyword arguments, such as `bootstrap_servers` and `group_id`. `ConsumerArguments` describes
            each one, with its unit and default.
        :raises KafkaConfigurationError: names the argument that is not valid
        :raises KafkaError: `subscribe` has failed, for example because the brokers refuse the login
        """
        self._config = consumer_config(arguments)
        refuse_async(self._config.deserializer, "Consumer")
        self._waiter = Waiter()
        self._thread = loop_thread()
        self._core: ConsumerCore = self._thread.run(make_core(self._config, self._waiter.wake))
        self._caller = self._core.callers.of(None)
        self._reading_thread: threading.Thread | None = None
        self._steps_lock = interrupt_safe(threading.RLock())  # another thread may close the consumer
        creator = current_owner()  # so a thread that creates it never reads for the task that has started that thread
        if self._core.group is not None and creator.task is not None:
            creator.adopt(self._core.group.offsets.results)  # it can only read through a thread, but may send results
        _open_consumers.add(self)
        self._forgotten = weakref.finalize(self, abandon, self._core)
        self._forgotten.atexit = False  # `_close_at_exit` does it
        if topics:
            try:
                self.subscribe(topics)
            except BaseException:
                self.close(autocommit=False, timeout_ms=0)
                raise

    @override
    def _change(self, subscription: Subscription) -> None:
        core = self._of_core()
        if not subscription.is_automatic:
            self._caller.finish()
        core.change(subscription)
        self._subscription = subscription
        if subscription.is_automatic:
            self._thread.run(core.connect())

    def poll(self, timeout_ms: float = 0, max_records: int | None = None) -> Polled[V, K]:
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
        return self._take(timeout_ms, max_records)

    def run(
        self,
        handler: Callable[[ConsumerRecord[V, K]], object],
        producer: Producer | None = None,
        *,
        dead_letter_topic: str | None = None,
        attempts: int = 9,
        retry_backoff_ms: int = 100,
        max_consecutive_failures: int = 10,
    ) -> None:
        """Calls `handler` for each record and commits it, until SIGTERM, Ctrl-C or `wakeup` stops the service.

        A record is committed when everything that the handler has sent is stored. An outage of the cluster or of the
        schema registry only delays the work. The handler can be called more than once for a record.

        There is a commit after each poll, and after every 100 ms of work. A `commit()` without offsets has no effect.

        Example:

            from klamm.client import Consumer, Producer

            orders = Consumer("orders", group_id="invoicing")
            invoices = Producer(transactional_id="invoicing-1")

            def bill(record):
                invoices.send("invoices", b"invoice for " + record.value)
                orders.wakeup()  # a real service goes on until it gets a signal

            with orders, invoices:
                orders.run(bill, invoices, dead_letter_topic="orders.dead")

        :param handler: does the work for one record, and raises an exception if that fails. After a `BadRecordError`,
            the record gets no further attempt. A `RetriableError` uses up none.
        :param producer: sends the handler's results and the dead letters; with a `transactional_id`, exactly once
        :param dead_letter_topic: gets the records that cannot be read or handled; without it, their error is raised
        :param attempts: how often the handler may fail for one record. The default lasts for about 25 seconds.
        :param retry_backoff_ms: the first pause between attempts, in milliseconds. It doubles up to 30 seconds.
        :param max_consecutive_failures: if this many records in a row use up their attempts, the last error is raised
        :raises ProducerFencedError: another producer has taken over the `transactional_id`
        :raises KafkaConfigurationError: names the argument that is not valid
        :raises IllegalStateError: the consumer has no group_id, or another `run` is using it or the producer
        """
        options = RunOptions(
            handler, producer, dead_letter_topic, attempts, retry_backoff_ms, max_consecutive_failures, is_async=False
        )
        self._run_service(options)

    def run_batches(
        self,
        handler: Callable[[list[ConsumerRecord[V, K]]], object],
        producer: Producer | None = None,
        *,
        max_records: int = 500,
        dead_letter_topic: str | None = None,
        attempts: int = 9,
        retry_backoff_ms: int = 100,
        max_consecutive_failures: int = 10,
    ) -> None:
        """Runs a service as `run` does, but calls `handler` with lists of records.

        It raises the same errors. A list has the records that have arrived, in the order of each partition, and is
        never empty. A record that cannot be deserialized is left out, and becomes a dead letter.

        Example:

            from klamm.client import Consumer

            def store(records):
                print("storing", len(records), "orders")
                orders.wakeup()  # a real service goes on until it gets a signal

            with Consumer("orders", group_id="archive") as orders:
                orders.run_batches(store, max_records=1000)

        :param handler: does the work for a list. After a `RetriableError`, it is called with these records again. After
            another error, it is called with smaller lists, until the record at fault is alone and uses up its attempts.
        :param producer: sends the handler's results and the dead letters; with a `transactional_id`, exactly once
        :param max_records: the most records in one list. The service does not wait for a list to fill.
        :param dead_letter_topic: gets the records that cannot be read or handled; without it, their error is raised
        :param attempts: how often the handler may fail for a list that has only the record at fault
        :param retry_backoff_ms: the first pause between attempts, in milliseconds. It doubles up to 30 seconds.
        :param max_consecutive_failures: if this many records in a row use up their attempts, the last error is raised
        """
        options = RunOptions(
            handler,
            producer,
            dead_letter_topic,
            attempts,
            retry_backoff_ms,
            max_consecutive_failures,
            is_async=False,
            takes_lists=True,
            max_records=max_records,
        )
        self._run_service(options)

    def _run_service(self, options: RunOptions) -> None:
        service = SerialLoop(self._readable_core(), self._group("run"), self._take, options)
        try:
            with stopped_by_signals(service.stop):
                self._drive(service.steps())
        finally:
            self._thread.run(service.finish())

    def _take(self, timeout_ms: float, max_records: int | None, *, raw: bool = False) -> Polled:
        core = self._readable_core()
        records_max = self._records_max(max_records)
        if raw or core.deserializer is None:
            take = partial(core.fetched.take, self._caller, records_max)
        else:
            take = partial(core.fetched.take_deserialized, core.deserializer, self._caller, records_max)
        return self._read(core, take, timeout_ms) or {}

    def _read[Result](self, core: ConsumerCore, attempt: Callable[[], Result], timeout_ms: float) -> Result | None:
        """Serves the group and repeats `attempt` until that has a result. Returns None after a timeout or a close."""
        self._reading_thread = threading.current_thread()
        core.note_reader()
        self._caller.finish()  # outside of the block, so that an interrupt does not take finished records back
        try:
            core.poll_begins(self._caller)
            result = self._repeat(core, attempt, timeout_ms)
            core.poll_ends(self._caller)
            return result
        except BaseException as error:
            core.fetched.take_back(self._caller)
            core.poll_ends(self._caller)
            if core.group is not None and isinstance(error, KeyboardInterrupt):
                core.group.poll_interrupted()
            raise

    def _repeat[Result](self, core: ConsumerCore, attempt: Callable[[], Result], timeout_ms: float) -> Result | None:
        deadline_s = monotonic_s() + timeout_ms / 1000
        while not core.is_closing:
            core.raise_pending()
            if core.group is not None:
                self._serve(core.group)
            core.allow_loops()
            if result := attempt():
                return result
            remaining_s = deadline_s - monotonic_s()
            if remaining_s <= 0:
                break
            self._thread.check()
            self._waiter.wait(core.wait_s(remaining_s, ()))
        return None

    def _serve(self, group: ConsumerGroup) -> None:
        if group.has_work:
            with self._steps_lock:
                self._drive(group.poll_steps())
        if offsets := group.due_auto_commit():
            self._thread.loop.call_soon_threadsafe(group.offsets.auto_commit, offsets)

    def _drive(self, steps: Steps) -> None:
        """Runs steps, either on the event loop while this thread waits, or in this thread."""
        response: Any = None
        error: Exception | None = None
        while True:
            try:
                step = steps.send(response) if error is None else steps.throw(error)
            except StopIteration:
                return
            response = error = None
            try:
                if isinstance(step, OnLoop):
                    response = self._thread.run(step.call())
                else:
                    response = step.function(*step.arguments)
                    if response is not None and asyncio.iscoroutine(response):
                        response.close()
                        raise KafkaConfigurationError(
                            f"{step.function!r} is a coroutine function; use an AsyncConsumer, or a plain function"
                        )
            except Exception as failure:  # noqa: BLE001  # whose step it is decides, and raises what it does not expect
                error = failure

    def commit(self, offsets: GivenOffsets | None = None, timeout_ms: float | None = None) -> None:
        """Stores how far the group has read, and waits until that is done.

        To commit one record, pass `{TopicPartition(record.topic, record.partition): record.offset + 1}`. It does not
        wait for records that you have sent, so flush their producer first.

        :param offsets: for each partition, the offset of the next record to read, as a number or an
            `OffsetAndMetadata`. The default is the positions after all records that were returned.
        :param timeout_ms: the longest time to wait, in milliseconds. The default is `default_api_timeout_ms`.
        :raises CommitFailedError: the consumer is no longer a member of the group's generation, or the group is
            rebalancing; `poll` joins again
        :raises KafkaTimeoutError: no coordinator responded in time; the offsets may or may not have been committed
        :raises IllegalStateError: the consumer has no group_id
        """
        group = self._group("commit")
        given = self._to_commit(group, offsets)

        async def commit() -> None:
            await shielded(group.offsets.begin(given, timeout_ms))  # continues if the wait is cancelled

        self._thread.run(commit())
        self._drive(group.rebalance.completed_commits())

    def commit_async(self, offsets: GivenOffsets | None = None, callback: CommitCallback | None = None) -> Future[None]:
        """Starts to commit and returns at once. Commits are carried out in the order of the calls.

        :param offsets: the offsets to commit, as for `commit`
        :param callback: a later `poll`, `commit` or `close` calls `callback(offsets, error)` in its thread. `error` is
            None after success.
        :return: a future that ends with the commit, and has its error if it fails
        :raises IllegalStateError: the consumer has no group_id
        """
        group = self._group("commit_async")
        given = self._to_commit(group, offsets)
        self._thread.check()
        future: Future[None] = Future()
        future.set_running_or_notify_cancel()

        def done(task: asyncio.Task[None]) -> None:
            error = CancelledError() if task.cancelled() else task.exception()
            if error is None:
                future.set_result(None)
            else:
                future.set_exception(error)

        # Called directly on the loop and not through a coroutine, so that commits keep the order of the calls.
        self._thread.loop.call_soon_threadsafe(
            lambda: group.offsets.begin(given, callback=group.commit_callback(callback)).add_done_callback(done)
        )
        return future

    def committed(
        self, partition: Partition, metadata: bool = False, timeout_ms: float | None = None
    ) -> int | OffsetAndMetadata | None:
        """Returns the offset that the group has committed for a partition, or None if there is none.

        :param partition: a `TopicPartition`, or a (topic, number) tuple
        :param metadata: pass True to get an `OffsetAndMetadata` instead of a number
        :param timeout_ms: the longest time to wait, in milliseconds. The default is `default_api_timeout_ms`.
        :raises KafkaTimeoutError: no coordinator responded in time
        :raises IllegalStateError: the consumer has no group_id
        """
        group = self._group("committed")
        committed = self._thread.run(group.committed(TopicPartition(*partition), timeout_ms))
        return committed if committed is None or metadata else committed.offset

    def unsubscribe(self) -> None:
        """Stops reading all topics. A member of a group leaves it, after a commit if auto-commit is on."""
        core = self._of_core()
        self._caller.finish()
        self._subscription = Subscription()
        self._drive(core.unsubscribe())

    def __iter__(self) -> Iterator[ConsumerRecord[V, K]]:
        deserializer = self._of_core().deserializer
        return RecordIterator(self._caller.loop, self._peek, None if deserializer is None else deserializer.deserialize)

    def __next__(self) -> ConsumerRecord[V, K]:
        # next() would not be safe: Ctrl-C could strike after the call, when the position has moved.
        for record in self:
            return record
        raise StopIteration

    def _peek(self) -> ConsumerRecord | None:
        """Waits for the next record of a loop. Returns None if the loop ends."""
        try:
            core = self._readable_core()
        except ConsumerStoppedError:
            if self._core.is_closing:
                return None
            raise  # the process was forked
        peek = partial(core.fetched.peek, self._caller)
        timeout = LoopTimeout(core)
        while True:
            record = self._read(core, peek, timeout.wait_ms)
            if record is not None or core.is_closing or timeout.has_expired():
                return record

    def seek_to_beginning(self, *partitions: Partition) -> None:
        """Continues at the earliest offset of these partitions.

        A consumer that has no partitions yet joins its group first.

        :param partitions: the partitions to move. The default is all assigned ones.
        :raises IllegalStateError: a partition is not assigned, or the consumer could not join within 10 seconds
        """
        self._join()
        self._seek_to(EARLIEST, partitions)

    def seek_to_end(self, *partitions: Partition) -> None:
        """Continues at the end of these partitions. Otherwise it works like `seek_to_beginning`.

        :param partitions: the partitions to move. The default is all assigned ones.
        :raises IllegalStateError: a partition is not assigned, or the consumer could not join within 10 seconds
        """
        self._join()
        self._seek_to(LATEST, partitions)

    def seek_to_committed(self, *partitions: Partition) -> dict[TopicPartition, int | None]:
        """Continues at the committed offsets of these partitions.

        :param partitions: the partitions to move. The default is all assigned ones.
        :return: the committed offset of each partition. One that has None keeps its position.
        :raises IllegalStateError: the consumer has no group_id, or a partition is not assigned
        """
        group = self._group("seek_to_committed")
        self._join()
        return self._thread.run(self._core.seek_to_committed(group, self._chosen(partitions)))

    def _join(self) -> None:
        core = self._of_core()
        is_in_listener = self._caller.is_polling or core.is_leaving
        if not core.has_assignment and not is_in_listener:
            self._read(core, lambda: core.has_assignment, JOIN_WAIT_MS)

    def position(self, partition: Partition, timeout_ms: float | None = None) -> int:
        """Returns the offset of the next record that the consumer will read from a partition.

        :param partition: a `TopicPartition`, or a (topic, number) tuple
        :param timeout_ms: the longest time to wait, in milliseconds. The default is `default_api_timeout_ms`.
        :raises KafkaTimeoutError: it could not be determined in time
        :raises NoOffsetForPartitionError: the partition has no committed offset, and `auto_offset_reset` is "none"
        :raises IllegalStateError: the partition is not assigned to this consumer
        """
        return self._thread.run(self._of_core().position(partition, timeout_ms))

    def beginning_offsets(
        self, partitions: Collection[Partition], timeout_ms: float | None = None
    ) -> dict[TopicPartition, int]:
        """Returns the earliest offset of each partition.

        :param partitions: the partitions to look up, which need not be assigned
        :param timeout_ms: the longest time to wait, in milliseconds. The default is `default_api_timeout_ms`.
        :raises KafkaTimeoutError: a leader could not be reached
        """
        return known(self._offsets({TopicPartition(*partition): EARLIEST for partition in partitions}, timeout_ms))

    def end_offsets(
        self,
        partitions: Collection[Partition],
        timeout_ms: float | None = None,
        *,
        isolation_level: IsolationLevel | None = None,
    ) -> dict[TopicPartition, int]:
        """Returns, for each partition, the offset after the last record that can be read.

        :param partitions: the partitions to look up, which need not be assigned
        :param timeout_ms: the longest time to wait, in milliseconds. The default is `default_api_timeout_ms`.
        :param isolation_level: with "read_committed", a partition ends where its first open transaction begins. The
            default is the consumer's level.
        :raises KafkaTimeoutError: a leader could not be reached
        """
        wanted = {TopicPartition(*partition): LATEST for partition in partitions}
        return known(self._thread.run(self._of_core().offsets(wanted, timeout_ms, isolation_level)))

    def offsets_for_times(
        self, timestamps: Mapping[Partition, int], timeout_ms: float | None = None
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        """Finds the first record at or after a time. The consumer's positions do not change.

        :param timestamps: a time for each partition, in milliseconds since 1970
        :param timeout_ms: the longest time to wait, in milliseconds. The default is `default_api_timeout_ms`.
        :return: the offset and timestamp of that record for each partition, or None if there is no such record
        :raises KafkaTimeoutError: a leader could not be reached
        :raises IllegalArgumentError: a timestamp is negative, or is not a whole number
        """
        return self._offsets(checked_times(timestamps), timeout_ms)

    def _offsets(
        self, timestamps: dict[TopicPartition, int], timeout_ms: float | None
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        return self._thread.run(self._of_core().offsets(timestamps, timeout_ms))

    def partitions_for_topic(self, topic: str) -> set[int] | None:
        """Returns the numbers of a topic's partitions, or None if it does not exist.

        :param topic: the name of the topic
        :raises KafkaError: this client may not know of the topic
        """
        return self._thread.run(self._of_core().partitions_for_topic(topic))

    def topics(self) -> set[str]:
        """Returns the names of all topics."""
        return self._thread.run(self._of_core().topics())

    def bootstrap_connected(self) -> bool:
        """Returns True if a broker responds."""
        try:
            self._thread.run(self._of_core().cluster.refresh())
        except KafkaError:
            return False
        return True

    def close(self, autocommit: bool = True, timeout_ms: float | None = None) -> None:
        """Stops reading. A member of a group leaves it, after a commit if auto-commit is on. A second call does
        nothing.

        A poll or a loop that waits in another thread ends quietly.

        The commit leaves out the records of the last read if another thread has read them, or if an exception is on its
        way through `finally` or `with`. After an `except` that has swallowed it, they count as finished. So catch
        KeyboardInterrupt outside of the block that closes the consumer.

        A static member (with `group_instance_id`) does not leave its group. If it returns within `session_timeout_ms`,
        it gets the same partitions.

        :param autocommit: pass False to skip the last automatic commit
        :param timeout_ms: the time for committing and leaving, in milliseconds. By default, each has its own limit.
        :raises KafkaError: the finished records could not be committed, or a rebalance listener failed. The consumer is
            closed. There is no error for the commit if an exception is on its way, or if the group has rebalanced.
        """
        self._close(autocommit, timeout_ms, is_finished=sys.exception() is None)

    def _close(self, autocommit: bool, timeout_ms: float | None, *, is_finished: bool) -> None:
        core = self._core
        if core.closed:
            return
        self._thread.check()
        reader = self._reading_thread
        if is_finished and (reader is None or reader is threading.current_thread() or not reader.is_alive()):
            self._caller.finish()
        core.begin_to_close()
        with self._steps_lock:
            if core.closed:
                return
            _open_consumers.discard(self)
            try:
                if core.group is not None:
                    steps = core.group.close_steps("the consumer closes", autocommit=autocommit, timeout_ms=timeout_ms)
                    self._drive(steps)
            finally:
                self._thread.run(core.close())
                self._forgotten.detach()
        if is_finished and core.group is not None:
            core.group.rebalance.raise_unless_committed()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._close(autocommit=True, timeout_ms=None, is_finished=exc_type is None)


_open_consumers: weakref.WeakSet[Consumer] = weakref.WeakSet()


def _close_at_exit() -> None:
    for consumer in list(_open_consumers):
        try:
            # It is unknown whether the program has finished with its last records, so they are not committed.
            consumer._close(autocommit=True, timeout_ms=ABANDON_TIMEOUT_MS, is_finished=False)
        except KafkaError as error:
            logger.warning("consumer_close_failed error=%s", error)
    wait(tuple(abandoned), timeout=ABANDON_TIMEOUT_MS / 1000)


def _forget_after_fork() -> None:
    for consumer in list(_open_consumers):
        consumer._core.forget_after_fork()
    _open_consumers.clear()
    abandoned.clear()


register(Part.CONSUMERS, Hooks(in_child=_forget_after_fork, at_exit=_close_at_exit))
