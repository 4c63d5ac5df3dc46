"""Consumer, which reads records in a thread. `async_consumer.py` has one for an event loop. Both use the same core.

With a `group_id`, a consumer shares the partitions of its topics with the other members of the group, and commits
offsets. Without one, it reads all partitions of its topics, or those chosen with `assign`, and only keeps its positions
in memory.

    with Consumer("orders", group_id="billing", auto_offset_reset="earliest") as consumer:
        for record in consumer:
            print(record.partition, record.offset, record.value)
"""

from __future__ import annotations

import asyncio
import atexit
import logging
import math
import os
import time
import weakref
from collections.abc import Collection, Iterator, Mapping
from concurrent.futures import CancelledError, Future, wait
from types import TracebackType
from typing import Any, Final, Generic, Self, Unpack

from ..proto.errors import KafkaError
from ..proto.identifiers import TopicPartition
from ..transport.shielding import shielded
from .arguments import ConsumerArguments
from .consume.batch_readers import RecordIterator
from .consume.config import consumer_config
from .consume.consumer_base import ConsumerBase, checked_times, hold, known, make_core
from .consume.consumer_core import ConsumerCore, Polled, Taken
from .consume.group.consumer_group import ConsumerGroup
from .consume.group.offsets import CommitCallback
from .consume.group.rebalance import OnLoop, Steps
from .consumer_record import K, V
from .network.cluster_client import NEVER_CONNECTED
from .network.loop_thread import loop_thread
from .network.waiter import Waiter
from .serialization.conversion import refuse_async
from .structs import EARLIEST, LATEST, ConsumerRecord, GivenOffsets, OffsetAndMetadata, OffsetAndTimestamp, Partition

logger = logging.getLogger(__name__)

_AT_EXIT_TIMEOUT_MS: Final = 2000
"""How long a consumer that was never closed may take to leave its group at exit. The cluster may already be gone."""


