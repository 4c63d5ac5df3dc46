"""Rows for Klamm alone: the schema registry. Each goal is a ratio of two things that are measured by turns."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Final

from benchmarks.compare import loads
from benchmarks.compare.row import Sample, Work
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.layout import NodeSpec
from klamm.deploy.machine.node_process import node_command
from klamm.deploy.machine.ports import PortReservation
from klamm.schemas.registry_client import RegistryClient, RegistrySettings

PROGRAM: Final = loads.BENCHMARKS / "registry_load.py"
SCHEMAS: Final = 10_000
TURNS: Final = 7
SECONDS: Final = 2
FIRST_RATIO: Final = "first cluster of a program, with by without"
LATER_RATIO: Final = "later cluster, with by without"
LOOK_UP_RATIO: Final = "look-up by id, by an empty handler"
START_RATIO: Final = "start with all schemas by start with none"
LOOK_UPS: Final = "look-up by id"
EMPTY: Final = "empty handler"
UNITS: Final = {
    **dict.fromkeys((FIRST_RATIO, LATER_RATIO, LOOK_UP_RATIO, START_RATIO), "times"),
    LOOK_UPS: "requests/s",
    EMPTY: "requests/s",
}


def first_schema(work: Work) -> Iterator[Sample]:
    """A new program creates a LocalCluster with a registry and registers an Avro schema; another creates one without.
    Each then does the same again. The time includes the imports. No spare cluster is started ahead."""
    work.cluster.stop()
    for _ in range(work.times(TURNS)):
        without, with_one = (loads.run(PROGRAM, "cluster", count) for count in (0, 1))
        for ratio, plain_s, registry_s in zip((FIRST_RATIO, LATER_RATIO), without, with_one, strict=True):
            which = ratio.partition(",")[0]
            yield Sample(f"{which}, without", plain_s)
            yield Sample(f"{which}, to the first schema", registry_s)
            yield Sample(ratio, registry_s / plain_s)


def many_schemas(work: Work) -> Iterator[Sample]:
    """Two clusters have a registry each, one with 10,000 schemas and one with none. They are restarted by turns. Then
    16 connections ask for all ids in turn, and by turns ask an empty Starlette handler under the same server."""
    work.cluster.stop()
    count = work.times(SCHEMAS)
    with _cluster() as full, _cluster() as empty, _empty_handler() as empty_port:
        _register(full, count)
        for _ in range(work.times(TURNS)):
            none_s, all_s = _start_seconds(empty), _start_seconds(full)
            yield Sample("start with none", none_s)
            yield Sample("start with all schemas", all_s)
            yield Sample(START_RATIO, all_s / none_s)
        for _ in range(work.times(TURNS)):
            ports = empty_port, full.layout.registries[0].port
            (ceiling,), (rate,) = (loads.run(PROGRAM, "ask", each, count, SECONDS) for each in ports)
            yield Sample(EMPTY, ceiling)
            yield Sample(LOOK_UPS, rate)
            yield Sample(LOOK_UP_RATIO, rate / ceiling)


def _cluster() -> LocalCluster:
    return LocalCluster(1, 1, combined=True, registry=True, command=_without_launcher)


def _without_launcher(spec: NodeSpec, *, new_quorum: bool) -> list[str]:
    """As `klamm registry` starts: a new process, and not a fork that has its modules already."""
    return ["env", *node_command(spec, new_quorum=new_quorum)]


def _register(cluster: LocalCluster, count: int) -> None:
    client = RegistryClient(RegistrySettings(url=cluster.registry_url, timeout_s=60))

    def register(number: int) -> int:
        fields = [{"name": f"field_{each}", "type": "long"} for each in range(10)]
        schema = json.dumps({"type": "record", "name": f"Event{number}", "fields": fields})
        return int(client.request("POST", f"/subjects/events-{number}-value/versions", {"schema": schema})["id"])

    with ThreadPoolExecutor(4) as pool:
        assert sorted(pool.map(register, range(count))) == list(range(1, count + 1))


def _start_seconds(cluster: LocalCluster) -> float:
    cluster.stop_node("registry-1")
    began = time.perf_counter()
    cluster.start_node("registry-1")
    return time.perf_counter() - began


@contextmanager
def _empty_handler() -> Iterator[int]:
    reservation = PortReservation()
    with subprocess.Popen([sys.executable, PROGRAM, "serve", str(reservation.port)], stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout is not None and server.stdout.readline() == b"ready\n"
            yield reservation.port
        finally:
            server.kill()
            reservation.close()
