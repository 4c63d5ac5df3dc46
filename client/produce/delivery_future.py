"""The future that `send` returns. It refers to a record in a batch, so that nothing has to be completed for each
record.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Generator
from contextlib import contextmanager
from contextvars import Context, copy_context
from functools import partial
from typing import Any, Final, NamedTuple, Self

from ...proto.errors import IllegalStateError, KafkaError, KafkaTimeoutError
from ...proto.identifiers import TopicPartition
from ..network.loop_thread import check_locks, check_loop, on_loop_thread, running_loop
from ..network.waiter import Waiter
from ..results.accounts import Failure
from ..results.owners import Owner, note_callback, owner_of_context
from ..structs import RecordMetadata
from .producer_batch import ProducerBatch

logger = logging.getLogger(__name__)

_new_metadata: Final = tuple.__new__  # three times as fast as calling the class


class AddedRecord(NamedTuple):
    """The part of the codec's information about an appended record that is needed here."""

    offset: int  # the index of the record in the batch
    timestamp: int


class BaseDeliveryFuture:
    """What the futures of both producers share. `exception` is an attribute in kafka-python, a method in asyncio."""

    # Create one with `delivery_future`. The class has no `__init__`, because that would double the time to create it:
    # `ProducerCore.try_send` creates one per record and sets the fields itself.
    __slots__ = ("_added", "_batch", "_header_size", "_key_size", "_value_size")

    _batch: ProducerBatch
    _added: Any  # an AddedRecord or the codec's own object; not read before somebody asks for the result
    _key_size: int  # -1: the record has no key
    _value_size: int
    _header_size: int

    @property
    def is_done(self) -> bool:
        """True if the result is known. This is kafka-python's name; `done()` is that of the standard library."""
        return self._place()[0].done

    def done(self) -> bool:
        """Returns True if the record was written or has failed."""
        return self.is_done

    def succeeded(self) -> bool:
        """Returns True if the record was written. It does not wait."""
        return self.is_done and self._seen_error() is None

    def failed(self) -> bool:
        """Returns True if the record has failed; `exception` says why. It does not wait."""
        return self._seen_error() is not None

    @property
    def value(self) -> RecordMetadata | None:
        """Returns where the record was written, or None if it failed or is still being sent."""
        return self._result() if self.succeeded() else None

    def get(self, timeout: float | None = None) -> RecordMetadata:
        """Waits until the record is written. Its failure is then yours to handle, even if it comes after the timeout.

        :param timeout: the longest time to wait, in seconds. By default there is no limit.
        :return: the partition, offset and timestamp that the record has got
        :raises KafkaTimeoutError: the record is still being sent after `timeout` seconds
        :raises IllegalStateError: the call would wait forever: in a callback of the producer, in a signal handler that
            interrupted it, or in a forked child process
        :raises KafkaError: the record failed; after a delivery timeout, it may or may not have been written
        """
        if not self.is_done:
            with self._asking():
                self._wait(timeout)
        return self._result()

    def wait(self, timeout: float | None = None) -> bool:
        """Waits until the record is written or has failed. It does not raise the record's error.

        :param timeout: the longest time to wait, in seconds. By default there is no limit.
        :return: True if the result is known, or False after a timeout
        :raises IllegalStateError: the call would wait forever, as for `get`
        """
        if not self.is_done:
            try:
                self._wait(timeout)
            except KafkaTimeoutError:
                return False
        return True

    async def settled(self) -> None:
        """Returns when the result is known, without raising an error."""
        if not self.is_done:
            await self._waiter()

    def add_callback(self, callback: Callable[..., Any], *args: Any, **kwargs: Any) -> Self:
        """Calls `callback(*args, metadata, **kwargs)` when the record is written, and returns this future.

        The callback runs on the producer's event loop, so it must be quick. If the record is written already, it runs
        at once in the calling thread.

        :param callback: a function that takes the `RecordMetadata`. If it raises an exception, that is logged.
        :param args: passed to the callback before the metadata
        :param kwargs: passed to the callback as keyword arguments
        """
        self._listen(partial(copy_context().run, self._on_success, callback, args, kwargs))
        return self

    def add_errback(self, errback: Callable[..., Any], *args: Any, **kwargs: Any) -> Self:
        """Calls `errback(*args, error, **kwargs)` if the record fails, and returns this future.

        The errback runs on the producer's event loop, so it must be quick. If the record has failed already, it runs at
        once in the calling thread.

        :param errback: a function that takes the `KafkaError`. If it raises an exception, that is logged.
        :param args: passed to the errback before the error
        :param kwargs: passed to the errback as keyword arguments
        """
        self._ask()
        self._listen(partial(copy_context().run, self._on_failure, errback, args, kwargs))
        return self

    def add_both(self, callback: Callable[..., Any], *args: Any, **kwargs: Any) -> Self:
        """Passes a function to both `add_callback` and `add_errback`, and returns this future.

        :param callback: a function that takes the `RecordMetadata` after success, or the `KafkaError` after a failure
        :param args: passed to the callback before that result
        :param kwargs: passed to the callback as keyword arguments
        """
        return self.add_callback(callback, *args, **kwargs).add_errback(callback, *args, **kwargs)

    def __await__(self) -> Generator[Any, None, RecordMetadata]:
        if not self.is_done:
            with self._asking():
                yield from self._waiter()
        return self._result()

    def _waiter(self) -> asyncio.Future[None]:
        """Returns a future of the running loop that is done when the result is known."""
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._on_done(partial(_wake, waiter))
        return waiter

    def _place(self) -> tuple[ProducerBatch, int]:
        """Returns the current batch of the record and its index there, because batches can be split."""
        batch = self._batch
        index: int = self._added.offset
        return (batch, index) if batch.parts is None else batch.part_of(index)

    def _seen_error(self) -> KafkaError | None:
        """Returns the error, if there is one, and notes that the program knows it."""
        error = self._place()[0].error
        if error is not None:
            self._ask()
        return error

    def _ask(self) -> None:
        """Leaves the record's failure to the program, also if it comes later."""
        self._batch.owners.ask(self._added.offset)

    @contextmanager
    def _asking(self) -> Generator[None]:
        """Asks, and holds back commits for the error that ends the wait, before the caller has woken up to get it."""
        caller = owner_of_context()
        is_waiting = True
        self._on_done(lambda: self._note_raised(caller) if is_waiting else None)
        self._ask()
        try:
            yield
        except KafkaTimeoutError as error:  # the record may still fail, and this may end the program
            self._note_timeout(caller, error)
            raise
        finally:
            is_waiting = False

    def _note_raised(self, caller: Owner | None) -> None:
        batch, index = self._place()
        if batch.failure is not None:
            batch.failure.note_raised(index, caller)

    def _note_timeout(self, caller: Owner | None, error: KafkaError) -> None:
        batch, index = self._place()
        [(run, _)] = batch.owners.runs_of(range(index, index + 1))
        for watch in () if caller is None else caller.reads:
            watch.note_future_error(caller, Failure(batch.topic_partition, error, run.sent_s))

    def _listen(self, listener: Callable[[], None]) -> None:
        """Calls `listener` when the batch of this record is finished or split.

        A user's callback needs the context of the code that has added it, so that its sends have that owner.
        """
        self._place()[0].add_listener(listener)

    def _on_success(self, callback: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        batch, index = self._place()
        if not batch.done:  # the batch was split, and the record is in one of its parts
            self.add_callback(callback, *args, **kwargs)
        elif batch.error is None:
            note_callback()
            _guarded(callback, *args, self._metadata(batch, index), **kwargs)

    def _on_failure(self, errback: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        batch, index = self._place()
        if not batch.done:
            self.add_errback(errback, *args, **kwargs)
        elif batch.error is not None:
            note_callback()
            if not _guarded(errback, *args, batch.error, **kwargs) and batch.failure is not None:
                batch.failure.enter(range(index, index + 1), can_be_asked=False)  # the errback has not dealt with it

    def _on_done(self, listener: Callable[[], None]) -> None:
        batch, _ = self._place()
        if batch.done:
            listener()
        else:
            batch.add_listener(partial(self._on_done, listener))

    def _wait(self, timeout: float | None) -> None:
        running = running_loop()
        if running is not None and running is self._batch.loop:
            raise IllegalStateError(
                "get() and wait() would block forever on the producer's own event loop, for example in a callback; "
                "await the future there, or add a callback to it"
            )
        check_locks()
        check_loop(self._batch.loop)
        deadline = None if timeout is None else time.monotonic() + timeout
        waiter = Waiter()
        self._listen(partial(self._on_done, waiter.wake))
        if not waiter.wait(None if deadline is None else deadline - time.monotonic()):
            raise KafkaTimeoutError(f"no response within {timeout} s; the record is still being sent")

    def _result(self) -> RecordMetadata:
        batch, index = self._place()
        if batch.error is not None:
            self._note_raised(owner_of_context())
            self._ask()
            raise batch.error.with_traceback(None)
        return self._metadata(batch, index)

    def _metadata(self, batch: ProducerBatch, index: int) -> RecordMetadata:
        topic_partition = batch.topic_partition
        base_offset = batch.base_offset
        log_append_time_ms = batch.log_append_time_ms
        return _new_metadata(
            RecordMetadata,
            (
                topic_partition[0],
                topic_partition[1],
                topic_partition,
                base_offset + index if base_offset >= 0 else -1,
                log_append_time_ms if log_append_time_ms >= 0 else self._added.timestamp,
                None,
                self._key_size,
                self._value_size,
                self._header_size,
                1 if log_append_time_ms >= 0 else 0,
            ),
        )


class DeliveryFuture(BaseDeliveryFuture):
    """The result of `Producer.send`. It can be used from any thread and awaited in any event loop.

    Example:

        from klamm.client import Producer

        with Producer() as producer:
            future = producer.send("orders", b"tea")
            future.add_callback(lambda sent: print("written at", sent.offset))
            future.add_errback(lambda error: print("failed:", error))
    """

    __slots__ = ()

    @property
    def exception(self) -> KafkaError | None:
        """Returns why the record failed, or None if it was written or is still being sent."""
        return self._seen_error()


class AsyncDeliveryFuture(BaseDeliveryFuture):
    """The result of `AsyncProducer.send`. Await it, or pass it to `asyncio.gather` or `asyncio.wait`.

    Example:

        import asyncio
        from klamm.client import AsyncProducer

        async def main():
            async with AsyncProducer() as producer:
                futures = [await producer.send("orders", item) for item in (b"tea", b"milk")]
                await asyncio.wait(futures)
                print([future.result().offset for future in futures])

        asyncio.run(main())
    """

    __slots__ = ("_done_callbacks",)

    def __init__(self) -> None:
        self._done_callbacks: list[tuple[Callable[..., object], Context]] | None = None  # None: not listening

    def result(self) -> RecordMetadata:
        """Returns where the record was written. It does not wait.

        :raises asyncio.InvalidStateError: the record is still being sent
        :raises KafkaError: the record failed
        """
        self._check_done()
        return self._result()

    def exception(self) -> KafkaError | None:
        """Returns why the record failed, or None if it was written. It does not wait.

        :raises asyncio.InvalidStateError: the record is still being sent
        """
        self._check_done()
        return self._seen_error()

    def cancel(self, msg: object = None) -> bool:
        """Returns False and changes nothing, because a record cannot be taken back.

        :param msg: ignored; asyncio passes it to every future that it cancels
        """
        return False

    def cancelled(self) -> bool:
        """Returns False."""
        return False

    def add_done_callback(self, callback: Callable[[Self], object], *, context: Context | None = None) -> None:
        """Calls `callback(future)` on the producer's event loop when the result is known.

        :param callback: a function that takes this future
        :param context: the `contextvars.Context` in which it runs. The default is a copy of the current one.
        """
        entry = (callback, copy_context() if context is None else context)
        if self._done_callbacks is None:
            self._done_callbacks = [entry]
            self._on_done(self._schedule_done_callbacks)
        else:
            self._done_callbacks.append(entry)

    def remove_done_callback(self, callback: Callable[[Self], object]) -> int:
        """Removes a callback, and returns how often it had been added.

        :param callback: a function that was passed to `add_done_callback`
        """
        entries = self._done_callbacks
        if entries is None:
            return 0
        self._done_callbacks = [entry for entry in entries if entry[0] != callback]
        return len(entries) - len(self._done_callbacks)

    def _schedule_done_callbacks(self) -> None:
        loop: Any = self._batch.loop
        for callback, context in self._done_callbacks or []:
            loop.call_soon(callback, self, context=context)
        self._done_callbacks = None

    def _check_done(self) -> None:
        if not self.is_done:
            raise asyncio.InvalidStateError("the record is still being sent; await its future first")


def delivery_future(batch: ProducerBatch, index: int) -> DeliveryFuture:
    """Returns a future for the record at `index`, without its timestamp and sizes."""
    future = DeliveryFuture()
    future._batch = batch
    future._added = AddedRecord(index, -1)
    future._key_size = future._value_size = future._header_size = -1
    return future


def held_future(partition: TopicPartition, loop: asyncio.AbstractEventLoop) -> AsyncDeliveryFuture:
    """Returns the future of a record that a service holds for a later transaction. It is done, and has no offset."""
    batch = ProducerBatch(partition, None, 0, 0)
    batch.done = True
    batch.loop = loop
    future = AsyncDeliveryFuture()
    future._batch = batch
    future._added = AddedRecord(0, -1)
    future._key_size = future._value_size = future._header_size = -1
    return future


def shared_its_batch(future: BaseDeliveryFuture) -> bool:
    """Returns True if the record was sent in one batch with others."""
    return future._place()[0].record_count > 1


def observe(future: BaseDeliveryFuture, observer: Callable[[RecordMetadata | KafkaError], None]) -> None:
    """Calls `observer` with the result. Unlike with `add_both`, that does not count as asking for a failure."""

    def report() -> None:
        error = future._place()[0].error
        _guarded(observer, future._result() if error is None else error)

    future._on_done(report)


def _wake(waiter: asyncio.Future[None]) -> None:
    """Completes a future from any thread."""
    loop = waiter.get_loop()
    if running_loop() is not loop:
        try:
            loop.call_soon_threadsafe(_wake, waiter)
        except RuntimeError:
            pass  # the loop is closed, and nobody waits on it any more
    elif not waiter.done():
        waiter.set_result(None)


def _guarded(callback: Callable[..., Any], *args: Any, **kwargs: Any) -> bool:
    """Calls a user's callback, and returns False if it raises an exception.

    The exception is logged, as in kafka-python, so that it cannot stop the producer.
    """
    try:
        callback(*args, **kwargs)
    except BaseException as error:  # a user's callback can raise anything
        logger.exception("producer_callback_failed callback=%r", callback)
        if isinstance(error, (SystemExit, KeyboardInterrupt)) and not on_loop_thread():
            _end_program(error)
        return False
    return True


def _end_program(error: SystemExit | KeyboardInterrupt) -> None:
    """Raises the error now, or on an event loop after the current callback.

    sys.exit() and Ctrl-C must end the program from the user's own thread, but others may wait for the same result.
    """
    running = running_loop()
    if running is None:
        raise error

    def end() -> None:
        raise error

    running.call_soon(end)
