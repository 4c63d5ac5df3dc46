"""What every worker does for the table of results besides running tasks. No worker is special, so any may die."""

import logging
import threading
from collections.abc import Callable, Collection
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Final

from django.db import connections

from .backend import KlammBackend
from .schedule import Entry

if TYPE_CHECKING:
    from .results.models import StoredResult

logger = logging.getLogger(__name__)

_INTERVAL_SECONDS: Final = 1
_SENDS_MAX: Final = 500
"""For each queue and pass, so that a large backlog does not hold up the other steps."""


class Upkeep:
    """Enqueues recurring tasks, sends tasks that their senders have left behind, and fails lost last attempts.

    It sends only to the worker's own queues, because it may have no right to write to others.

    :param last_attempts: returns the ids of the tasks whose last attempt this worker is running
    :raises ImproperlyConfigured: the schedule is not valid
    """

    def __init__(
        self,
        backend: KlammBackend,
        results: "type[StoredResult]",
        queues: Collection[str],
        last_attempts: Callable[[], Collection[str]],
    ) -> None:
        self._backend = backend
        self._results = results
        self._queues = queues
        self._last_attempts = last_attempts
        self._entries = [entry for entry in backend.schedule() if entry.task.queue_name in queues]
        self._enqueued_until: dict[str, datetime] = {}  # by the name of the entry
        self._errors: dict[str, str] = {}  # the last one of each step that is failing

    def run(self, is_stopping: Callable[[], bool], has_stopped: threading.Event) -> None:
        """Repeats the steps until the worker's last task has ended. While it is stopping, it starts nothing new."""
        while not has_stopped.wait(_INTERVAL_SECONDS):
            self._try("confirm last attempts", self._confirm_last_attempts)
            if not is_stopping():
                self.run_once()
        connections.close_all()

    def run_once(self) -> None:
        """Takes each step once. An error is logged, and does not keep the other steps from running."""
        for entry in self._entries:
            self._try(f"enqueue {entry.name}", partial(self._enqueue_ticks, entry, datetime.now(UTC)))
        for queue in self._queues:
            send = partial(self._results.send_overdue, self._backend.alias, queue, self._backend.send, _SENDS_MAX)
            self._try(f"send the stored tasks of {queue}", send)
        self._try("look for lost tasks", self._results.fail_lost_attempts)

    def enqueue_ticks(self, now: datetime) -> None:
        """Enqueues the recurring tasks that are due at this time."""
        for entry in self._entries:
            self._enqueue_ticks(entry, now)

    def _enqueue_ticks(self, entry: Entry, now: datetime) -> None:
        for tick in entry.ticks(self._enqueued_until.get(entry.name), now):
            self._backend.enqueue_tick(entry, tick)
        self._enqueued_until[entry.name] = now

    def _confirm_last_attempts(self) -> None:
        if result_ids := self._last_attempts():
            self._results.confirm_last_attempts(result_ids)

    def _try(self, step: str, action: Callable[[], object]) -> None:
        try:
            action()
        except Exception as error:  # noqa: BLE001 - the outermost loop of this thread
            connections.close_all()  # the database may have been restarted
            if self._errors.get(step) != type(error).__name__:  # an outage must not fill the log
                logger.error("upkeep_failed: could not %s, and will keep trying. %s", step, error)
            self._errors[step] = type(error).__name__
        else:
            self._errors.pop(step, None)
