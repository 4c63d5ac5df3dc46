"""Runs a node's periodic checks. A check returns what is wrong now, and need not clear anything.

A broker's checks are listed in broker/monitoring/checks.py, and a controller's in controller/checks.py. Those that
are about the process, whatever its roles, are listed here.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import NamedTuple

from ...base.background import keep_running
from ...transport.tls.certificates import expiries, renewal_errors
from ..problems import Finding, Problems, check_tasks
from .certificate_problems import check_certificates
from .failed_tasks import FailedTasks
from .process_watch import ProcessWatch


class Check(NamedTuple):
    """One line in a node's list of checks."""

    name: str
    """The name of its task, which the log shows if the check fails."""
    find: Callable[[], Iterable[Finding] | Awaitable[Iterable[Finding]]]
    pause_s: float | Callable[[], float]
    """The time between two runs. A check whose cost grows with the node passes a function."""


def start_checks(problems: Problems, checks: Iterable[Check]) -> list[asyncio.Task[None]]:
    """Starts a task for each check, so that a slow one delays no other. The caller must cancel the tasks."""
    return [keep_running(partial(_keep_checking, problems, check), name=check.name) for check in checks]


def process_checks(watch: ProcessWatch, failed_tasks: FailedTasks) -> list[Check]:
    """Returns the checks of a process. A combined node runs them once for both of its roles."""
    loop = asyncio.get_running_loop()
    return [
        Check("process-check", lambda: watch.check(loop.time()), pause_s=1),
        Check("task-check", lambda: check_tasks(failed_tasks.names), pause_s=1),
        # TLS goes by the real clock.
        Check("certificate-check", lambda: check_certificates(expiries(), renewal_errors(), time.time()), pause_s=1),
    ]


async def _keep_checking(problems: Problems, check: Check) -> None:
    while True:
        findings = check.find()
        if isinstance(findings, Awaitable):
            findings = await findings
        problems.update(check.find, findings)
        await asyncio.sleep(check.pause_s() if callable(check.pause_s) else check.pause_s)
