"""A broker for Dramatiq (docs/use/dramatiq.md)."""

import logging
import math
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from queue import PriorityQueue
from typing import Any, Final, NamedTuple, NoReturn, override

import dramatiq
from dramatiq.common import iter_queue

from ..base.url_logins import hide_logins
from ..client import Job, KafkaError, ShareConsumer
from ..proto.delays import SUFFIXES
from ..proto.errors import BrokerNotAvailableError
from .connection import Connection

logger = logging.getLogger(__name__)

_CALLBACKS: Final = ("on_success", "on_failure", "on_retry_exhausted")
"""The options of a message that name further actors."""
_RESEND_PAUSE_S: Final = 0.25
_SHUTDOWN_GRACE_S: Final = 10.0
"""How long a stopping worker still tries to send what follows a message. Giving up makes the actor run again."""


class _Unsent(NamedTuple):
    """A retry, a callback or a next step that the middleware could not send."""

    message: dramatiq.Message[Any]
    delay: int | None
    error: Exception


class KlammBroker(dramatiq.Broker):
    """Keeps each queue of Dramatiq in a queue of Klamm. It connects on first use.

    :param middleware: all middleware. Default: Dramatiq's
    :param strict_queues: reject messages that would run an actor of another queue, also as a callback or a next step
    :param arguments: those of `Connection`: `prefix`, `queue_options`, `send_timeout_ms`, and the arguments of the
        producer and the share consumer
    """

    def __init__(self, *, middleware: list[Any] | None = None, strict_queues: bool = False, **arguments: Any) -> None:
        super().__init__(middleware)
        self._connection = Connection(**arguments)
        self._strict_queues = strict_queues
        self._thread = threading.local()
        self._give_up_at_s = math.inf  # set while the worker stops; a process has only one

    @override
    def declare_queue(self, queue_name: str) -> None:
        """Checks the name. Actors call this at import, perhaps before a fork, so it must not connect."""
        if queue_name not in self.queues:
            topic = self._connection.topic(queue_name)
            self.emit_before("declare_queue", queue_name)
            self.queues[queue_name] = topic
            self.emit_after("declare_queue", queue_name)

    @override
    def enqueue(self, message: dramatiq.Message[Any], *, delay: int | None = None) -> dramatiq.Message[Any]:
        """Sends a message, and waits until it is stored. `delay` is in ms.

        :raises ConnectionFailed: it may not be stored
        :raises ClusterNotChosenError: a test calls this, and has not chosen the broker's cluster
        """
        self.emit_before("enqueue", message, delay)
        unsent: list[_Unsent] | None = getattr(self._thread, "unsent", None)
        try:
            self._send(message, delay)
        except Exception as error:  # noqa: BLE001 - it is raised again; encoding can fail in any way
            if unsent is not None:
                unsent.append(_Unsent(message, delay, error))
                if _is_temporary(error):
                    return message  # the middleware may have more to send
            _raise(error)
        return message

    def _send(self, message: dramatiq.Message[Any], delay: int | None) -> None:
        delay_s = delay / 1000 if delay and delay > 0 else None
        self._connection.send(message.queue_name, _without_logins(message).encode(), delay=delay_s)
        self.emit_after("enqueue", message, delay)

    def _resend(self, message: _Message, unsent: _Unsent) -> Exception | None:
        """Tries again while that can help and the job is held. Returns the last error, or None if it is sent."""
        error = unsent.error
        if _is_temporary(error):
            logger.warning("follow_up_not_sent message=%s error=%s: trying again", message.message_id, error)
        while _is_temporary(error) and not message.is_lost and time.monotonic() < self._give_up_at_s:
            time.sleep(_RESEND_PAUSE_S)
            try:
                self._send(unsent.message, unsent.delay)
            except KafkaError as next_error:
                error = next_error
            else:
                return None
        logger.error("follow_up_failed message=%s error=%s", message.message_id, error)
        return error

    @override
    def emit_before(self, signal: str, *args: Any, **kwargs: Any) -> None:
        """Calls the middleware, and hands a stopping worker's waiting messages to the other workers.

        Dramatiq would keep them, and even take more, until its longest running actor has finished.
        """
        if signal == "worker_boot":
            self._give_up_at_s = math.inf
        elif signal == "worker_shutdown":
            self._give_up_at_s = time.monotonic() + _SHUTDOWN_GRACE_S
            _stop_consuming(args[0])
        elif signal == "consumer_thread_shutdown":  # this thread adds no more messages to the work queue
            _give_back_waiting(args[0].work_queue)
        super().emit_before(signal, *args, **kwargs)

    @override
    def emit_after(self, signal: str, *args: Any, **kwargs: Any) -> None:
        """Calls the middleware, and notes on a processed message what the middleware has failed to send.

        Dramatiq would only log that and drop the message. The consumer tries again before it settles the job. Waiting
        here would count against the actor's time limit, which would then fail an actor that has succeeded.
        """
        if signal != "process_message":
            super().emit_after(signal, *args, **kwargs)
            return
        self._thread.unsent = args[0].unsent = []
        try:
            super().emit_after(signal, *args, **kwargs)
        finally:
            self._thread.unsent = None

    @override
    def consume(self, queue_name: str, prefetch: int = 1, timeout: int = 30000) -> dramatiq.Consumer:
        """Joins the queue's group. At most `prefetch` messages are without an outcome at a time."""
        try:
            jobs = self._connection.consumer(queue_name, concurrency=prefetch)
        except KafkaError as error:
            _raise(error)
        return _Consumer(jobs, queue_name, timeout, self._may_run, self._resend)

    def _may_run(self, message: dramatiq.Message[Any]) -> bool:
        """Returns False if queues are strict, and the message leads out of its queue.

        Middleware sends callbacks and next steps with the worker's permissions, so they count too.
        """
        if not self._strict_queues:
            return True
        options = message.options
        try:
            actor_names = [message.actor_name, *(options.get(option) for option in _CALLBACKS)]
            next_messages = [options.get("pipe_target"), *(options.get("group_completion_callbacks") or ())]
            queues = {self.actors[name].queue_name for name in actor_names if name in self.actors}
            queues.update(fields["queue_name"] for fields in next_messages if fields is not None)
        except AttributeError, KeyError, TypeError:  # the writer chooses the types of all these values
            return False
        return queues <= {message.queue_name}

    @override
    def join(self, queue_name: str, *, timeout: int | None = None) -> None:
        """Waits until all messages are done, also delayed ones.

        :raises QueueJoinTimeout: after `timeout` ms
        """
        self._connection.ensure(queue_name)
        began = time.monotonic()
        with self._connection.admin() as admin:
            while not self._connection.is_idle(admin, [queue_name], with_delayed=True):
                if timeout is not None and time.monotonic() - began > timeout / 1000:
                    raise dramatiq.QueueJoinTimeout(queue_name)  # type: ignore[no-untyped-call]
                time.sleep(0.05)

    @override
    def flush(self, queue_name: str) -> None:
        """Deletes all messages of a queue, also delayed ones and those in its default topic for dead letters."""
        topic = self._connection.ensure(queue_name)
        with self._connection.admin() as admin:
            partitions = {description.name: description.partitions for description in admin.describe_topics()}
            delay_topics = [topic + suffix for suffix in SUFFIXES]
            for name in (*delay_topics, topic, f"dlq.{topic}"):
                admin.delete_records({(name, partition.partition): -1 for partition in partitions.get(name, ())})

    @override
    def flush_all(self) -> None:
        """Flushes all declared queues."""
        for queue_name in self.queues:
            self.flush(queue_name)

    @override
    def close(self) -> None:
        """Closes the producer. The broker can still be used, and then connects again."""
        self._connection.close()