class Consumer(ConsumerBase, Generic[V, K]):
    """Reads records. Only one thread may use it at a time. The arguments are kafka-python's; `ConsumerArguments`
    has their defaults.

    `Consumer("topic")` reads all partitions of the topic. Iteration never ends unless `consumer_timeout_ms` is set.

    Example:

        from klamm.client import Consumer

        with Consumer(
            "orders",
            bootstrap_servers="localhost:9192",
            group_id="shipping",
            auto_offset_reset="earliest",
            consumer_timeout_ms=5000,
        ) as consumer:
            for record in consumer:
                print(record.key, record.value)
    """

    def __init__(self, *topics: str, **arguments: Unpack[ConsumerArguments[V, K]]) -> None:
        """:raises KafkaConfigurationError: names the argument that is not valid"""
        self._config = consumer_config(arguments)
        refuse_async(self._config.deserializer, "Consumer")
        self._waiter = Waiter()
        self._thread = loop_thread()
        self._iterator: RecordIterator | None = None
        self._runs: Iterator[Iterator[ConsumerRecord]] | None = None
        self._core: ConsumerCore = self._thread.run(make_core(self._config, self._waiter.wake))
        _open_consumers.add(self)
        # The event loop keeps a reference to the core. Without this finalizer, a forgotten consumer would keep its
        # partitions.
        self._forgotten = weakref.finalize(self, _begin_to_leave, self._core, self._thread.loop)
        self._forgotten.atexit = False  # `_close_at_exit` does it
        if topics:
            try:
                self._thread.run(self._core.begin(topics))
            except NEVER_CONNECTED:
                self.close(autocommit=False, timeout_ms=0)
                raise

    def poll(self, timeout_ms: float = 0, max_records: int | None = None) -> Polled[V, K]:
        """Returns records by partition, in order. If none have been fetched yet, it waits for up to `timeout_ms`.

        :raises OffsetOutOfRangeError: the position is not in the log, and `auto_offset_reset` is "none"
        :raises CorruptRecordError: a batch is damaged; the message gives partition and offset
        """
        return self._take(timeout_ms, max_records, {})

    def _take(self, timeout_ms: float, max_records: int | None, taken: Taken) -> Polled:
        core = self._of_core()
        self._check_assigned(core)
        records_max = self._records_max(max_records)
        group = core.group
        self._poll_begins()
        try:
            if group is None:
                polled = self._poll(core, None, timeout_ms, records_max, taken)
            else:
                group.poll_begins()
                try:
                    polled = self._poll(core, group, timeout_ms, records_max, taken)
                finally:
                    group.poll_ends()
            self._poll_ends(polled)
            return polled
        except BaseException:
            core.take_back(taken)
            self._poll_ends({})
            raise

    def _poll(
        self, core: ConsumerCore, group: ConsumerGroup | None, timeout_ms: float, records_max: int, taken: Taken
    ) -> Polled:
        deadline = time.monotonic() + timeout_ms / 1000 if timeout_ms > 0 else 0.0
        while True:
            self._check_wakeup(core)
            if group is not None:
                if group.has_work:
                    self._drive(group.poll_steps())
                if offsets := group.due_auto_commit():
                    self._thread.loop.call_soon_threadsafe(group.offsets.auto_commit, offsets)
            polled = core.take(records_max, taken)
            if polled or not deadline or (remaining := deadline - time.monotonic()) <= 0:
                return polled
            self._thread.check()
            self._wait(core, group, remaining)

    def _wait(self, core: ConsumerCore, group: ConsumerGroup | None, seconds: float) -> None:
        due = None if group is None else group.auto_commit_due_in_s()
        deadline = time.monotonic() + (seconds if due is None else min(seconds, due))
        while not core.has_data and (group is None or not group.has_work):
            if not self._waiter.wait(deadline - time.monotonic()):
                return

    def _on_wakeup(self) -> None:
        self._waiter.wake()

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
                    if asyncio.iscoroutine(response):
                        response.close()
                        raise KafkaError(
                            f"{step.function!r} is a coroutine function; use an AsyncConsumer, or a plain function"
                        )
            except Exception as failure:  # noqa: BLE001  # whose step it is decides, and raises what it does not expect
                error = failure

    def commit(self, offsets: GivenOffsets | None = None, timeout_ms: float | None = None) -> None:
        """Commits these offsets, or the positions after all records that were returned. Waits until it is done.

            consumer.commit({TopicPartition("orders", 0): OffsetAndMetadata(record.offset + 1, "", None)})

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
        """Starts to commit and returns at once.

        A later call of `poll`, `commit` or `close` calls `callback(offsets, error)` in its thread. `error` is None
        after success. Commits are carried out in the order of the calls.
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
        """Returns the offset that the group has committed, or None. With `metadata=True`, an OffsetAndMetadata."""
        group = self._group("committed")
        found = self._thread.run(group.committed(TopicPartition(*partition), timeout_ms))
        return found if found is None or metadata else found.offset

    def unsubscribe(self) -> None:
        """Stops reading all topics. A member of a group leaves it, after a commit if auto-commit is on."""
        core = self._of_core()
        try:
            if core.group is not None:
                self._drive(core.group.close_steps("the consumer has unsubscribed", autocommit=True))
        finally:
            core.unsubscribe()

    def __iter__(self) -> Iterator[ConsumerRecord[V, K]]:
        if self._iterator is None:
            self._iterator = RecordIterator(self._next_run)
        return self._iterator

    def __next__(self) -> ConsumerRecord[V, K]:
        for record in self._iterator or self:  # not next(): see RecordIterator
            return record
        raise StopIteration

    def _next_run(self) -> Iterator[ConsumerRecord] | None:
        """Returns the next records of one partition, or None if the iteration ends. It can be continued after that."""
        runs, self._runs = self._runs, None
        if runs is not None and self._core.ended:  # the consumer was closed inside a loop over it
            return None
        runs = runs or self._poll_runs()
        if (run := next(runs, None)) is not None:
            self._runs = runs
        return run

    def _poll_runs(self) -> Iterator[Iterator[ConsumerRecord]]:
        core = self._of_core()
        timeout_ms = self._config.consumer_timeout_ms
        while True:
            taken: Taken = {}
            polled = self._take(3_600_000 if math.isinf(timeout_ms) else timeout_ms, None, taken)
            if not polled:
                if math.isinf(timeout_ms):
                    continue
                return
            try:
                held = hold(core, polled)
            except BaseException:
                core.take_back(taken)
                raise
            yield from held
            del polled, held  # so that `ConsumerCore._take` has the last reference

    def position(self, partition: Partition, timeout_ms: float | None = None) -> int:
        """Returns the offset of the next record. :raises KafkaTimeoutError: it could not be determined in time"""
        return self._thread.run(self._of_core().position(partition, timeout_ms))

    def beginning_offsets(
        self, partitions: Collection[Partition], timeout_ms: float | None = None
    ) -> dict[TopicPartition, int]:
        """Returns the earliest offset of each partition. :raises KafkaTimeoutError: a leader could not be reached"""
        return known(self._offsets({TopicPartition(*partition): EARLIEST for partition in partitions}, timeout_ms))

    def end_offsets(
        self, partitions: Collection[Partition], timeout_ms: float | None = None
    ) -> dict[TopicPartition, int]:
        """Returns, for each partition, the offset after the last record that can be read."""
        return known(self._offsets({TopicPartition(*partition): LATEST for partition in partitions}, timeout_ms))

    def offsets_for_times(
        self, timestamps: Mapping[Partition, int], timeout_ms: float | None = None
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        """Returns the first record at or after each time, which is in ms since 1970, or None if there is none."""
        return self._offsets(checked_times(timestamps), timeout_ms)

    def _offsets(
        self, timestamps: dict[TopicPartition, int], timeout_ms: float | None
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        return self._thread.run(self._of_core().offsets(timestamps, timeout_ms))

    def partitions_for_topic(self, topic: str) -> set[int] | None:
        """Returns the partitions of a topic, or None if it does not exist.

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

        There is no commit if a `with` block ends with an exception, at the end of the program, or if the garbage
        collector closes a forgotten consumer.

        A static member (with `group_instance_id`) does not leave its group. If it returns within `session_timeout_ms`,
        it gets the same partitions. `timeout_ms` limits the time for committing and leaving.

        :raises KafkaError: a rebalance listener failed
        """
        core = self._core
        if core.closed:
            return
        self._thread.check()
        _open_consumers.discard(self)
        try:
            if core.group is not None:
                steps = core.group.close_steps("the consumer closes", autocommit=autocommit, timeout_ms=timeout_ms)
                self._drive(steps)
        finally:
            self._thread.run(core.close())
            self._forgotten.detach()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        # Records that the program failed on must be read again. A program that asked for more was done with the
        # previous ones.
        self.close(autocommit=exc_type is None or not self._in_hands)


_open_consumers: weakref.WeakSet[Consumer] = weakref.WeakSet()
_leaving: Final[set[Future[None]]] = set()  # one for each forgotten consumer that is not closed yet


def _begin_to_leave(core: ConsumerCore, loop: asyncio.AbstractEventLoop) -> None:
    """Starts to close a consumer that the garbage collector has found. It can run in any thread, so it must
    not wait.
    """
    if not core.closed:
        future = asyncio.run_coroutine_threadsafe(_leave(core), loop)
        _leaving.add(future)
        future.add_done_callback(_leaving.discard)


async def _leave(core: ConsumerCore) -> None:
    """Like `Consumer.close(autocommit=False)`, but without calling the user's functions, whose thread has moved on."""
    try:
        if core.group is not None:
            reason = "the consumer was forgotten"
            for step in core.group.close_steps(reason, autocommit=False, timeout_ms=_AT_EXIT_TIMEOUT_MS):
                if isinstance(step, OnLoop):
                    await step.call()
    except Exception:
        logger.exception("consumer_close_failed")
    finally:
        await core.close()


def _close_at_exit() -> None:
    for consumer in list(_open_consumers):
        consumer._thread.ends()
        try:
            # It is unknown whether the program has finished with its last records, so they are not committed.
            consumer.close(autocommit=False, timeout_ms=_AT_EXIT_TIMEOUT_MS)
        except KafkaError as error:
            logger.warning("consumer_close_failed error=%s", error)
    wait(tuple(_leaving), timeout=_AT_EXIT_TIMEOUT_MS / 1000)


def _forget_after_fork() -> None:
    for consumer in list(_open_consumers):
        consumer._core.forget_after_fork()
    _open_consumers.clear()
    _leaving.clear()


atexit.register(_close_at_exit)
if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(after_in_child=_forget_after_fork)
