"""Runs one attempt of a task, stores its result before and after that, and says what becomes of its job.

It never touches the job itself, so that it can run in a child process as well as in a thread.
"""

import logging
import time
from asyncio import CancelledError
from collections.abc import Callable
from contextlib import suppress
from enum import StrEnum
from functools import partial
from typing import Final, NamedTuple

from django.db import InterfaceError, OperationalError, connections
from django.tasks import TaskContext, TaskResult, TaskResultStatus, signals
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
from django.utils import timezone

from ...proto.dead_letter_headers import dead_letter_reason
from . import sentry, traces
from .attempt import Attempt
from .backend import KlammBackend
from .errors import Postpone, Reject, summary, task_error
from .library_names import normalize_json, set_return_value, update
from .message import MALFORMED, Message, import_tasks, parse_time
from .pools import release_pooled_connections

logger = logging.getLogger(__name__)


STORE_SECONDS_MAX: Final = 3_600
"""How long a finished task waits for the database. Giving up sooner would only leave more work to the operator."""
_BRIEF_SECONDS_MAX: Final = 5
_PAUSE_SECONDS: Final = 1
_DATABASE_UNAVAILABLE: Final = (OperationalError, InterfaceError)


class Action(StrEnum):
    """What to do with a job. These are the methods of `Job`."""

    ACCEPT = "accept"
    RELEASE = "release"
    REJECT = "reject"
    GIVE_BACK = "give_back"


class Outcome(NamedTuple):
    """The end of an attempt."""

    action: Action
    reason: str = ""
    delay_s: float | None = None
    result: TaskResult | None = None  # it stays in the process that has run the task


