"""Rows for the schema registry. docs/operations/registry.md quotes them."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from itertools import cycle
from typing import Final

from benchmarks import loads
from benchmarks.row import Sample, Work
from klamm.deploy.machine.ports import PortReservation

TURNS: Final = 3


def first_schema(work: Work) -> Iterator[Sample]:
    """A new program creates a LocalCluster with a registry and registers an Avro schema. Another program creates a
    cluster without a registry. Each then does the same again. The first time includes the imports. No spare cluster is
    started."""
    for _ in range(work.times(TURNS)):
        for registries, name in ((0, "without a registry"), (1, "until the first schema")):
            first, second = loads.run(loads.program("registry_load", "cluster", registries, python=work.python))
            yield Sample(f"first cluster, {name}", first, "s")
            yield Sample(f"second cluster, {name}", second, "s")


def many_schemas(work: Work) -> Iterator[Sample]:
    """Two clusters have a registry each, one with no schemas and one with 10,000. The registries are restarted in turn.
    For 2 s each, 16 connections then send look-ups by id to an empty Starlette handler behind the same web server, and
    to the registry with the schemas."""
    figures = (
        ("start with no schemas", "s"),
        ("start with all schemas", "s"),
        ("empty handler", "requests/s"),
        ("look-ups by id", "requests/s"),
    )
    with _empty_handler() as port:
        arguments = ("schemas", work.times(10_000), work.times(TURNS), port)
        values = loads.run(loads.program("registry_load", *arguments, python=work.python))
    for (figure, unit), value in zip(cycle(figures), values):
        yield Sample(figure, value, unit)


@contextmanager
def _empty_handler() -> Iterator[int]:
    with (
        closing(PortReservation()) as reservation,
        subprocess.Popen(loads.program("registry_load", "serve", reservation.port), stdout=subprocess.PIPE) as server,
    ):
        try:
            assert server.stdout is not None and server.stdout.readline() == b"ready\n"
            yield reservation.port
        finally:
            server.kill()
