"""The JSON in which a task is sent, and the way back from it to a task."""

import functools
import json
import sys
from datetime import MAXYEAR, MINYEAR, datetime
from importlib import import_module
from typing import Any, Final, NamedTuple, Self

from django.conf import settings
from django.tasks import Task, TaskResult
from django.utils.module_loading import autodiscover_modules

ID_LENGTH_MAX: Final = 64
MALFORMED: Final = (ValueError, TypeError, RecursionError)
"""The errors for a value that is no message."""


class Message(NamedTuple):
    """The value of a task's record."""

    task: str  # its path, such as "mails.tasks.send"
    args: list[Any]
    kwargs: dict[str, Any]
    id: str
    enqueued_at: datetime | None
    run_after: datetime | None
    send_id: str = ""  # differs between two sends of one stored task, so that only one of them runs

    @classmethod
    def of(cls, result: TaskResult) -> Self:
        task = result.task
        return cls(task.module_path, result.args, result.kwargs, result.id, result.enqueued_at, task.run_after)

    @classmethod
    def decode(cls, text: str | bytes) -> Self:
        """Reads what `encode` has written. For any other value, it raises one of `MALFORMED`."""
        fields = json.loads(text)
        match fields:
            case {"id": str(key), "task": str(path), "args": list(args), "kwargs": dict(kwargs)}:
                send_id = str(fields.get("send_id", ""))
                if len(key) <= ID_LENGTH_MAX and len(send_id) <= ID_LENGTH_MAX:
                    enqueued_at = parse_time(fields.get("enqueued_at"))
                    run_after = parse_time(fields.get("run_after"))
                    return cls(path, args, kwargs, key, enqueued_at, run_after, send_id)
        raise ValueError(f"it must be an object with id (up to {ID_LENGTH_MAX} characters), task, args and kwargs")

    def encode(self) -> str:
        return json.dumps(self._asdict(), default=str)


def parse_time(text: str | None) -> datetime | None:
    """Reads a time in ISO format.

    :raises ValueError: it is malformed, or so close to Python's limits that another time zone would exceed them
    """
    if text is None:
        return None
    time = datetime.fromisoformat(text)
    if time.year in (MINYEAR, MAXYEAR):
        raise ValueError(f"the time {text} is out of range")
    return time


@functools.cache
def import_tasks() -> None:
    """Imports the module `tasks` of each app, and the URLconf with its views."""
    autodiscover_modules("tasks")
    if getattr(settings, "ROOT_URLCONF", None):
        import_module(settings.ROOT_URLCONF)


def find_task(path: str) -> Task:
    """Returns the task with this path, among the modules that are already imported.

    Whoever can write a record chooses the path. An import would run any module for them, and `getattr` or `isinstance`
    could evaluate a lazy object, so this uses none of them.

    :raises LookupError: there is no such task
    """
    import_tasks()
    module_name, _, name = path.rpartition(".")
    module = sys.modules.get(module_name)
    task = vars(module).get(name) if module else None
    if not issubclass(type(task), Task):
        raise LookupError(f"unknown task {path!r}; define or import it in the tasks.py of an installed app")
    return task
