"""Takes jobs from queues, and runs their tasks."""

import os
import socket
import traceback
from asyncio import CancelledError
from collections.abc import Collection
from contextlib import ExitStack, suppress

from django.tasks import TaskContext, TaskResult, TaskResultStatus, signals, task_backends
from django.tasks.base import TaskError
from django.tasks.exceptions import InvalidTask, InvalidTaskBackend, TaskResultDoesNotExist
from django.utils import timezone

from ...client import Job
from .backend import KlammBackend, import_tasks, update
from .library_names import normalize_json, set_return_value


class Postpone(Exception):
    """A task raises `Postpone(delay)`, with seconds or a `timedelta`, to run again later. That costs no attempt."""


class Reject(Exception):
    """A task raises this to become a dead letter without further attempts. The message is the reason."""


def run_due_tasks(*queues: str, backend: str = "default") -> list[TaskResult]:
    """Runs tasks in a test's own thread until none is due or running, by default those of all queues.

    Returns a result for each attempt. Like Django's test client, it leaves the connections to databases open.
    """
    with ExitStack() as stack:
        worker = Worker(backend, queues, stack, is_test=True)
        results = []
        while not worker.is_idle():
            for queue, consumer in worker.consumers.items():
                while job := consumer.poll(20):
                    results.append(worker.run(queue, job))
    return [result for result in results if result is not None]


class Worker:
    """A member of each queue's group. Several threads may use it.

    :param alias: the backend's name in the setting TASKS
    :param queues: the queues to take tasks from; if it is empty, all queues of the backend
    :param stack: closes the worker's clients
    :param is_test: refuse any cluster but a test cluster
    :raises InvalidTaskBackend: the backend, a queue or the cluster is not one that the worker may use
    """

    def __init__(self, alias: str, queues: Collection[str], stack: ExitStack, *, is_test: bool = False) -> None:
        backend = task_backends[alias]
        if not isinstance(backend, KlammBackend):
            raise InvalidTaskBackend(f"the BACKEND of TASKS[{alias!r}] is not klamm.tasks.django.KlammBackend")
        names = set(queues or backend.queues)
        are_allowed = not backend.queues or names <= backend.queues  # an empty QUEUES allows every name
        if not names or not are_allowed:
            raise InvalidTaskBackend(f"name queues that TASKS[{alias!r}] allows; its QUEUES: {sorted(backend.queues)}")
        import_tasks()

        self._backend = backend
        self._id = f"{socket.gethostname()}:{os.getpid()}"
        self._admin = stack.enter_context(backend.connection.admin())
        if is_test and not self._admin.describe_cluster().is_test_cluster:  # the test's mocks would swallow real tasks
            advice = f"use the fixture klamm, and leave bootstrap_servers out of TASKS[{alias!r}] in tests"
            raise InvalidTaskBackend(f"run_due_tasks takes tasks only from a test cluster; {advice}")
        self.consumers = {
            name: stack.enter_context(backend.connection.consumer(name, suppress=Exception)) for name in sorted(names)
        }

    def is_idle(self) -> bool:
        """Returns True if no task of these queues is due or running, in this worker or in another."""
        return self._backend.connection.is_idle(self._admin, self.consumers.keys())

    def run(self, queue: str, job: Job) -> TaskResult | None:
        """Gives a job its outcome, and returns the result of the attempt if there is one."""
        result = None
        with job:  # after an exception, it logs that and releases the job
            try:
                result = self._backend.decode(queue, job.value)
            except (ValueError, TypeError, RecursionError, InvalidTask) as error:
                job.reject(f"not a task of Django: {error}")
                raise
            if not self._backend.may_run(result.task):
                job.reject(f"strict_queues: {result.task.module_path} is not declared for the queue {queue}")
                return None
            with suppress(NotImplementedError, TaskResultDoesNotExist):
                result.refresh()
            if result.status != TaskResultStatus.SUCCESSFUL:  # otherwise only its acknowledgement was lost
                self._attempt(job, result)
        return result

    def _attempt(self, job: Job, result: TaskResult) -> None:
        """Runs a task once, and stores its result before and after that."""
        self._start(job, result)
        try:
            signals.task_started.send(type(self._backend), task_result=result)
            set_return_value(result, _call(result))
        except Postpone as postponed:
            self._finish(result, TaskResultStatus.READY)
            job.release(delay=postponed.args[0])
        except Exception as error:
            path = f"{type(error).__module__}.{type(error).__qualname__}"
            result.errors.append(TaskError(exception_class_path=path, traceback=traceback.format_exc()))
            is_final = job.is_last_attempt or isinstance(error, Reject)
            self._finish(result, TaskResultStatus.FAILED if is_final else TaskResultStatus.READY)
            if isinstance(error, Reject):
                job.reject(str(error))
            raise
        else:
            self._finish(result, TaskResultStatus.SUCCESSFUL)

    def _start(self, job: Job, result: TaskResult) -> None:
        # Django counts attempts by these ids. Those of earlier workers are known only if results are stored.
        earlier_attempts = job.delivery_count - 1
        known_ids = result.worker_ids[:earlier_attempts]
        unknown_ids = [""] * (earlier_attempts - len(known_ids))
        now = timezone.now()
        update(
            result,
            status=TaskResultStatus.RUNNING,
            worker_ids=[*known_ids, *unknown_ids, self._id],
            started_at=result.started_at or now,
            last_attempted_at=now,
            finished_at=None,
        )
        self._backend.store(result)

    def _finish(self, result: TaskResult, status: TaskResultStatus) -> None:
        finished_at = None if status == TaskResultStatus.READY else timezone.now()
        update(result, status=status, finished_at=finished_at)
        self._backend.store(result)
        # A receiver that fails must not make a finished task run again.
        signals.task_finished.send_robust(type(self._backend), task_result=result)


def _call(result: TaskResult) -> object:
    """Calls a task's function, and returns its value in JSON's types."""
    context = [TaskContext(task_result=result)] if result.task.takes_context else []
    try:
        value = result.task.call(*context, *result.args, **result.kwargs)
    except (SystemExit, CancelledError) as error:  # these would end the worker
        raise RuntimeError(f"the task raised {error!r}") from error
    try:
        return normalize_json(value)
    except (TypeError, ValueError) as error:
        raise Reject(f"the task has run, but its return value is not JSON: {error}") from error