class _Message(dramatiq.MessageProxy):
    """A message with its job.

    It knows the jobs that its consumer holds, because Dramatiq may acknowledge it through a newer consumer.
    """

    def __init__(self, message: dramatiq.Message[Any], job: Job, held: set[Job]) -> None:
        super().__init__(message)
        self._job = job
        self._held = held
        self.unsent: list[_Unsent] = []
        self.error: BaseException | None = None
        held.add(job)

    @override
    def stuff_exception(self, exception: BaseException) -> None:
        """Keeps the actor's error for `nack`, because Dramatiq has no public way to read it back."""
        super().stuff_exception(exception)
        self.error = exception

    @override
    def clear_exception(self) -> None:
        super().clear_exception()
        self.error = None

    @property
    def is_lost(self) -> bool:
        """True if another worker may get the job."""
        return self._job.is_lost

    def let_go(self) -> Job:
        """Removes the job from those that its consumer holds, and returns it so that it can get its outcome."""
        self._held.discard(self._job)
        return self._job


class _Consumer(dramatiq.Consumer):
    def __init__(
        self,
        jobs: ShareConsumer,
        queue_name: str,
        timeout_ms: int,
        may_run: Callable[[dramatiq.Message[Any]], bool],
        resend: Callable[[_Message, _Unsent], Exception | None],
    ) -> None:
        self._jobs: ShareConsumer | None = jobs
        self._queue_name = queue_name
        self._timeout_ms = timeout_ms
        self._may_run = may_run
        self._resend = resend
        self._held: set[Job] = set()

    @override
    def __next__(self) -> _Message | None:
        if self._jobs is None:
            return None
        job = self._jobs.poll(self._timeout_ms)
        if job is None:
            return None
        try:
            message = dramatiq.Message.decode(job.value)
        except dramatiq.DecodeError as error:
            job.reject(f"not a message of Dramatiq: {error.error!r}")
            return None
        if message.queue_name != self._queue_name:  # Dramatiq finds the consumer by this name
            message = message.copy(queue_name=self._queue_name)
        if not self._may_run(message):
            job.reject(f"strict_queues: its actor, a callback or its next step is not of the queue {self._queue_name}")
            return None
        return _Message(message, job, self._held)

    @override
    def ack(self, message: Any) -> None:
        self._settle(message, None)

    @override
    def nack(self, message: Any) -> None:
        error = message.error
        self._settle(message, "failed by a middleware" if error is None else f"{type(error).__name__}: {error}")

    def _settle(self, message: _Message, failure: str | None) -> None:
        """Sends what the middleware could not, and then gives the job its outcome."""
        errors = [error for unsent in message.unsent if (error := self._resend(message, unsent)) is not None]
        reasons = [] if failure is None else [failure]
        reasons += [f"a retry or a further message could not be sent: {error}" for error in errors]
        job = message.let_go()
        if not reasons:
            job.accept()
        elif errors and all(map(_is_temporary, errors)):
            job.release("; ".join(reasons))  # only another run can still produce the missing message
        else:
            job.reject("; ".join(reasons))

    def stop_taking(self) -> None:
        """Takes no more jobs. Those that are held keep their locks."""
        if (jobs := self._jobs) is not None:
            jobs.stop_taking()

    @override
    def requeue(self, messages: Iterable[Any]) -> None:
        for message in messages:
            message.let_go().give_back()

    @override
    def close(self) -> None:
        jobs, self._jobs = self._jobs, None
        if jobs is None:
            return
        if not self._held:
            jobs.close()
        else:
            # After a pause or an error, Dramatiq still runs these jobs. Closing would hand them to a second worker, so
            # that is left to the garbage collector, which finds the consumer after its last job.
            jobs.stop_taking()
            with suppress(KafkaError):  # each job that is lost has been logged
                jobs.flush()


