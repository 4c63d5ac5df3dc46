"""The loops that take a worker's jobs. Each runs in a thread of its own, and has one job at a time."""

from collections.abc import Callable

from django.db import close_old_connections, connections

from .child import Child, Limits
from .errors import TimeLimitExceeded, WorkerLost
from .runner import Attempt, Outcome
from .worker import Worker


def run_in_thread(worker: Worker, queue: str) -> None:
    """Runs the tasks of a queue in this thread, until the worker stops taking jobs."""
    for job in worker.consumers[queue]:
        close_old_connections()  # as before and after a request
        worker.handle(queue, job, worker.runner.run)
        close_old_connections()


def run_in_children(worker: Worker, queue: str, limits: Limits, is_stopping: Callable[[], bool]) -> None:
    """Runs the tasks of a queue in one child process after the other, until the worker stops taking jobs.

    It takes no job while a child is starting, because another slot could run that job at once.

    :raises ChildStartError: a child could not load the site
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
    while not is_stopping():
        child = Child(worker.backend.alias, limits)
        try:
            child.wait_until_ready()
            while child.is_usable and (job := next(consumer, None)) is not None:
                if child.is_usable:
                    worker.handle(queue, job, run)
                else:  # it has died while it was idle
                    job.give_back()
        finally:
            child.close()