class Runner:
    """Runs the tasks of one backend. Several threads may use it.

    :param before_storing: called when a task has ended, if its result must still be stored
    :raises ImproperlyConfigured: the schedule or `reject_on` is not valid
    """

    def __init__(self, backend: KlammBackend, before_storing: Callable[[], object] = lambda: None) -> None:
        self._backend = backend
        self._before_storing = before_storing
        import_tasks()
        backend.schedule()  # which imports its tasks
        self._final_errors = backend.final_errors()

    def run(self, attempt: Attempt) -> Outcome:
        """Runs the task of a job, unless it has succeeded before, was cancelled, was sent twice, or is superseded."""
        return self._run(attempt, self._call)

    def record_failure(self, attempt: Attempt, error: Exception) -> Outcome:
        """Ends an attempt whose process is gone, as if its task had raised this error."""

        def fail(_: TaskResult) -> None:
            raise error

        return self._run(attempt, fail)

    def _run(self, attempt: Attempt, call: Callable[[TaskResult], object]) -> Outcome:
        try:
            message = Message.decode(attempt.value)
        except MALFORMED as error:
            return self._fail_without_run(attempt, None, _not_a_task(error))
        with (
            sentry.attempt_scope(attempt.queue, message, attempt.number),
            traces.attempt_span(attempt.trace_context, message, attempt.number),
        ):
            return self._run_if_needed(attempt, message, call)

    def _run_if_needed(self, attempt: Attempt, message: Message, call: Callable[[TaskResult], object]) -> Outcome:
        try:
            result = self._new_result(attempt.queue, message)
            if self._is_superseded(attempt, message):
                return self._end_superseded(message, result)
            must_run = self._with_database(partial(self._begin, attempt, message, result), _BRIEF_SECONDS_MAX)
        except _DATABASE_UNAVAILABLE as error:
            logger.error("task_waits queue=%s: the database of the results does not work. %s", attempt.queue, error)
            return Outcome(Action.GIVE_BACK)
        except Exception as error:  # noqa: BLE001 - one bad job must not stop the worker
            return self._fail_without_run(attempt, message, error)
        if not must_run:
            logger.info("task_skipped id=%s: it has succeeded, was cancelled, or was sent twice", result.id)
            return Outcome(Action.ACCEPT)
        return self._call_and_finish(attempt, message, result, call)

    def _new_result(self, queue: str, message: Message) -> TaskResult:
        try:
            result = self._backend.result_of(queue, message)
        except (*MALFORMED, InvalidTask) as error:
            raise _not_a_task(error) from None
        if not self._backend.may_run(result.task):
            raise Reject(f"strict_queues: {message.task} is not declared for the queue {queue}")
        return result

    def _is_superseded(self, attempt: Attempt, message: Message) -> bool:
        """Retries go before newer jobs, so those of all the ticks of a failing task would starve its queue."""
        results = self._backend.results
        if results is None or attempt.number == 1:  # a tick that somebody retries by hand begins at 1 again
            return False
        return self._with_database(partial(results.is_superseded, attempt.queue, message), _BRIEF_SECONDS_MAX)

    def _end_superseded(self, message: Message, result: TaskResult) -> Outcome:
        result.refresh()
        rejection = Reject(f"not retried, because a newer tick exists: {summary(result.errors[-1])}")
        return self._finish(message, result, TaskResultStatus.FAILED, _after_error(rejection))

    def _call_and_finish(
        self, attempt: Attempt, message: Message, result: TaskResult, call: Callable[[TaskResult], object]
    ) -> Outcome:
        try:
            set_return_value(result, call(result))
        except Postpone as postponed:
            outcome = Outcome(Action.RELEASE, delay_s=postponed.delay_s)
            return self._finish(message, result, TaskResultStatus.READY, outcome)
        except Exception as error:
            result.errors.append(task_error(error))
            _report(error)
            outcome = _after_error(error)
            if isinstance(error, self._final_errors):
                outcome = outcome._replace(action=Action.REJECT)
            if attempt.is_last or outcome.action is Action.REJECT:
                # In this block, so that Django's own receiver of task_finished logs the traceback.
                return self._finish(message, result, TaskResultStatus.FAILED, outcome)
            text = "Task id=%s path=%s has failed in attempt %d, and will be tried again"
            logger.exception(text, result.id, message.task, attempt.number)
            status = TaskResultStatus.READY
        else:
            outcome = Outcome(Action.ACCEPT)
            status = TaskResultStatus.SUCCESSFUL
        return self._finish(message, result, status, outcome)

    def _call(self, result: TaskResult) -> object:
        """Calls a task's function, and returns its value in JSON's types."""
        signals.task_started.send(type(self._backend), task_result=result)
        context = [TaskContext(task_result=result)] if result.task.takes_context else []
        args = normalize_json(result.args)  # these are copies, because the result is stored again afterwards
        kwargs = normalize_json(result.kwargs)
        try:
            value = result.task.call(*context, *args, **kwargs)
        except (SystemExit, CancelledError) as error:  # these would end the worker
            raise RuntimeError(f"the task raised {error!r}") from error
        try:
            return normalize_json(value)
        except (TypeError, ValueError, RecursionError) as error:
            raise Reject(f"the task has run, but its return value is not JSON: {error}") from error

    def _begin(self, attempt: Attempt, message: Message, result: TaskResult) -> bool:
        """Marks a result as running. Returns False if its task must not run."""
        results = self._backend.results
        if results is not None:
            with suppress(TaskResultDoesNotExist):
                result.refresh()
        if result.status == TaskResultStatus.SUCCESSFUL:  # only its acknowledgement was lost
            return False

        began_at = parse_time(attempt.began_at)
        update(
            result,
            status=TaskResultStatus.RUNNING,
            worker_ids=attempt.worker_ids(result.worker_ids),
            started_at=result.started_at or began_at,
            last_attempted_at=began_at,
            finished_at=None,
        )
        if results is None:
            return True
        must_run = results.begin(result, message.send_id, is_last_attempt=attempt.is_last)
        release_pooled_connections()  # the task may take long, and need none
        return must_run

    def _finish(
        self,
        message: Message,
        result: TaskResult,
        status: TaskResultStatus,
        outcome: Outcome,
        seconds_max: float = STORE_SECONDS_MAX,
    ) -> Outcome:
        """Stores the result of an attempt. A failure to do so never makes a task run again that has succeeded."""
        finished_at = None if status == TaskResultStatus.READY else timezone.now()
        update(result, status=status, finished_at=finished_at)
        if (results := self._backend.results) is not None:
            self._before_storing()
            try:
                self._with_database(partial(results.finish, result, message.send_id), seconds_max)
            except Exception as error:
                if status == TaskResultStatus.SUCCESSFUL:
                    return self._fail_unstored(message, result, error)
                logger.exception("result_not_stored id=%s path=%s", result.id, message.task)
        # A receiver that fails must not make a finished task run again.
        signals.task_finished.send_robust(type(self._backend), task_result=result)
        return outcome._replace(result=result)

    def _fail_unstored(self, message: Message, result: TaskResult, error: Exception) -> Outcome:
        rejection = Reject(f"the task has run, but its result could not be stored: {error}")
        _report(rejection)
        set_return_value(result, None)
        result.errors.append(task_error(rejection))
        return self._finish(message, result, TaskResultStatus.FAILED, _after_error(rejection), _BRIEF_SECONDS_MAX)

    def _fail_without_run(self, attempt: Attempt, message: Message | None, error: Exception) -> Outcome:
        """Ends an attempt whose task is malformed, forbidden or unknown. A newer worker may know an unknown one."""
        _report(error)
        outcome = _after_error(error)
        is_final = attempt.is_last or outcome.action is Action.REJECT
        fate = "becomes a dead letter" if is_final else "will be tried again"
        # Version 2 of Sentry makes events of logged errors too, and recognizes a duplicate by its exception.
        text = "task_not_run queue=%s attempt=%d: it %s. %s"
        logger.error(text, attempt.queue, attempt.number, fate, outcome.reason, exc_info=error)
        if message is not None and (results := self._backend.results) is not None:
            store = partial(results.fail_without_run, attempt, message, error, is_final=is_final)
            try:
                self._with_database(store, _BRIEF_SECONDS_MAX)
            except Exception:
                logger.exception("result_not_stored id=%r", message.id)
        return outcome

    def _with_database[T](self, action: Callable[[], T], seconds_max: float) -> T:
        """Calls `action`, and repeats it on a new connection while the database of the results is unavailable."""
        results = self._backend.results
        if results is None:
            return action()
        database = connections[results.database()]
        if database.in_atomic_block:  # of a test, which a new connection would not be part of
            return action()
        deadline = time.monotonic() + seconds_max
        failure_count = 0
        while True:
            try:
                if not database.get_autocommit():  # a task has turned it off, so nobody would commit the result
                    logger.error("transaction_rolled_back: a task has left autocommit off; uncommitted writes are lost")
                    database.rollback()
                    database.set_autocommit(True)
                return action()
            except _DATABASE_UNAVAILABLE as error:
                if time.monotonic() > deadline:
                    raise
                database.close()
                failure_count += 1
                if failure_count == 2:  # the first failure is usually just a stale connection
                    logger.warning("results_unavailable: trying again for %d s. %s", seconds_max, error)
                if failure_count >= 2:
                    time.sleep(_PAUSE_SECONDS)


def _not_a_task(error: Exception) -> Reject:
    return Reject(f"not a task of Django: {error}")


def _report(error: Exception) -> None:
    try:
        sentry.report(error)
        traces.report(error, _text_of(error))
    except Exception:  # as for an exception with a broken __str__; the attempt must still get its result
        logger.exception("failure_not_reported")


def _after_error(error: Exception) -> Outcome:
    if isinstance(error, Reject):
        action = Action.REJECT
        reason = _text_of(error)
    else:
        action = Action.RELEASE
        reason = f"{type(error).__name__}: {_text_of(error)}".removesuffix(": ")
    return Outcome(action, dead_letter_reason(reason))


def _text_of(error: Exception) -> str:
    try:
        return str(error).encode(errors="backslashreplace").decode()
    except Exception:  # noqa: BLE001 - a task's own exception may have a broken __str__
        return ""
