"""The site's tasks. Each run is noted in the journal, which neither a rollback nor a kill can undo."""

import os
import time
from pathlib import Path
from typing import Final

from django.dispatch import receiver
from django.tasks import TaskContext, TaskResult, signals, task

from campaigns.django.journal import Step, append
from campaigns.django.shop.models import Order

FOLDER: Final = Path(os.environ["SHOP_FOLDER"])


@task(takes_context=True)
def fulfil(context: TaskContext, seconds: float, fails_once: bool) -> None:
    """Works on an order for this many seconds."""
    task_id = context.task_result.id
    append(FOLDER, Step.BEGAN, task_id)
    if not Order.objects.filter(task_id=task_id).exists():
        append(FOLDER, Step.MISSED_ROW, task_id)
    time.sleep(seconds)

    # The number of the attempt cannot decide this. If a broker repeated it, a second failure would excuse that.
    marker = FOLDER / "failed" / task_id
    if fails_once and not marker.exists():
        marker.parent.mkdir(exist_ok=True)
        marker.touch()
        append(FOLDER, Step.FAILED, task_id)
        raise ConnectionError("this task fails once on purpose")


@task(takes_context=True)
def tick(context: TaskContext) -> None:
    """The recurring task."""
    append(FOLDER, Step.BEGAN, context.task_result.id)


@receiver(signals.task_finished)
def note_stored(task_result: TaskResult, **_: object) -> None:
    """Notes that the result of a run is in the database."""
    append(FOLDER, Step.STORED, task_result.id)
