"""Django's tasks on Klamm, beside RQ and Celery on Valkey. docs/reference/django.md quotes this row."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence

from benchmarks import loads
from benchmarks.row import Sample, Work
from benchmarks.rows.dramatiq import measure
from benchmarks.valkey import valkey


def beside_rq_and_celery(work: Work) -> Iterator[Sample]:
    """A backlog as in the row "dramatiq", of 5,000 jobs, for workers with one and with two processes. None stores
    results. RQ has its `SimpleWorker`, which does not fork for each job. Celery has its prefork pool, with `acks_late`
    and a time limit."""
    if sys.version_info < (3, 12):
        print('The row "django" is left out, because Django 6 needs Python 3.12.', file=sys.stderr)
        return

    def run(address: str, servers: Sequence[int], process_count: int) -> tuple[float, float]:
        """Returns the jobs a second, and the processor time for sending one."""
        worker = loads.program("django_app", "work", process_count)[1:]
        figures = measure(work.python, "django_app", worker, address, servers, work.count(5_000), 0)
        return figures["backlog, worked off", "jobs/s"], figures["backlog, sending", "CPU µs"]

    with valkey() as other:
        sides = {
            "Klamm": (work.klamm.sdk_servers, work.pids()),
            "RQ": (f"rq+{other.url}", [other.pid]),
            "Celery": (f"celery+{other.url}", [other.pid]),
        }
        for process_count, label in ((1, "one process"), (2, "two processes")):
            rates = {}
            for name, side in sides.items():
                rates[name], sending_us = run(*side, process_count)
                yield Sample(f"{label}, {name}", rates[name], "jobs/s")
                if process_count == 1:
                    yield Sample(f"sending, {name}", sending_us, "CPU µs")
            for name in ("RQ", "Celery"):
                yield Sample(f"{label}, Klamm / {name}", rates["Klamm"] / rates[name], "times")
        thread_rate, _ = run(*sides["Klamm"], 0)
        yield Sample("one thread, Klamm", thread_rate, "jobs/s")
