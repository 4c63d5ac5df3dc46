"""A job as the user of a share consumer sees it, and the receipt for its outcome."""

import asyncio
import logging
import math
from collections.abc import Callable, Generator
from contextlib import AbstractContextManager, suppress
from datetime import timedelta
from types import TracebackType
from typing import Any, Final, Generic, NoReturn, Self, override

from ...proto import records_pb2 as pb
from ...proto.delays import delay_seconds
from ...proto.errors import BadRecordError, IllegalStateError, KafkaTimeoutError
from ..consumer_record import K_co, V_co, headers_size
from ..network.waiter import Waiter
from ..structs import ConsumerRecord
from .runtime import ShareRuntime
from .session import Delivery

logger = logging.getLogger(__name__)

_PAST_TENSE: Final = {pb.ACCEPT: "accepted", pb.RELEASE: "released", pb.REJECT: "rejected", pb.RETURN: "given back"}

type _AroundWork = Callable[[ConsumerRecord], AbstractContextManager[object] | None]


class Job(Generic[V_co, K_co]):  # noqa: UP046 - a type parameter cannot be declared covariant
    """One record that a share group has delivered to this consumer. Its lock is renewed until it has an outcome.

    `with job:` accepts it at the end of the block, and releases it after an exception. The exception propagates unless
    the consumer's argument `suppress` names it. A block may also choose the outcome itself. `async with` does the same.
    A job can be handed to another thread or task. One that is dropped without an outcome is released, with a warning.

    Example:

        from klamm.client import ShareConsumer

        with ShareConsumer("mails", group_id="mailers") as worker:
            job = worker.poll(timeout_ms=30_000)
            if job.value:
                job.accept().get()  # waits until the outcome is stored
            else:
                job.reject("the mail is empty")
    """

    __slots__ = ("_around", "_around_work", "_delivery", "_outcome", "_runtime", "record")

    def __init__(self, runtime: ShareRuntime, delivery: Delivery, around_work: _AroundWork) -> None:
        self._runtime = runtime
        # This bound method also keeps the consumer alive, so it is not garbage collected while a job is in use.
        self._around_work = around_work
        self._delivery = delivery
        self._outcome: pb.Outcome.ValueType | None = None
        self._around: AbstractContextManager[object] | None = None
        self.record: ConsumerRecord[V_co, K_co] = _record(delivery.job.record)
        """The full record, with its topic, partition, offset and timestamp."""

    @property
    def key(self) -> K_co:
        """The key, after `key_type` or `key_deserializer`."""
        return self.record.key

    @property
    def value(self) -> V_co:
        """The value, after `value_type` or `value_deserializer`."""
        return self.record.value

    @property
    def headers(self) -> list[tuple[str, bytes | None]]:
        """The headers, in their order."""
        return self.record.headers

    @property
    def delivery_count(self) -> int:
        """The number of this attempt, from 1."""
        return self._delivery.job.delivery_count

    @property
    def is_last_attempt(self) -> bool:
        """True if the job becomes a dead letter when this attempt fails."""
        return self._delivery.job.is_last_attempt

    @property
    def is_lost(self) -> bool:
        """True once the consumer knows that another worker may get this job. Long work can check it, and stop early."""
        return self._delivery.lost is not None

    def accept(self) -> Receipt:
        """Marks the job as done. Like `release` and `reject`, this returns at once; the receipt lets you wait.

        :raises IllegalStateError: the job has another outcome already
        """
        return self._settle(pb.ACCEPT, "")

    def release(self, reason: str = "", *, delay: float | timedelta | None = None) -> Receipt:
        """Releases the job, so that it is tried again. After its last attempt it becomes a dead letter.

        :param reason: why it has failed. Its dead letter has the reason of the last attempt.
        :param delay: when it comes back, in seconds from now or as a timedelta. This delivery then does not count as an
            attempt. The receipt raises `InvalidTopicError` if the topic is not set up for delays.
        :return: a receipt, with which you can wait until the outcome is stored
        :raises IllegalStateError: the job has another outcome already
        :raises KafkaError: the delay is negative, or longer than 366 days
        """
        if delay is not None and self._outcome is None:
            self._delivery.delay_ms = max(1, math.ceil(delay_seconds(delay) * 1000))
        return self._settle(pb.RELEASE, str(reason))

    def reject(self, reason: str = "") -> Receipt:
        """Rejects a job that cannot be done. It becomes a dead letter, if the group has a topic for them.

        :param reason: why it cannot be done, which is stored with the dead letter
        :return: a receipt, with which you can wait until the outcome is stored
        :raises IllegalStateError: the job has another outcome already
        """
        return self._settle(pb.REJECT, str(reason))

    def give_back(self) -> Receipt:
        """Gives back a job that was not begun.

        It can be delivered again at once, and this delivery does not count as an attempt.

        :return: a receipt, with which you can wait until the outcome is stored
        :raises IllegalStateError: the job has another outcome already
        """
        return self._settle(pb.RETURN, "")

    def __enter__(self) -> Self:
        self._around = self._around_work(self.record)
        if self._around is not None:
            self._around.__enter__()
        return self

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> bool:
        try:
            if exc is not None:
                return self._fail(exc)
            if self._outcome is None:
                self.accept()
            return False
        finally:
            if self._around is not None:
                self._around.__exit__(exc_type, exc, traceback)

    async def __aenter__(self) -> Self:
        return self.__enter__()

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> bool:
        return self.__exit__(exc_type, exc, traceback)

    @override
    def __repr__(self) -> str:
        return f"<Job {self._delivery}, attempt {self.delivery_count}>"

    @override
    def __reduce__(self) -> NoReturn:
        raise TypeError("a Job cannot be copied or sent to another process; pass job.value, and wait in `with job:`")

    def __del__(self) -> None:
        if getattr(self, "_outcome", pb.RELEASE) is None:  # Ctrl-C may have ended the constructor
            self._runtime.abandon(self._delivery)

    def _fail(self, error: BaseException) -> bool:
        """Releases the job. Returns True if the caller should suppress the error."""
        if self._outcome is None:
            self.release(f"{type(error).__name__}: {error}".removesuffix(": "))
        suppressed = self._runtime.config.suppress
        cause = error.__cause__ if isinstance(error, BadRecordError) else None
        if not isinstance(error, suppressed) and not isinstance(cause, suppressed):
            return False
        if self._outcome is None or self._outcome == pb.RELEASE:
            is_final = self.is_last_attempt and not self._delivery.delay_ms
            fate = "has no attempt left" if is_final else "will be tried again"
        else:
            fate = f"was {_PAST_TENSE[self._outcome]}"
        logger.error(
            "job_failed job=%s attempt=%d error=%s: it %s",
            self._delivery,
            self.delivery_count,
            type(error).__name__,
            fate,
            exc_info=None if isinstance(error, BadRecordError) else error,  # its message quotes the record
        )
        return True

    def _settle(self, outcome: pb.Outcome.ValueType, reason: str) -> Receipt:
        runtime = self._runtime
        if self._outcome is None:
            runtime.settle(self._delivery, outcome, reason)
            self._outcome = outcome
        elif self._outcome != outcome:
            raise IllegalStateError(f"the job {self._delivery} was {_PAST_TENSE[self._outcome]} already")
        return Receipt(runtime, self._delivery)


