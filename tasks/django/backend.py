"""The backend, and the JSON in which it sends a task."""

import functools
import json
import sys
import uuid
from datetime import UTC, datetime
from importlib import import_module
from typing import Any, Final

from django.apps import apps
from django.conf import settings
from django.tasks import Task, TaskResult, TaskResultStatus, signals
from django.tasks.backends.base import BaseTaskBackend
from django.utils import timezone
from django.utils.module_loading import autodiscover_modules

from ..connection import Connection

# Django creates a backend for each thread and each async request. Those with the same options share a connection.
_connections: Final[dict[str, Connection]] = {}


class KlammBackend(BaseTaskBackend):
    """Keeps each queue of Django in a queue of Klamm.

    Its `OPTIONS` are the arguments of `Connection`, and `strict_queues` (see `may_run`).
    """

    supports_defer = True
    supports_async_task = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        arguments = dict(self.options)
        self._strict_queues = arguments.pop("strict_queues", False)
        self.connection = _connections.setdefault(repr(arguments), Connection(**arguments))

    @property
    def supports_get_result(self) -> bool:
        """True if the app for results is installed."""
        return bool(apps.is_installed("klamm.tasks.django.results"))

    def enqueue(self, task: Task, args: Any, kwargs: Any) -> TaskResult:
        """Sends a task, and waits until the brokers have stored it.

        :raises KafkaError: it may or may not be stored
        """
        self.validate_task(task)
        now = timezone.now()
        result = self._new_result(task, str(uuid.uuid4()), args, kwargs, now)
        self.store(result)  # before the send, so that it cannot overwrite what a worker has stored
        due_at = None
        if task.run_after and task.run_after.timestamp() > now.timestamp():
            due_at = task.run_after.astimezone(UTC)
        self.connection.send(task.queue_name, encode(result).encode(), at=due_at)
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> TaskResult:
        """Returns the stored result of a task.

        :raises TaskResultDoesNotExist: there is no such result, or it was pruned
        """
        if not self.supports_get_result:
            raise NotImplementedError('To store results, add "klamm.tasks.django.results" to INSTALLED_APPS.')
        return apps.get_model("klamm_results.StoredResult").load(self, result_id)

    def store(self, result: TaskResult) -> None:
        """Writes a result to the database, if results are stored."""
        if self.supports_get_result:
            apps.get_model("klamm_results.StoredResult").store(result)

    def decode(self, queue: str, message: str | bytes) -> TaskResult:
        """Returns a new result for the task that `encode` has written.

        :raises LookupError: the task is unknown. Other errors mean that it is malformed
        """
        fields = json.loads(message)
        match fields:
            case {"id": str(key), "task": str(path), "args": list(args), "kwargs": dict(kwargs)} if len(key) <= 64:
                run_after = parse_time(fields.get("run_after"))
                enqueued_at = parse_time(fields.get("enqueued_at"))
                task = _find_task(path).using(backend=self.alias, queue_name=queue, run_after=run_after, priority=0)
                return self._new_result(task, key, args, kwargs, enqueued_at)
        raise ValueError("it must be an object with id (up to 64 characters), task, args and kwargs")

    def may_run(self, task: Task) -> bool:
        """Returns False if queues are strict, and a decoded task is declared for another queue or backend."""
        if not self._strict_queues:
            return True
        declared = _find_task(task.module_path)
        return bool(declared.queue_name == task.queue_name and declared.backend == self.alias)

    def _new_result(self, task: Task, key: str, args: Any, kwargs: Any, enqueued_at: datetime | None) -> TaskResult:
        return TaskResult(
            task=task,
            id=key,
            args=args,
            kwargs=kwargs,
            backend=self.alias,
            status=TaskResultStatus.READY,
            errors=[],
            worker_ids=[],
            enqueued_at=enqueued_at,
            started_at=None,
            last_attempted_at=None,
            finished_at=None,
        )


def encode(result: TaskResult) -> str:
    """Returns the value of a task's record."""
    fields = {
        "task": result.task.module_path,
        "args": result.args,
        "kwargs": result.kwargs,
        "id": result.id,
        "enqueued_at": result.enqueued_at,
        "run_after": result.task.run_after,
    }
    return json.dumps(fields, default=str)


def parse_time(text: str | None) -> datetime | None:
    return None if text is None else datetime.fromisoformat(text)


def update(result: TaskResult, **changes: Any) -> None:
    """Changes a frozen result, as Django's own backends do."""
    for name, value in changes.items():
        object.__setattr__(result, name, value)


@functools.cache
def import_tasks() -> None:
    """Imports the module `tasks` of each app, and the URLconf with its views."""
    autodiscover_modules("tasks")
    if getattr(settings, "ROOT_URLCONF", None):
        import_module(settings.ROOT_URLCONF)


def _find_task(path: str) -> Task:
    """Returns the task with this path, among the modules that are already imported.

    Whoever can write a record chooses the path. An import would run any module for them, and `getattr` or `isinstance`
    could evaluate a lazy object, so this uses none of them.
    """
    import_tasks()
    module_name, _, name = path.rpartition(".")
    module = sys.modules.get(module_name)
    task = vars(module).get(name) if module else None
    if not issubclass(type(task), Task):
        raise LookupError(f"unknown task {path!r}; define or import it in the tasks.py of an installed app")
    return task
