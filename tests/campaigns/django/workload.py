"""A Django site on PostgreSQL, with two web processes and two workers."""

import json
import os
import time
from contextlib import ExitStack, suppress
from datetime import UTC, datetime
from typing import Final

import psutil
from harness.django_environment import create_django_environment
from harness.postgres import postgres
from klamm.deploy.machine.errors import WaitTimeoutError

from campaigns.child_process import ChildProcess
from campaigns.cluster.cluster import Cluster
from campaigns.django.journal import Step, read_events
from campaigns.django.rules import LOST, SUCCESSFUL, History, Kill, tick_time
from campaigns.workload import Options, Report, Workload

WEBS: Final = ("web-a", "web-b")
WORKERS: Final = ("worker-a", "worker-b")
_CHILDREN: Final = 2
_DATABASE: Final = "shop"
_WAIT_SECONDS_MAX: Final = 180
_QUERY_POLL_SECONDS: Final = 1.0


class DjangoWorkload(Workload):
    """Runs the site in `shop/`. Faults may call it from several threads, but only one at a time for each process."""

    target_topics = ("default",)

    def __init__(self, cluster: Cluster, options: Options, report: Report) -> None:
        super().__init__(cluster, options, report)
        self.kills: list[Kill] = []
        self._processes: dict[str, ChildProcess] = {}
        self._start_counts = dict.fromkeys((*WEBS, *WORKERS), 0)
        self._exits = ExitStack()

    def start(self) -> None:
        self._python = create_django_environment(self.options.folder) / "bin" / "python"
        self._postgres = self._exits.enter_context(postgres(self.cluster.client_environment))
        self._variables = {
            **self.cluster.client_environment,
            "DJANGO_SETTINGS_MODULE": "campaigns.django.shop.settings",
            "SHOP_CONNECTION": json.dumps(self.cluster.connection("klamm")),
            "SHOP_DATABASE": json.dumps(self._postgres.create_database(_DATABASE)),
            "SHOP_FOLDER": str(self.options.folder),
        }
        problems = self._await_exit(self._spawn("migrate", "django", "migrate", "--run-syncdb"))
        assert not problems, problems[0]
        for name in WORKERS:
            self.start_worker(name)
        for name in WEBS:
            self.start_web(name)
        self._await_results()

    def finish(self) -> None:
        for name in WEBS:
            self._processes[name].close_input()
            self.report.problems += self._await_exit(self._processes[name])
        try:
            self._await_results()
        except WaitTimeoutError as error:
            self.report.problems.append(f"liveness: {error}")  # the checker will name the tasks
        for name in WORKERS:
            self._processes[name].popen.terminate()
        for name in WORKERS:
            self.report.problems += self._await_exit(self._processes[name])

        # The workers have made ticks until they stopped. One without a schedule runs the last of those.
        self._variables["SHOP_WITHOUT_SCHEDULE"] = "1"
        self.report.problems += self._await_exit(self._spawn("burst", "django", "klamm_worker", "--burst"))

    def close(self) -> None:
        self._exits.close()

    def start_web(self, name: str) -> None:
        """Starts a web process, and waits until it has enqueued a task."""
        label = self._next_label(name)
        self._processes[name] = self._spawn(label, "campaigns.django.shop.web", f"{self.options.seed} {label}")

        def has_enqueued() -> bool:
            pid = self.pid(name)
            return any(event.pid == pid for event in read_events(self.options.folder))

        self.cluster.wait_until(has_enqueued, timeout_s=_WAIT_SECONDS_MAX, what=f"a task from {label}", poll_s=0.5)

    def start_worker(self, name: str) -> None:
        """Starts a worker, and waits for its children. It starts them after its first look at the schedule."""
        label = self._next_label(name)
        self._processes[name] = self._spawn(label, "django", "klamm_worker", f"--processes={_CHILDREN}")
        self.cluster.wait_until(lambda: self.children(name), timeout_s=_WAIT_SECONDS_MAX, what=f"a child of {label}")

    def pid(self, name: str) -> int:
        """Returns the pid of a web process or a worker, which must be running."""
        process = self._processes[name]
        pid = process.running_pid()
        assert pid is not None, f"{process.name} has failed; see {process.errors}"
        return pid

    def children(self, name: str) -> list[psutil.Process]:
        """Returns the processes in which a worker runs its tasks."""
        children = []
        for child in psutil.Process(self.pid(name)).children(recursive=True):
            with suppress(ProcessLookupError):
                if os.getsid(child.pid) == child.pid:  # unlike the template and Python's resource tracker
                    children.append(child)
        return children

    def busy_pids(self) -> set[int]:
        """Returns the pids of the children whose latest run has not ended."""
        last_steps = {event.pid: event.step for event in read_events(self.options.folder)}
        return {pid for pid, step in last_steps.items() if step is Step.BEGAN}

    def kill(self, name: str) -> None:
        """Kills a web process or a worker."""
        self.kills.append(Kill(self.pid(name), time.monotonic_ns()))
        self._processes[name].kill()

    def kill_child(self, child: psutil.Process) -> None:
        """Kills the child of a worker."""
        self.kills.append(Kill(child.pid, time.monotonic_ns()))
        child.kill()

    def history(self) -> History:
        """Returns what the database and the journal hold."""
        committed = [task_id for [task_id] in self._postgres.query(_DATABASE, "SELECT task_id FROM shop_order")]
        return History(committed, self._states(), read_events(self.options.folder), self.kills)

    def _await_results(self) -> None:
        """Waits until the tasks that exist now have succeeded, and so has a tick that is still to come."""
        now = datetime.now(UTC)
        task_ids = self._states().keys()

        def have_succeeded() -> bool:
            states = self._states()
            succeeded = {task_id for task_id, state in states.items() if state == SUCCESSFUL}
            lost = {task_id for task_id, state in states.items() if state == LOST}  # the rules judge these
            ticks = filter(None, map(tick_time, succeeded))
            return task_ids <= succeeded | lost and any(tick > now for tick in ticks)

        what = "the success of all tasks and of a new tick"
        self.cluster.wait_until(have_succeeded, timeout_s=_WAIT_SECONDS_MAX, what=what, poll_s=_QUERY_POLL_SECONDS)

    def _states(self) -> dict[str, str]:
        state = f"CASE WHEN state = 'FAILED' AND data LIKE '%WorkerLost%' THEN '{LOST}' ELSE state END"
        rows = self._postgres.query(_DATABASE, f"SELECT id, {state} FROM klamm_results_task")
        return {row[0]: row[1] for row in rows}

    def _next_label(self, name: str) -> str:
        self._start_counts[name] += 1
        return f"{name}-{self._start_counts[name]}"

    def _spawn(self, label: str, module: str, *arguments: str) -> ChildProcess:
        command = [str(self._python), "-P", "-m", module, *arguments]
        process = ChildProcess(label, command, self.options.folder / f"{label}.log", self._variables)
        self._exits.callback(process.kill)
        return process

    def _await_exit(self, process: ChildProcess) -> list[str]:
        return process.await_exit(time.monotonic() + _WAIT_SECONDS_MAX)