class Receipt:
    """Lets you wait until the outcome of a job is stored: `job.accept().get()`, or `await job.accept()`."""

    __slots__ = ("_delivery", "_runtime")

    def __init__(self, runtime: ShareRuntime, delivery: Delivery) -> None:
        self._runtime = runtime
        self._delivery = delivery

    def get(self, timeout: float | None = None) -> None:
        """Waits until the outcome is stored. A stored accept is final.

        :param timeout: the longest time to wait, in seconds. By default there is no limit.
        :raises InvalidRecordStateError: the lock had ended, so the job goes to another worker
        :raises KafkaTimeoutError: the outcome was not stored within `timeout`; it may still be stored later
        :raises KafkaError: the outcome may or may not be stored, for example because the connection was lost
        """
        self._runtime.thread.check()
        waiter = Waiter()
        if self._runtime.notify_when_done(self._delivery, waiter.wake) and not waiter.wait(timeout):
            raise KafkaTimeoutError(f"the outcome of the job {self._delivery} was not stored within {timeout} s")
        self._check()

    def __await__(self) -> Generator[Any]:
        done = asyncio.Event()
        if self._runtime.notify_when_done(self._delivery, setter_of(done)):
            yield from done.wait().__await__()
        self._check()

    def _check(self) -> None:
        if self._delivery.error is not None:
            raise self._delivery.error.with_traceback(None)  # the jobs of one stream share the same error object


def setter_of(event: asyncio.Event) -> Callable[[], None]:
    """Returns a function that sets an event of the running loop from any thread."""
    loop = asyncio.get_running_loop()

    def wake() -> None:
        with suppress(RuntimeError):  # the loop is closed, so nobody waits
            loop.call_soon_threadsafe(event.set)

    return wake


def _record(record: pb.Record) -> ConsumerRecord:
    key = record.key if record.HasField("key") else None
    value = record.value if record.HasField("value") else None
    headers = None
    if given := record.headers:
        headers = [(header.key, header.value if header.HasField("value") else None) for header in given]
    return ConsumerRecord(  # without keywords, which take twice as long
        record.topic, record.partition, None, record.offset, record.timestamp_ms, record.timestamp_type, key, value,
        headers, None, -1 if key is None else len(key), -1 if value is None else len(value),
        headers_size(headers) if headers else -1,
    )  # fmt: skip
