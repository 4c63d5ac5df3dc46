"""ShareConsumer and AsyncShareConsumer, which use topics as job queues (KIP-932).

Each record goes to one member of the share group, however few partitions there are. A job that is not accepted is
delivered again, so every job is done at least once, in no particular order.

    with ShareConsumer("thumbnails", group_id="workers") as queue:
        for job in queue:
            with job:
                make_thumbnail(job.value)
"""

import asyncio
import math
import threading
import time
import weakref
from collections.abc import Coroutine, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import AbstractContextManager, contextmanager, suppress
from types import TracebackType
from typing import Any, Self, Unpack

from ..base.shielding import shielded
from ..proto.errors import BadRecordError, IllegalArgumentError, IllegalStateError, KafkaError
from .arguments import ShareConsumerArguments
from .consume.subscription import topic_names
from .network.closing import outside_cancel_scopes
from .network.cluster_client import ClusterClient
from .network.waiter import Waiter
from .serialization.conversion import refuse_async
from .share.config import ShareConsumerConfig, share_consumer_config
from .share.idle import CHECK_INTERVAL_MS
from .share.job import Job, Receipt, setter_of
from .share.runtime import ShareRuntime
from .share.share_core import UNCLAIMED_MS, Taker
from .structs import ConsumerRecord


class _ShareConsumerBase:
    """The methods that do not wait, and are the same for both consumers."""

    def __init__(self, arguments: Mapping[str, Any]) -> None:
        config = self._config = share_consumer_config(arguments)
        self._deserializer = config.deserializer
        # A loop checks its brokers only after this wait, so one that has jobs sends no further requests.
        timeout_ms = config.consumer_timeout_ms
        self._first_wait_ms = timeout_ms if math.isinf(timeout_ms) else min(timeout_ms, CHECK_INTERVAL_MS)
        self._open()

    def _open(self) -> None:
        self._runtime = ShareRuntime(self._config, _set_up_queue)
        self._topics: list[str] = []
        self._is_closed = False
        # The background loop keeps the runtime alive, so a forgotten consumer would otherwise stay in its group.
        self._finalizer = weakref.finalize(self, self._runtime.close_soon)
        self._finalizer.atexit = False

    def subscription(self) -> set[str]:
        """Returns the subscribed topics."""
        return set(self._topics)

    def stop_taking(self) -> None:
        """Ends all loops over the consumer after their current jobs, and makes `poll` return None. Jobs in progress can
        still be finished. It can be called from any thread, and from a signal handler.
        """
        self._runtime.stop()

    def _around_work(self, record: ConsumerRecord) -> AbstractContextManager[object] | None:
        """Returns a further context manager for `with job:` to enter. `tracing.py` overrides it to add a span."""
        return None

    def _check_open(self) -> None:
        if self._is_closed:
            raise IllegalStateError("the consumer is closed; create a new one")

    def _deadline(self, timeout_ms: float) -> float:
        if not self._topics:
            raise IllegalStateError(
                "the consumer has nothing to read; pass topics to the constructor or call subscribe(). An "
                "AsyncShareConsumer also needs `await consumer.start()`, or `async with`"
            )
        return time.monotonic() + timeout_ms / 1000

    @contextmanager
    def _watching_idle(self) -> Iterator[Future[None]]:
        idle = self._runtime.watch_idle(self._first_wait_ms)
        try:
            yield idle
        finally:
            idle.cancel()

    def _close_timeout_ms(self, timeout_ms: float | None) -> float:
        self._is_closed = True
        return self._config.request_timeout_ms if timeout_ms is None else timeout_ms


