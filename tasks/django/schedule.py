"""Recurring tasks: the entries of `OPTIONS["schedule"]`, and their ticks.

Each worker makes a task for each tick. Its id follows from the entry and the tick, so the primary key of the results
lets only one of them succeed, and no worker has to be the leader. `StoredResult.add_tick` also recognizes
the task of an entry that has been renamed.
"""

import hashlib
import inspect
import json
from annotationlib import Format
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from itertools import islice, takewhile
from typing import Any, Final, NamedTuple, Self

from cronsim import CronSim, CronSimError
from django.core.exceptions import ImproperlyConfigured
from django.tasks import Task
from django.utils import timezone
from django.utils.module_loading import import_string

from .library_names import normalize_json

TICK_PREFIX: Final = "tick-"
TICK_AGE_MAX: Final = timedelta(hours=1)
"""An older tick is left out, unless it is the latest one of its entry."""

_KEYS: Final = frozenset({"task", "cron", "args", "kwargs"})


class Entry(NamedTuple):
    """One recurring task."""

    name: str
    task: Task
    cron: str
    args: list[Any]
    kwargs: dict[str, Any]

    @classmethod
    def parse(cls, backend_alias: str, name: str, value: object) -> Self:
        """Reads an item of the schedule: a task's path with a cron line, or any name with a dictionary.

        :raises ImproperlyConfigured: says what is wrong with it
        """
        fields = value if isinstance(value, Mapping) else {"cron": value}
        try:
            if unknown := sorted(fields.keys() - _KEYS):
                raise ValueError(f"remove {unknown[0]!r}; an entry can have {', '.join(sorted(_KEYS))}")
            task = _import_task(fields.get("task", name), backend_alias)
            cron = _check_cron(fields.get("cron"))
            args = normalize_json(fields.get("args", []))
            kwargs = normalize_json(fields.get("kwargs", {}))
            if not isinstance(args, list) or not isinstance(kwargs, dict):
                raise TypeError("args must be a list, and kwargs a dictionary")
            context = [None] if task.takes_context else []
            inspect.signature(task.func, annotation_format=Format.STRING).bind(*context, *args, **kwargs)
        except (ImportError, TypeError, ValueError) as error:
            raise ImproperlyConfigured(
                f"the entry {name!r} in the schedule of TASKS[{backend_alias!r}]: {error}"
            ) from None
        return cls(name, task, cron, args, kwargs)

    def ticks(self, since: datetime | None, now: datetime) -> list[datetime]:
        """Returns the ticks after `since` and up to `now`, oldest first. Without `since`, only the latest one counts.

        All these times are in UTC, because local ones compare wrongly in the hour that is repeated in autumn.
        """
        local_now = now.astimezone(timezone.get_default_timezone())
        backwards = CronSim(self.cron, local_now.replace(microsecond=1), reverse=True)  # which includes this second
        ticks = (tick.astimezone(UTC) for tick in backwards)
        if since is None:
            return list(islice(ticks, 1))
        missed = takewhile(lambda tick: tick > since, ticks)
        return sorted({*islice(missed, 1), *takewhile(lambda tick: tick > now - TICK_AGE_MAX, missed)})

    @property
    def digest(self) -> str:
        """Identifies the entry by its name. That is hashed, because an id has at most 64 characters."""
        return hashlib.sha256(f"{self.task.backend} {self.name}".encode()).hexdigest()[:32]

    @property
    def call_digest(self) -> str:
        """Identifies what the entry calls, whatever its name is."""
        call = [self.task.backend, self.task.module_path, self.args, sorted(self.kwargs.items())]
        return hashlib.sha256(json.dumps(call).encode()).hexdigest()

    def result_id(self, tick: datetime) -> str:
        """Returns the id of the task for a tick."""
        return f"{TICK_PREFIX}{tick:%Y%m%dT%H%M%SZ}-{self.digest}"


def entry_digest(tick_id: str) -> str:
    """Returns the end of a tick's id, which all ticks of its entry share. Their ids sort by time."""
    return tick_id.rpartition("-")[2]


def tick_of(tick_id: str) -> datetime:
    """Returns the time in a tick's id."""
    return datetime.fromisoformat(tick_id.split("-")[1])


def id_range(tick_id: str) -> tuple[str, str]:
    """Returns two ids that no task has. Those of all entries for the same tick lie between them."""
    start = tick_id.removesuffix(entry_digest(tick_id))
    return f"{start}0", f"{start}z"


def _import_task(path: object, backend_alias: str) -> Task:
    task = import_string(path) if isinstance(path, str) else None
    if not isinstance(task, Task):
        raise TypeError(f"{path!r} is not the path of a function with @task")
    if task.backend != backend_alias:
        raise ValueError(f"its task belongs to the backend {task.backend!r}; move the entry there")
    return task


def _check_cron(line: object) -> str:
    advice = 'write minute, hour, day, month and weekday, as in "30 7 * * mon-fri"'
    if not isinstance(line, str):
        raise TypeError(f"it needs a cron line; {advice}")
    try:
        next(CronSim(line, datetime.now(UTC)))
    except CronSimError as error:
        raise ValueError(f"{line!r} is not a cron line ({str(error).lower()}); {advice}") from None
    except StopIteration:
        raise ValueError(f"the cron line {line!r} matches no day") from None
    return line
