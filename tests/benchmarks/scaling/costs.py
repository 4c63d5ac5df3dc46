"""How processor time and memory grow with partitions, clients, groups and brokers."""

from __future__ import annotations

import asyncio
import resource
import time
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack
from typing import Final, NamedTuple

from benchmarks.group_heartbeats import INTERVAL_S, Beats, Line, Member, beat, join_group
from benchmarks.one_record_requests import send_to
from benchmarks.scaling.usage import Usage
from harness.kafka_client import KafkaClient
from klamm.client import Admin, NewTopic, Producer
from klamm.deploy.local import LocalCluster

_SAMPLES: Final = 3
_SETTLE_S: Final = 2.0
"""For what a step leaves to do, such as checkpoints."""
_REQUESTS: Final = 10_000
_LINES: Final = 20


class Point(NamedTuple):
    """The cost of one size."""

    size: int
    processor: list[float]
    memory_mb: float


class Curve(NamedTuple):
    """One thing that grows."""

    things: str
    processor_unit: str
    points: Callable[[], Iterator[Point]]


def _idle(size: int, usage: Usage) -> Point:
    time.sleep(_SETTLE_S)
    return Point(size, [usage.idle_percent() for _ in range(_SAMPLES)], usage.memory_mb())


def _add_partitions(cluster: LocalCluster, topic: str, count: int) -> None:
    """With three replicas, and a record in each."""
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(topic, count, 3)])
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for sent in [producer.send(topic, b"record", partition=number) for number in range(count)]:
            sent.get(timeout=120)


def _partitions() -> Iterator[Point]:
    with LocalCluster(combined=True, spare=False) as cluster:
        count = 0
        for size in (10, 100, 1_000, 3_000):
            _add_partitions(cluster, f"up-to-{size}", size - count)
            count = size
            yield _idle(size, Usage.of(cluster))


def _brokers() -> Iterator[Point]:
    for size in (3, 6, 12, 24):
        with LocalCluster(brokers=size, controllers=3, combined=True, spare=False) as cluster:
            _add_partitions(cluster, "t", 10 * size)
            yield _idle(size, Usage.of(cluster))


def _clients() -> Iterator[Point]:
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(most, 8_192), most))
    with LocalCluster(brokers=1, controllers=1, combined=True, spare=False) as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic("t", 4, 1)])
        usage = Usage.of(cluster)
        for size in (1, 10, 100, 1_000):
            leaders, samples = [(cluster.kafka_bootstrap_servers, number % 4) for number in range(size)], []
            for _ in range(_SAMPLES):
                before_s = usage.processor_s()
                send_to(leaders, "t", _REQUESTS, size)
                samples.append(1e6 * (usage.processor_s() - before_s) / (_REQUESTS + size))
            yield Point(size, samples, usage.memory_mb())


def _groups() -> Iterator[Point]:
    settings = {"group.initial.rebalance.delay.ms": "0"}
    with LocalCluster(brokers=1, controllers=1, combined=True, broker_config=settings, spare=False) as cluster:
        yield from asyncio.run(_beating_groups(cluster))


async def _beating_groups(cluster: LocalCluster) -> list[Point]:
    host, _, port = cluster.kafka_bootstrap_servers.partition(":")
    usage, loop, points = Usage.of(cluster), asyncio.get_running_loop(), []
    members: list[Member] = []
    async with AsyncExitStack() as stack:
        lines = [Line(await stack.enter_async_context(KafkaClient.connect(host, int(port)))) for _ in range(_LINES)]
        while (await lines[0].call("find_coordinator", 2, key="g", key_type=0)).error_code:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        await asyncio.sleep(_SETTLE_S)
        beats = []
        for _ in range(_LINES):
            transport, protocol = await loop.create_connection(Beats, host, int(port))
            stack.callback(transport.close)
            beats.append(protocol)
        for size in (10, 100, 1_000, 5_000):
            while len(members) < size:
                numbered = zip(range(len(members), size), lines, strict=False)
                for joined in await asyncio.gather(*(join_group(f"g{number}", [line]) for number, line in numbered)):
                    members += joined
            samples = []
            for _ in range(_SAMPLES - 1):
                before_s, began_s = usage.processor_s(), time.monotonic()
                await beat(beats, members, INTERVAL_S)
                samples.append(100 * (usage.processor_s() - before_s) / (time.monotonic() - began_s))
            assert not any(each.refused for each in beats)
            points.append(Point(size, samples, usage.memory_mb()))
    return points


CURVES: Final = (
    Curve("partitions", "% of a core, idle", _partitions),
    Curve("clients", "µs for a request", _clients),
    Curve("groups", "% of a core", _groups),
    Curve("brokers", "% of a core, idle", _brokers),
)
