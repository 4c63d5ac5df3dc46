"""What every worker does for the table of results besides running tasks. No worker is special, so any may die."""

import logging
import threading
import time
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Final

from django.db import connections
from django.utils import timezone

from ...client import Admin
from . import sentry, traces
from .backend import KlammBackend
from .pools import release_pooled_connections
from .schedule import TICK_AGE_MAX, Entry

if TYPE_CHECKING:
    from .results.models import StoredResult

logger = logging.getLogger(__name__)

_INTERVAL_SECONDS: Final = 1
_RESTORE_CHECK_SECONDS: Final = 10
_SENDS_MAX: Final = 500
"""For each queue and pass, so that a large backlog does not hold up the other steps."""
_WATCH_SECONDS: Final = 10
"""How long an attempt must be overdue. After an outage of the database or a jump of the clock, all are for a moment."""


class Upkeep:
    """Enqueues recurring tasks, sends tasks that were left behind or lost in a restore, and ends lost attempts.

    It sends only to the worker's own queues, because it may have no permission to write to others.

    :param running_ids: returns the ids of the tasks that this worker is running
    :raises ImproperlyConfigured: the schedule is not valid
    """

    def __init__(
        self,
        backend: KlammBackend,
        results: type[StoredResult],
        queues: Collection[str],
        running_ids: Callable[[], set[str]],
        admin: Admin,
    ) -> None:
        self._admin = admin
        self._next_restore_check_s = 0.0
        self._backend = backend
        self._results = results
        self._queues = queues
        self._running_ids = running_ids
        self._were_running: set[str] = set()
        self._overdue_since: dict[tuple[str, datetime], float] = {}  # by the id and the `lost_at` of a row
        self._entries = [entry for entry in backend.schedule() if entry.task.queue_name in queues]
        self._enqueued_until: dict[str, datetime] = {}  # by the name of the entry
        self._errors: dict[str, str] = {}  # the last one of each step that is failing

    @contextmanager
    def running(self, is_stopping: Callable[[], bool]) -> Iterator[None]:
        """Repeats the steps in the background. While the worker is stopping, it only confirms its attempts.

        That has a thread of its own, because a send can take seconds.
        """
        has_stopped = threading.Event()

        def repeat(action: Callable[[], object]) -> None:
            while not has_stopped.wait(_INTERVAL_SECONDS):
                action()
                release_pooled_connections()
            connections.close_all()

        def run_unless_stopping() -> None:
            if not is_stopping():
                self.run_once()

        self.run_once()  # before a burst can find the queues idle
        connections.close_all()
        with ThreadPoolExecutor(2) as pool:
            pool.submit(repeat, run_unless_stopping)
            pool.submit(repeat, partial(self._try, "confirm the running tasks", self._confirm_attempts))
            try:
                yield
            finally:
                has_stopped.set()

    def run_once(self) -> None:
        """Takes each step once. An error is logged, and does not keep the other steps from running."""
        for entry in self._entries:
            self._try(f"enqueue {entry.name}", partial(self._enqueue_ticks, entry, datetime.now(UTC)))
        if time.monotonic() >= self._next_restore_check_s:
            for queue in self._queues:
                self._try(f"look for a restore of {queue}", partial(self._resend_if_restored, queue))
            self._next_restore_check_s = time.monotonic() + _RESTORE_CHECK_SECONDS
        for queue in self._queues:
            send = partial(self._results.send_overdue, self._backend.alias, queue, self._backend.send, _SENDS_MAX)
            self._try(f"send the stored tasks of {queue}", send)
        self._try("look for lost tasks", self._end_lost_attempts)

    def enqueue_ticks(self, now: datetime) -> None:
        """Enqueues the recurring tasks that are due at this time."""
        for entry in self._entries:
            self._enqueue_ticks(entry, now)

    def _enqueue_ticks(self, entry: Entry, now: datetime) -> None:
        since = self._enqueued_until.get(entry.name)
        ticks = entry.ticks(since, now)
        if since is None or since <= now - TICK_AGE_MAX:  # the results of such ticks may have been pruned
            owed_after = self._results.ticks_owed_after(entry, self._backend.schedule(), now)
            ticks = [tick for tick in ticks if tick > owed_after]
        for tick in ticks:
            self._backend.enqueue_tick(entry, tick)
            self._results.note_tick(entry, tick)
        self._enqueued_until[entry.name] = now

    def _resend_if_restored(self, queue: str) -> None:
        [topic] = self._admin.describe_topics([self._backend.connection.topic(queue)])
        if topic.is_copy:  # its restore has not ended yet
            return
        if count := self._results.resend_if_restored(self._backend.alias, queue, topic):
            logger.warning("tasks_sent_again queue=%s count=%d: its topic was restored or replaced", queue, count)

    def _confirm_attempts(self) -> None:
        running_ids = self._running_ids()
        slow_ids = running_ids & self._were_running  # short tasks need no confirmation
        self._were_running = running_ids
        if slow_ids:
            self._results.confirm_attempts(slow_ids)

    def _end_lost_attempts(self) -> None:
        overdue_before = self._overdue_since
        self._overdue_since = {}  # so that an error begins the watch again
        for row in self._results.rows().filter(lost_at__lt=timezone.now()):
            key = (row.id, row.lost_at)
            self._overdue_since[key] = overdue_before.get(key, time.monotonic())
            if key in overdue_before and time.monotonic() - overdue_before[key] >= _WATCH_SECONDS:
                row.end_lost_attempt()

    def _try(self, step: str, action: Callable[[], object]) -> None:
        try:
            with sentry.suppressed(), traces.suppressed():  # an idle worker would make several traces a second
                action()
        except Exception as error:  # noqa: BLE001 - the outermost loop of this thread
            connections.close_all()  # the database may have been restarted
            if self._errors.get(step) != type(error).__name__:  # an outage must not fill the log
                logger.error("upkeep_failed: could not %s, and will keep trying. %s", step, error)
            self._errors[step] = type(error).__name__
        else:
            self._errors.pop(step, None)
