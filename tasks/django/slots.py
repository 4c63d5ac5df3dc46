"""The loops that take a worker's jobs. Each runs in a thread of its own, and has one job at a time."""

from collections.abc import Callable
from contextlib import closing
from typing import Final

from django.db import close_old_connections, connections

from .attempt import Attempt
from .child import Child, Limits
from .child_starter import ChildStarter
from .errors import TimeLimitExceeded, WorkerLost
from .runner import Outcome
from .worker import Worker

_FAILED_STARTS_MAX: Final = 3
"""In a row. One child may just have been killed, but a worker whose children never start must not look healthy."""


class ChildStartError(Exception):
    """The child processes cannot load the site."""


def run_in_thread(worker: Worker, queue: str) -> None:
    """Runs the tasks of a queue in this thread, until the worker stops taking jobs."""
    for job in worker.consumers[queue]:
        close_old_connections()  # as before and after a request
        worker.handle(queue, job, worker.runner.run)
        close_old_connections()


def run_in_children(
    worker: Worker, queue: str, starter: ChildStarter, limits: Limits, is_stopping: Callable[[], bool]
) -> None:
    """Runs the tasks of a queue in one child process after the other, until the worker stops taking jobs.

    It takes no job while a child is starting, because another slot could run that job at once.

    :raises ChildStartError: several children in a row could not load the site
    """

    def run(attempt: Attempt) -> Outcome:
        try:
            return child.run(attempt)
        except (TimeLimitExceeded, WorkerLost) as error:
            try:
                return worker.runner.record_failure(attempt, error.with_traceback(None))
            finally:
                connections.close_all()  # this thread seldom needs one

    consumer = worker.consumers[queue]
    failed_start_count = 0
    while not is_stopping():
        with closing(Child(starter.start, limits)) as child:
            try:
                child.wait_until_ready(is_stopping)
            except WorkerLost as error:
                failed_start_count += 1
                if failed_start_count == _FAILED_STARTS_MAX:
                    raise ChildStartError(f"the processes for tasks cannot load the site: {error}") from None
                continue
            failed_start_count = 0
            while child.is_usable and (job := next(consumer, None)) is not None:
                if child.is_usable:
                    worker.handle(queue, job, run)
                else:  # it has died while it was idle
                    job.give_back()
