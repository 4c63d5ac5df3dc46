"""Django's tasks on Klamm, and RQ on Valkey. docs/use/django.md quotes this row."""

from __future__ import annotations

import sys
from collections.abc import Iterator

from benchmarks import loads
from benchmarks.row import Sample, Work
from benchmarks.rows.dramatiq import measure
from benchmarks.valkey import valkey


def beside_rq(work: Work) -> Iterator[Sample]:
    """A backlog as in the row "dramatiq", of 5,000 jobs. Both workers have one thread and store no results. RQ's is
    the `SimpleWorker`, which does not fork for each job."""
    if sys.version_info < (3, 12):
        print('The row "django" is left out, because Django 6 needs Python 3.12.', file=sys.stderr)
        return
    worker, count = loads.program("django_app", "work")[1:], work.count(5_000)
    with valkey() as other:
        ours = measure(work.python, "django_app", worker, work.klamm.sdk_servers, work.pids(), count, 0)
        theirs = measure(work.python, "django_app", worker, other.url, [other.pid], count, 0)
    for (figure, unit), value in ours.items():
        yield Sample(f"{figure}, Klamm", value, unit)
        yield Sample(f"{figure}, RQ", theirs[figure, unit], unit)
        yield Sample(f"{figure}, Klamm / RQ", value / theirs[figure, unit], "times")
