"""`manage.py klamm_worker`: the options, threads and signals of a worker."""

import math
import signal
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from typing import Any, Final

from django.core.exceptions import ImproperlyConfigured
from django.core.management import BaseCommand, CommandError
from django.db import Error as DatabaseError
from django.db import connections
from django.tasks.exceptions import InvalidTaskBackend

from .....client import KafkaError
from ...child import Limits
from ...child_starter import ChildStarter
from ...logs import show_failures_by_default
from ...results.table_check import refuse_unknown_table
from ...slots import ChildStartError, run_in_children, run_in_thread
from ...stop_signals import handling_stop_signals
from ...worker import Worker

_TIME_LIMIT_SECONDS: Final = 1_800
_CHECK_SECONDS: Final = 0.1


class Command(BaseCommand):
    help = "Runs tasks from Klamm's queues. After SIGTERM or Ctrl-C, it finishes those that it has begun."
    _is_stopping = False

    def add_arguments(self, parser: Any) -> None:
        parser.add_argument("queues", nargs="*", help="default: all QUEUES of the backend")
        parser.add_argument("--backend", default="default", help="its alias in TASKS")
        parser.add_argument("--processes", type=int, metavar="N", help="child processes for each queue; default: 1")
        parser.add_argument(
            "--time-limit",
            type=float,
            metavar="SECONDS",
            help=f"kill the process of a task that takes longer; 0: no limit; default: {_TIME_LIMIT_SECONDS}",
        )
        parser.add_argument(
            "--max-tasks", type=int, metavar="N", help="replace a process after this many tasks; default: never"
        )
        parser.add_argument(
            "--start-method",
            choices=("fork", "spawn"),
            help="spawn: each process loads the site again; fork: they share it, even if it has connections or threads "
            "of its own; default: fork where that is safe",
        )
        parser.add_argument(
            "--threads",
            type=int,
            metavar="N",
            help="run tasks in this many threads for each queue, without child processes and without a time limit",
        )
        parser.add_argument("--burst", action="store_true", help="exit when no task is due or running")

    def handle(self, **options: Any) -> None:
        _check_options(options)
        show_failures_by_default()
        try:
            with handling_stop_signals(self._stop), ExitStack() as stack:
                starter = None
                if not options["threads"]:
                    starter = stack.enter_context(closing(ChildStarter(options["backend"], options["start_method"])))
                worker = Worker(options["backend"], options["queues"], stack)
                _check_results(worker)
                self._work(worker, self._slots(worker, starter, options), is_burst=options["burst"])
        except (KafkaError, InvalidTaskBackend, ImproperlyConfigured, ChildStartError) as error:
            raise CommandError(error) from error

    def _stop(self, number: int, _: object) -> None:
        self._is_stopping = True
        if number == signal.SIGINT:
            signal.signal(number, signal.SIG_DFL)  # a second Ctrl-C ends the process at once

    def _slots(
        self, worker: Worker, starter: ChildStarter | None, options: dict[str, Any]
    ) -> Sequence[Callable[[], None]]:
        if starter is None:
            return [partial(run_in_thread, worker, queue) for queue in worker.consumers] * int(options["threads"])
        time_limit_s = _TIME_LIMIT_SECONDS if options["time_limit"] is None else options["time_limit"]
        limits = Limits(time_limit_s or math.inf, options["max_tasks"] or math.inf)
        run = partial(run_in_children, worker, starter=starter, limits=limits, is_stopping=lambda: self._is_stopping)
        return [partial(run, queue) for queue in worker.consumers] * int(options["processes"] or 1)

    def _work(self, worker: Worker, slots: Sequence[Callable[[], None]], *, is_burst: bool) -> None:
        """Runs tasks until a signal comes or a slot fails, or in a burst until no task is left."""
        print(f"Running the tasks of: {', '.join(worker.consumers)}", flush=True)
        with ExitStack() as stack:
            if worker.upkeep is not None:
                stack.enter_context(worker.upkeep.running(lambda: self._is_stopping))
            pool = stack.enter_context(ThreadPoolExecutor(len(slots)))
            loops = [pool.submit(slot) for slot in slots]
            try:
                while not self._is_stopping and not any(loop.done() for loop in loops):
                    if is_burst and worker.is_idle():
                        break
                    time.sleep(_CHECK_SECONDS)
            finally:
                self._is_stopping = True
                for consumer in worker.consumers.values():
                    consumer.stop_taking()
            print("Stopping after the tasks that have begun", flush=True)
        for loop in loops:
            loop.result()


def _check_options(options: dict[str, Any]) -> None:
    for name in ("processes", "max_tasks", "threads"):
        if options[name] is not None and options[name] < 1:
            raise CommandError(f"--{name.replace('_', '-')} must be at least 1")
    if options["time_limit"] is not None and not options["time_limit"] >= 0:
        raise CommandError("--time-limit must be a number of seconds, or 0 for no limit")
    has_child_option = any(options[name] for name in ("time_limit", "max_tasks", "start_method"))
    if options["threads"] and (has_child_option or (options["processes"] or 1) > 1):
        raise CommandError(
            "--threads runs tasks without child processes, so it does not go with --processes, --time-limit, "
            "--max-tasks or --start-method. For more processes with threads, start several workers"
        )


def _check_results(worker: Worker) -> None:
    if (results := worker.backend.results) is not None:
        try:
            refuse_unknown_table(connections[results.database()])
            results.rows().filter(id="").first()
        except DatabaseError as error:
            raise CommandError(
                f"cannot read the results. If the database runs, try `manage.py migrate`. {error}"
            ) from None
