"""Takes jobs from queues, has their tasks run, and gives the jobs their outcomes."""

import math
import os
import socket
from collections.abc import Callable, Collection
from contextlib import ExitStack, suppress
from datetime import UTC, datetime

from django.tasks import TaskResult, task_backends
from django.tasks.exceptions import InvalidTaskBackend
from django.utils import timezone

from ...client import Job
from ..connection import SEND_TIMEOUT_MS
from . import traces
from .attempt import Attempt
from .backend import KlammBackend
from .commits import run_committed_in_test
from .errors import WorkerLost
from .message import MALFORMED, Message
from .pools import release_pooled_connections
from .runner import Action, Outcome, Runner
from .upkeep import Upkeep


def run_due_tasks(*queues: str, backend: str = "default", now: datetime | None = None) -> list[TaskResult]:
    """Runs tasks in a test's own thread until none is due or running, by default those of all queues.

    Returns a result for each attempt. Like Django's test client, it leaves the connections to databases open.

    :param now: also run the recurring tasks that a worker would run if it started at this time. A time without a zone
        is in `TIME_ZONE`. By default none run, so that a test does not depend on the time of day
    """
    with ExitStack() as stack:
        worker = Worker(backend, queues, stack, is_test=True)
        if now is not None and worker.upkeep is not None:
            aware_now = timezone.make_aware(now, timezone.get_default_timezone()) if timezone.is_naive(now) else now
            worker.upkeep.enqueue_ticks(aware_now.astimezone(UTC))

        results = []
        run_committed_in_test()
        while not worker.is_idle():
            for queue, consumer in worker.consumers.items():
                while job := consumer.poll(20):
                    results.append(worker.handle(queue, job, worker.runner.run))
            run_committed_in_test()  # tasks may have enqueued others
    return [result for result in results if result is not None]


class Worker:
    """A member of each queue's group. Several threads may use it.

    :param alias: the backend's name in the setting TASKS
    :param queues: the queues to take tasks from; if it is empty, all queues of the backend
    :param stack: closes the worker's clients
    :param is_test: refuse any cluster but a test cluster
    :raises InvalidTaskBackend: the backend, a queue or the cluster is not one that the worker may use
    :raises ImproperlyConfigured: the schedule or `reject_on` is not valid
    """

    def __init__(self, alias: str, queues: Collection[str], stack: ExitStack, *, is_test: bool = False) -> None:
        backend = task_backends[alias]
        if not isinstance(backend, KlammBackend):
            raise InvalidTaskBackend(f"the BACKEND of TASKS[{alias!r}] is not klamm.tasks.django.KlammBackend")
        names = set(queues or backend.queues)
        if not names:
            raise InvalidTaskBackend(f"name a queue, because the QUEUES of TASKS[{alias!r}] are empty")
        if backend.queues and (unknown := sorted(names - backend.queues)):  # an empty QUEUES allows every name
            raise InvalidTaskBackend(
                f"{unknown[0]!r} is not in the QUEUES of TASKS[{alias!r}]: {sorted(backend.queues)}"
            )

        self.backend = backend
        self.runner = Runner(backend)
        self.upkeep = None
        if backend.results is not None:
            # With the usual timeout, an outage would hold up the upkeep's other steps, and the end of the worker.
            admin = stack.enter_context(backend.connection.admin(request_timeout_ms=SEND_TIMEOUT_MS))
            self.upkeep = Upkeep(backend, backend.results, sorted(names), self._running_ids, admin)
        self._id = f"{socket.gethostname()}:{os.getpid()}"
        # The queue may allow more, because a site with few permissions cannot change its settings.
        queue_options = backend.options.get("queue_options") or {}
        self._attempts_max = float(queue_options.get("attempts") or math.inf)
        self._running: set[Job] = set()
        self._admin = stack.enter_context(backend.connection.admin())
        if is_test and not self._admin.describe_cluster().is_test_cluster:  # the test's mocks would swallow real tasks
            advice = f"use the fixture klamm, and leave bootstrap_servers out of TASKS[{alias!r}] in tests"
            raise InvalidTaskBackend(f"run_due_tasks takes tasks only from a test cluster; {advice}")
        self.consumers = {
            name: stack.enter_context(backend.connection.consumer(name, suppress=Exception)) for name in sorted(names)
        }

    def is_idle(self) -> bool:
        """Returns True if no task of these queues is due or running, in this worker or in another."""
        return self.backend.connection.is_idle(self._admin, self.consumers.keys())

    def handle(self, queue: str, job: Job, run: Callable[[Attempt], Outcome]) -> TaskResult | None:
        """Calls `run` for a job, and gives the job its outcome. Returns the result, if it was made in this process."""
        self._running.add(job)
        try:
            with job:  # after an unexpected exception, it logs that and releases the job
                attempt = Attempt(
                    queue=queue,
                    number=job.delivery_count,
                    is_last=job.is_last_attempt or job.delivery_count >= self._attempts_max,
                    worker_id=self._id,
                    began_at=timezone.now().isoformat(),
                    trace_context=traces.current_context(),
                    value=job.value or b"",
                )
                outcome = run(attempt) if attempt.number <= self._attempts_max else self._end_without_run(attempt)
                has_failed = outcome.action is Action.RELEASE and outcome.delay_s is None
                if has_failed and attempt.is_last and not job.is_last_attempt:
                    outcome = outcome._replace(action=Action.REJECT)
                _settle(job, outcome)
                return outcome.result
            return None
        finally:
            self._running.discard(job)

    def _end_without_run(self, attempt: Attempt) -> Outcome:
        """Ends a task that has come back after its last attempt, usually because its worker has died."""
        last_attempt = attempt._replace(number=attempt.number - 1)
        try:
            return self.runner.record_failure(last_attempt, WorkerLost("it has come back, but has no attempt left"))
        finally:
            release_pooled_connections()

    def _running_ids(self) -> set[str]:
        result_ids = set()
        for job in self._running.copy():
            with suppress(*MALFORMED):
                result_ids.add(Message.decode(job.value).id)
        return result_ids


def _settle(job: Job, outcome: Outcome) -> None:
    match outcome.action:
        case Action.ACCEPT:
            job.accept()
        case Action.RELEASE:
            job.release(outcome.reason, delay=outcome.delay_s)
        case Action.REJECT:
            job.reject(outcome.reason)
        case Action.GIVE_BACK:
            job.give_back()
