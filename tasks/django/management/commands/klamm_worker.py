"""`manage.py klamm_worker`: the threads, processes and signals of a worker."""

import multiprocessing
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

from django.core.management import BaseCommand, CommandError, execute_from_command_line
from django.db import close_old_connections
from django.tasks.exceptions import InvalidTaskBackend

from .....client import KafkaError
from ...worker import Worker


class Command(BaseCommand):
    help = "Runs tasks from Klamm's queues. After SIGTERM or Ctrl-C, it finishes those that it has begun."
    _is_stopping = False

    def add_arguments(self, parser: Any) -> None:
        parser.add_argument("queues", nargs="*", help="default: all QUEUES of the backend")
        parser.add_argument("--backend", default="default", help="its alias in TASKS")
        parser.add_argument("--threads", type=int, default=1, help="for each queue, in each process; default: 1")
        parser.add_argument("--processes", type=int, default=1, help="default: 1")
        parser.add_argument("--burst", action="store_true", help="exit when no task is due or running")

    def handle(self, queues: list[str], backend: str, threads: int, processes: int, burst: bool, **_: Any) -> None:
        if min(threads, processes) < 1:
            raise CommandError("--threads and --processes must be at least 1")
        with ExitStack() as stack:
            for number in (signal.SIGINT, signal.SIGTERM):
                previous_handler = signal.signal(number, self._stop)
                stack.callback(signal.signal, number, previous_handler)
            if processes > 1:
                options = [f"--backend={backend}", f"--threads={threads}", "--skip-checks"]
                if burst:
                    options.append("--burst")
                return self._supervise(processes, ["manage.py", "klamm_worker", *options, "--", *queues])
            try:
                self._work(Worker(backend, queues, stack), threads, burst)
            except (KafkaError, InvalidTaskBackend) as error:
                raise CommandError(error) from error

    def _stop(self, number: int, _: object) -> None:
        self._is_stopping = True
        if number == signal.SIGINT:
            signal.signal(number, signal.SIG_DFL)  # a second Ctrl-C ends the process at once

    def _work(self, worker: Worker, threads: int, burst: bool) -> None:
        """Runs tasks until a signal comes, a thread or the parent process ends, or with `burst` no task is left."""

        def take_jobs(queue: str) -> None:
            for job in worker.consumers[queue]:
                close_old_connections()  # as before and after a request
                worker.run(queue, job)
                close_old_connections()

        parent = multiprocessing.parent_process()
        print(f"Running the tasks of: {', '.join(worker.consumers)}", flush=True)
        with ThreadPoolExecutor(threads * len(worker.consumers)) as pool:
            loops = [pool.submit(take_jobs, queue) for _ in range(threads) for queue in worker.consumers]
            try:
                while not self._is_stopping and not any(loop.done() for loop in loops):
                    if burst and worker.is_idle():
                        break
                    time.sleep(0.1)
                    if parent is not None and not parent.is_alive():
                        self._is_stopping = True
            finally:
                for consumer in worker.consumers.values():
                    consumer.stop_taking()
            print("Stopping after the tasks that have begun", flush=True)
        for loop in loops:
            loop.result()

    def _supervise(self, count: int, command: list[str]) -> None:
        """Runs the command in child processes. If one dies, all stop, and the service manager starts them again."""
        spawn = multiprocessing.get_context("spawn")  # gRPC and database connections do not survive a fork
        children = [spawn.Process(target=execute_from_command_line, args=(command,)) for _ in range(count)]
        for child in children:
            child.start()
        while None in (codes := [child.exitcode for child in children]):
            if self._is_stopping or any(codes):
                for child in children:
                    child.terminate()  # only a child that is still starting dies of this
            time.sleep(0.1)
        if set(codes) - {0, -signal.SIGTERM}:
            raise CommandError(f"a worker process has failed; the exit codes are {codes}")