class ShareConsumer[V = Any, K = Any](_ShareConsumerBase):
    """Takes jobs from topics as a member of a share group. `ShareConsumerArguments` has the arguments.

    `for job in consumer` waits for jobs until `stop_taking`, `close` or `consumer_timeout_ms` ends it. Several threads
    may do so at once. That timeout counts only while the brokers answer. If it is set and they do not, the loop raises
    `KafkaTimeoutError` after `default_api_timeout_ms`.

    If the group has no start offsets yet, the consumer first sets it up as `Admin.ensure_queue` does. It keeps what the
    group or the brokers have set, and creates no topic of jobs. Without the permissions for that, it logs a warning. If
    the topics have a retention, only `ensure_queue` makes it stop at unfinished jobs.

    Example:

        from klamm.client import Admin, Producer, ShareConsumer

        with Admin() as admin, Producer() as producer:
            admin.ensure_queue("mailers", topics=["mails"])
            producer.send("mails", b"welcome Ann")

        with ShareConsumer("mails", group_id="mailers") as worker:
            for job in worker:
                with job:  # accepts the job, or releases it after an exception
                    print(job.value)
                worker.stop_taking()  # a real worker would go on
    """

    def __init__(self, *topics: str, **arguments: Unpack[ShareConsumerArguments[V, K]]) -> None:
        """Creates a share consumer, and calls `subscribe` if there are `topics`.

        :param topics: the names of the topics with the jobs. Without any, call `subscribe` later.
        :param arguments: keyword arguments, of which `group_id` is required. `ShareConsumerArguments` describes each
            one, with its unit and default.
        :raises KafkaConfigurationError: names the argument that is not valid
        :raises KafkaError: `subscribe` has failed
        """
        super().__init__(arguments)
        refuse_async(self._config.deserializer, "ShareConsumer")
        if topics:
            try:
                self.subscribe(topics)
            except BaseException:
                self._runtime.close_soon()
                raise

    def subscribe(self, topics: Iterable[str]) -> None:
        """Takes jobs only from these topics from now on. The group misses no record that is written after it returns.

        :param topics: the names of one or more topics
        :raises KafkaTimeoutError: it could not join within `default_api_timeout_ms`
        :raises IllegalArgumentError: there is no topic, or one is empty or not a string
        :raises KafkaError: the brokers refuse it, for example because a consumer group has this name
        """
        names = _topic_names(topics)
        self._runtime.thread.run(self._runtime.subscribe(names))
        self._topics = names

    def poll(self, timeout_ms: float = 0) -> Job[V, K] | None:
        """Takes the next job. Work on it in `with job:`, or accept, release or reject it yourself.

        A job that cannot be deserialized counts as one that failed in `with job:`. It is released, and the next call
        continues with the next job.

        :param timeout_ms: how long to wait for a job, in milliseconds
        :return: the job, or None if none came in time or `stop_taking` was called
        :raises BadRecordError: the job cannot be deserialized, and `suppress` names neither this error nor its cause
        :raises SchemaRegistryUnavailableError: the schema registry does not answer; the job loses no attempt
        :raises IllegalStateError: this thread has a job without an outcome, and `concurrency` is not set
        :raises KafkaError: the brokers no longer let the consumer join; it keeps trying
        """
        self._check_open()
        return self._poll(timeout_ms)

    def _poll(self, timeout_ms: float, idle: Future[None] | None = None) -> Job | None:
        self._runtime.thread.check()
        deadline = self._deadline(timeout_ms)
        while (job := self._take(deadline, idle, is_brief=timeout_ms < UNCLAIMED_MS)) is not None:
            try:
                if self._deserializer is not None:
                    job.record = self._deserializer.deserialize(job.record)
            except BaseException as error:
                if not _is_suppressed(job, error):
                    raise
            else:
                return job
        return None

    def _take(self, deadline: float, idle: Future[None] | None, *, is_brief: bool) -> Job | None:
        runtime = self._runtime
        waiter = Waiter()
        taker = Taker(threading.current_thread(), waiter.wake)
        if idle is not None:
            idle.add_done_callback(lambda _: taker.wake())
        timed_out = False
        try:
            while not runtime.is_stopped and not timed_out:
                if (delivery := runtime.take(taker)) is not None:
                    return Job(self._runtime, delivery, self._around_work)
                if idle is not None and idle.done() and not runtime.is_stopped:
                    idle.result()  # raises after a long outage
                    return None
                timed_out = not runtime.is_stopped and not waiter.wait(deadline - time.monotonic())
            return None
        except BaseException:
            runtime.take_back(taker)
            raise
        finally:
            if taker.taken is None:
                runtime.give_up(taker, will_ask_again=timed_out and is_brief)

    def __iter__(self) -> Self:
        self._check_open()
        return self

    def __next__(self) -> Job[V, K]:
        job = self._poll(self._first_wait_ms)
        if job is None and not self._runtime.is_stopped:
            with self._watching_idle() as idle:
                job = self._poll(math.inf, idle)
        if job is None:
            raise StopIteration
        return job

    def flush(self) -> None:
        """Waits until the outcomes of all jobs so far are stored, or have failed.

        :raises KafkaError: an outcome since the last `flush` was not stored, so its job may be delivered again
        """
        self._runtime.thread.check()
        for delivery in self._runtime.unconfirmed():
            with suppress(KafkaError):
                Receipt(self._runtime, delivery).get()
        self._runtime.raise_failure()

    def close(self, timeout_ms: float | None = None) -> None:
        """Waits until all outcomes are stored, and leaves the group.

        Jobs that are still in progress are released. Those that were not begun go to other members, and lose no
        attempt.

        :param timeout_ms: the longest time to wait, in milliseconds. The default is `request_timeout_ms`.
        """
        self._runtime.thread.run(self._runtime.close(self._close_timeout_ms(timeout_ms)))

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()