def _without_logins(message: dramatiq.Message[Any]) -> dramatiq.Message[Any]:
    """Hides the logins in what the middleware has noted about an error, because a dead letter copies its message.

    A retry has the traceback in its options. A callback gets the failed message, and `on_failure` also the error.
    """
    match message.args:
        case ({"message_id": _, "actor_name": _, "options": dict(options)} as failed, outcome):
            match outcome:
                case {"type": _, "message": str(text)} if len(outcome) == 2:
                    outcome = {**outcome, "message": hide_logins(text)}
            message = message.copy(args=({**failed, "options": options | _clean_traceback(options)}, outcome))
    if traceback := _clean_traceback(message.options):
        message = message.copy(options=traceback)  # it keeps the other options
    return message


def _clean_traceback(options: dict[str, Any]) -> dict[str, str]:
    traceback = options.get("traceback")
    return {"traceback": hide_logins(traceback)} if isinstance(traceback, str) else {}


def _stop_consuming(worker: dramatiq.Worker) -> None:
    for thread in list(worker.consumers.values()):
        thread.stop()
        if isinstance(thread.consumer, _Consumer):
            thread.consumer.stop_taking()


def _give_back_waiting(work_queue: PriorityQueue[Any]) -> None:
    for item in iter_queue(work_queue):  # type: ignore[no-untyped-call]
        item.message.let_go().give_back()
        work_queue.task_done()


def _is_temporary(error: Exception) -> bool:
    # Kafka does not count the error of a stopping broker as retriable, but another broker will take over.
    return isinstance(error, KafkaError) and (error.retriable or isinstance(error, BrokerNotAvailableError))


def _raise(error: Exception) -> NoReturn:
    if _is_temporary(error):
        raise dramatiq.ConnectionFailed(error) from error  # type: ignore[no-untyped-call]
    raise error
