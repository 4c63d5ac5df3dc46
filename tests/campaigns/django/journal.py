"""The file in which the site's processes note what they do. Both the site and the campaign import this module."""

import json
import multiprocessing
import os
import time
from enum import StrEnum
from pathlib import Path
from typing import Final, NamedTuple

TICK_TASK: Final = "campaigns.django.shop.tasks.tick"
TICK_SECONDS: Final = 2
_FILE: Final = "site.journal"

_WORKER_PID: Final = os.getppid() if multiprocessing.parent_process() else os.getpid()
"""A spawned child imports this module itself, and a forked one inherits it from the worker."""


class Step(StrEnum):
    """What has happened to a task. Web processes note the first three steps, and workers note the others."""

    ENQUEUED = "enqueued"
    ROLLED_BACK = "rolled back"
    RESPONDED = "responded"  # the request has committed and ended
    BEGAN = "began"
    MISSED_ROW = "missed row"  # the run could not see the row of its transaction
    FAILED = "failed"  # on purpose
    STORED = "stored"  # the result of the run is in the database


class Event(NamedTuple):
    """One line of the journal."""

    step: Step
    task_id: str
    at_ns: int  # by the monotonic clock, which all processes share
    pid: int
    worker_pid: int


def append(folder: Path, step: Step, task_id: str) -> None:
    """Notes a step of this process. It takes a single write, so the lines of several processes do not mix."""
    event = Event(step, task_id, time.monotonic_ns(), os.getpid(), _WORKER_PID)
    with (folder / _FILE).open("ab", buffering=0) as journal:
        journal.write(json.dumps(event).encode() + b"\n")


def read_events(folder: Path) -> list[Event]:
    """Returns the events so far, without a line that is still being written."""
    path = folder / _FILE
    if not path.exists():
        return []
    *lines, _ = path.read_bytes().split(b"\n")
    return [Event(Step(step), *fields) for step, *fields in map(json.loads, lines)]