class AsyncShareConsumer[V = Any, K = Any](_ShareConsumerBase):
    """A `ShareConsumer` for asyncio. Several tasks may loop over it at once, with `async for`.

    Its connection is in a background thread, so outcomes are sent even while a job blocks the event loop.

    Example:

        import asyncio
        from klamm.client import AsyncShareConsumer

        async def main():
            async with AsyncShareConsumer("mails", group_id="mailers") as worker:
                async for job in worker:
                    async with job:
                        print(job.value)
                    worker.stop_taking()  # a real worker would go on

        asyncio.run(main())
    """

    def __init__(self, *topics: str, **arguments: Unpack[ShareConsumerArguments[V, K]]) -> None:
        """Creates a share consumer, which subscribes to `topics` when it starts.

        :param topics: the names of the topics with the jobs. Without any, call `subscribe` later.
        :param arguments: keyword arguments, of which `group_id` is required. `ShareConsumerArguments` describes each
            one, with its unit and default.
        :raises KafkaConfigurationError: names the argument that is not valid
        :raises IllegalArgumentError: a topic is empty, or is not a string
        """
        super().__init__(arguments)
        self._first_topics = _topic_names(topics) if topics else []

    async def start(self) -> None:
        """Subscribes to the topics of the constructor. `async with` calls it.

        After `stop`, the consumer joins its group again, with the topics that it had last.

        :raises KafkaError: `subscribe` has failed
        """
        if self._is_closed or self._runtime.thread.is_inherited:
            self._first_topics = self._topics or self._first_topics
            self._finalizer.detach()
            self._open()
        if self._first_topics and not self._topics:
            await self.subscribe(self._first_topics)

    async def subscribe(self, topics: Iterable[str]) -> None:
        """Takes jobs only from these topics from now on. The group misses no record that is written after it returns.

        :param topics: the names of one or more topics
        :raises KafkaTimeoutError: it could not join within `default_api_timeout_ms`
        :raises IllegalArgumentError: there is no topic, or one is empty or not a string
        :raises KafkaError: the brokers refuse it, for example because a consumer group has this name
        """
        names = _topic_names(topics)
        await self._in_background(self._runtime.subscribe(names))
        self._topics = names

    async def poll(self, timeout_ms: float = 0) -> Job[V, K] | None:
        """Takes the next job as `ShareConsumer.poll` does, and raises the same errors. Cancelling it loses no job.

        :param timeout_ms: how long to wait for a job, in milliseconds
        :return: the job, or None if none came in time or `stop_taking` was called
        """
        self._check_open()
        return await self._poll(timeout_ms)

    async def _poll(self, timeout_ms: float, idle: Future[None] | None = None) -> Job | None:
        self._runtime.thread.check()
        deadline = self._deadline(timeout_ms)
        await asyncio.sleep(0)  # otherwise a loop over a full queue would block the event loop
        while (job := await self._take(deadline, idle, is_brief=timeout_ms < UNCLAIMED_MS)) is not None:
            try:
                if self._deserializer is not None:
                    job.record = await self._deserializer.deserialize_async(job.record)
            except BaseException as error:
                if not _is_suppressed(job, error):
                    raise
            else:
                return job
        return None

    async def _take(self, deadline: float, idle: Future[None] | None, *, is_brief: bool) -> Job | None:
        runtime = self._runtime
        woken = asyncio.Event()
        taker = Taker(asyncio.current_task(), setter_of(woken))
        if idle is not None:
            idle.add_done_callback(lambda _: taker.wake())
        timed_out = False
        try:
            while not runtime.is_stopped and not timed_out:
                woken.clear()
                if (delivery := runtime.take(taker)) is not None:
                    return Job(self._runtime, delivery, self._around_work)
                if idle is not None and idle.done() and not runtime.is_stopped:
                    idle.result()  # raises after a long outage
                    return None
                timed_out = not runtime.is_stopped and not await _wait(woken, deadline - time.monotonic())
            return None
        except BaseException:
            runtime.take_back(taker)
            raise
        finally:
            if taker.taken is None:
                runtime.give_up(taker, will_ask_again=timed_out and is_brief)

    def __aiter__(self) -> Self:
        self._check_open()
        return self

    async def __anext__(self) -> Job[V, K]:
        job = await self._poll(self._first_wait_ms)
        if job is None and not self._runtime.is_stopped:
            with self._watching_idle() as idle:
                job = await self._poll(math.inf, idle)
        if job is None:
            raise StopAsyncIteration
        return job

    async def flush(self) -> None:
        """Waits until the outcomes of all jobs so far are stored or have failed, like `ShareConsumer.flush`."""
        for delivery in self._runtime.unconfirmed():
            with suppress(KafkaError):
                await Receipt(self._runtime, delivery)
        self._runtime.raise_failure()

    async def close(self, timeout_ms: float | None = None) -> None:
        """Waits until all outcomes are stored and leaves the group, like `ShareConsumer.close`.

        If it is cancelled, the outcomes are still sent.

        :param timeout_ms: the longest time to wait, in milliseconds. The default is `request_timeout_ms`.
        """
        with outside_cancel_scopes():
            await shielded(self._in_background(self._runtime.close(self._close_timeout_ms(timeout_ms))))

    stop = close

    async def __aenter__(self) -> Self:
        try:
            await self.start()
        except BaseException:
            self._is_closed = True
            self._runtime.close_soon()
            raise
        return self

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()

    def _in_background(self, work: Coroutine[Any, Any, None]) -> asyncio.Future[None]:
        try:
            self._runtime.thread.check()
        except IllegalStateError:
            work.close()
            raise
        return asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, self._runtime.thread.loop))


async def _set_up_queue(config: ShareConsumerConfig, cluster: ClusterClient, topics: Sequence[str]) -> None:
    from .admin import AsyncAdmin  # only the first worker of a queue needs it

    await AsyncAdmin._sharing(config, cluster)._set_up_for_worker(config.group_id, topics)


async def _wait(event: asyncio.Event, seconds: float) -> bool:
    with suppress(TimeoutError):
        async with asyncio.timeout(None if math.isinf(seconds) else seconds):
            await event.wait()
    return event.is_set()


def _is_suppressed(job: Job, error: BaseException) -> bool:
    """Settles a job that was not deserialized. Returns True if the poll should go on with the next one."""
    if not isinstance(error, BadRecordError):
        job.give_back()  # an outage or a cancellation must not use up its attempts
        return False
    error.add_note(f"while deserializing {job!r}, which was released")
    return job._fail(error)


def _topic_names(topics: Iterable[str]) -> list[str]:
    names = topic_names(topics)
    if not names:
        raise IllegalArgumentError("subscribe: pass the names of one or more topics")
    return names
