"""Rows for docs/operations/scaling.md: what a second worker gains, and how costs grow with size."""

from __future__ import annotations

import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import psutil
from benchmarks import loads, usage, wire
from benchmarks.row import Sample, Work
from harness.free_ports import free_range
from harness.kafka_client import part
from klamm.proto.consumer_protocol import ConsumerProtocolSubscription

WORKERS: Final = (1, 2)
IN_FLIGHT: Final = (32, 256)
SIZES: Final = {
    "partitions": (10, 100, 1_000, 3_000),
    "clients": (1, 10, 100, 1_000),
    "groups": (10, 100, 1_000, 5_000),
    "brokers": (3, 6, 12, 24),
}
PARTITIONS: Final = 4
SETTLE_SECONDS: Final = 2.0
"""The pause before a cluster counts as idle, in which it writes checkpoints and the like."""
IDLE_SECONDS: Final = 1.5
HEARTBEAT_SECONDS: Final = 3.0
GROUP_CONNECTIONS: Final = 20


def size_name(size: int, things: str) -> str:
    """Returns the name of a figure, such as "1 client" or "1,000 clients"."""
    return f"{size:,} {things.removesuffix('s') if size == 1 else things}"


def workers_name(in_flight: int, count: int) -> str:
    """Returns the start of a figure's name in the row "workers"."""
    return f"{in_flight} in flight, {size_name(count, 'workers')}"


class _Node(NamedTuple):
    servers: str
    leaders: list[tuple[wire.Address, int]]
    pids: list[int]


def workers(work: Work) -> Iterator[Sample]:
    """A node with one worker and a node with two take turns. Each gets 30,000 requests as in the row "requests" over 4
    connections, with 32 and with 256 in flight, after a run that does not count."""
    count = work.count(30_000)
    with ExitStack() as stack:
        nodes = {number: stack.enter_context(_node(work, number)) for number in WORKERS}
        for node in nodes.values():
            wire.one_record_requests(node.leaders, "records", count, IN_FLIGHT[0])
        for in_flight in IN_FLIGHT:
            for number, node in nodes.items():
                broker_s, client_s = usage.processor_seconds(node.pids), time.thread_time()
                seconds = wire.one_record_requests(node.leaders, "records", count, in_flight)
                broker_s, client_s = usage.processor_seconds(node.pids) - broker_s, time.thread_time() - client_s
                name = workers_name(in_flight, number)
                yield Sample(f"{name}: rate", count / seconds, "requests/s")
                yield Sample(f"{name}: broker", 1e6 * broker_s / count, "CPU µs")
                yield Sample(f"{name}: client", 1e6 * client_s / count, "CPU µs")
                yield Sample(f"{name}: memory", usage.memory(node.pids).pss_mb, "MB")
        for node in nodes.values():
            loads.check_count(node.servers, "records", PARTITIONS, (1 + len(IN_FLIGHT)) * (count + PARTITIONS))


@contextmanager
def _node(work: Work, workers: int) -> Iterator[_Node]:
    """Starts a node from a file of settings, because a LocalCluster has no workers."""
    port = free_range(3 * workers)
    grpc, kafka, controller = (f"127.0.0.1:{port + step * workers}" for step in range(3))
    with tempfile.TemporaryDirectory(prefix="klamm-workers-") as folder:
        settings = {
            **work.side.settings,
            "node.id": 1,
            "num.workers": workers,
            "controller.quorum.voters": f"1@{controller}",
            "http.listener": "none",
            "listeners": f"GRPC://{grpc},KAFKA://{kafka},CONTROLLER://{controller}",
            "log.dirs": f"{folder}/data",
            "metadata.log.dir": f"{folder}/metadata",
        }
        config = Path(folder, "node.properties")
        config.write_text("".join(f"{key}={value}\n" for key, value in settings.items()), encoding="utf-8")
        command = [str(work.python), "-P", "-m", "klamm.deploy.node", "--config", str(config), "--new-quorum"]
        log = Path(folder, "node.log")
        with (
            log.open("wb") as stderr,
            subprocess.Popen([*command, "--log-level", "ERROR"], stdout=subprocess.PIPE, stderr=stderr) as process,
        ):
            try:
                assert process.stdout is not None and process.stdout.readline().startswith(b"READY"), log.read_text()
                leaders = _create_topic(kafka, workers)
                children = [child.pid for child in psutil.Process(process.pid).children()]
                yield _Node(kafka, leaders, [process.pid, *children])
            finally:
                process.terminate()


def _create_topic(servers: str, workers: int) -> list[tuple[wire.Address, int]]:
    """Spreads a topic over all workers, and returns each partition with the address of its leader."""
    admin = loads.admin(servers)
    loads.wait_until(lambda: len(admin.list_topics(timeout=10).brokers) == workers, what="all workers")
    loads.create_topic(servers, "records", PARTITIONS, 1)
    addresses = {key: (each.host, each.port) for key, each in admin.list_topics(timeout=10).brokers.items()}
    return [(addresses[leader], number) for number, leader in loads.leaders(admin, "records").items()]


def partitions(work: Work) -> Iterator[Sample]:
    """Three idle nodes have more and more partitions, each with three replicas and one record."""
    with _cluster(work, 3) as own:
        total = 0
        for size in SIZES["partitions"]:
            added = max(1, work.times(size) - total)
            _add_partitions(own, added)
            total += added
            yield from _idle_costs(own, size_name(size, "partitions"))


def brokers(work: Work) -> Iterator[Sample]:
    """Idle clusters with 10 partitions for each broker, each with three replicas and one record. Three of the brokers
    are controllers too."""
    for size in SIZES["brokers"]:
        with _cluster(work, max(3, work.times(size))) as own:
            _add_partitions(own, 10 * len(own.cluster.addresses))
            yield from _idle_costs(own, size_name(size, "brokers"))


def clients(work: Work) -> Iterator[Sample]:
    """One node gets 10,000 requests as in the row "requests" from more and more connections. Each has one request in
    flight."""
    with _cluster(work, 1) as own:
        topic, pids, count, sent = own.topic(PARTITIONS), own.klamm.node_pids(), work.count(10_000), 0
        for size in SIZES["clients"]:
            connections = work.times(size)
            leaders = [(own.cluster.addresses[1], number % PARTITIONS) for number in range(connections)]
            before = usage.processor_seconds(pids)
            wire.one_record_requests(leaders, topic, count, connections)
            microseconds = 1e6 * (usage.processor_seconds(pids) - before) / (count + connections)
            yield from _costs(own, size_name(size, "clients"), microseconds, "µs for a request")
            sent += count + connections
        loads.check_count(own.servers, topic, PARTITIONS, sent)  # last, because its consumer creates a topic


def groups(work: Work) -> Iterator[Sample]:
    """One node has more and more classic groups of one member, which sends a heartbeat every 3 s. The members share 20
    connections. No heartbeat may be refused."""
    settings = {"group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "5"}
    with _cluster(work, 1, settings) as own, ExitStack() as stack:
        address = own.cluster.addresses[1]
        connections = [stack.enter_context(wire.connect(address)) for _ in range(GROUP_CONNECTIONS)]
        find_coordinator = partial(wire.call, connections[0], "find_coordinator", 2, key="group", key_type=0)
        loads.wait_until(lambda: not find_coordinator().error_code, what="a group coordinator")
        time.sleep(SETTLE_SECONDS)
        heartbeats: list[bytes] = []
        for size in SIZES["groups"]:
            while len(heartbeats) < work.times(size):
                heartbeats.append(_join_group(connections[0], f"group-{len(heartbeats)}"))
            percent = usage.percent_of_core(own.klamm.node_pids(), partial(_send_heartbeats, connections, heartbeats))
            for number in range(len(heartbeats)):
                if error := wire.receive(connections[number % GROUP_CONNECTIONS], "heartbeat", 2).error_code:
                    raise loads.ClientError(f"a heartbeat was refused with {error}")
            yield from _costs(own, size_name(size, "groups"), percent, "% of a core")


def _join_group(connection: socket.socket, group: str) -> bytes:
    """Joins a new group as its only member, and returns the member's heartbeat request."""
    subscription = ConsumerProtocolSubscription(topics=("records",)).encode()
    timeout = timedelta(minutes=10)  # the member sends no heartbeats while other groups join
    joined = wire.call(
        connection,
        "join_group",
        3,
        group_id=group,
        session_timeout=timeout,
        rebalance_timeout=timeout,
        member_id="",
        protocol_type="consumer",
        protocols=(part("join_group", 3, "JoinGroupRequestProtocol", name="range", metadata=subscription),),
    )
    member = {"group_id": group, "generation_id": joined.generation_id, "member_id": joined.member_id}
    assignment = part("sync_group", 2, "SyncGroupRequestAssignment", member_id=joined.member_id, assignment=b"a")
    synced = wire.call(connection, "sync_group", 2, assignments=(assignment,), **member)
    if error := joined.error_code or synced.error_code:
        raise loads.ClientError(f"{group} could not be joined: {error}")
    return wire.frame("heartbeat", 2, **member)


def _send_heartbeats(connections: Sequence[socket.socket], heartbeats: Sequence[bytes]) -> None:
    """Spreads the heartbeats evenly over one interval. The small responses wait in the sockets."""
    began = time.monotonic()
    for number, heartbeat in enumerate(heartbeats):
        connections[number % len(connections)].sendall(heartbeat)
        while time.monotonic() < began + HEARTBEAT_SECONDS * (number + 1) / len(heartbeats):
            time.sleep(0.005)


def _cluster(work: Work, size: int, settings: Mapping[str, str] | None = None) -> closing[Work]:
    return closing(replace(work.side, settings={**(settings or {}), **work.side.settings}).start_cluster(size))


def _add_partitions(work: Work, count: int) -> None:
    topic = work.topic(count, 3)
    added = [(topic, number) for number in range(count)]
    wire.record_in_each(work.servers, work.cluster.addresses, added, loads.WAIT_SECONDS_MAX)


def _idle_costs(work: Work, name: str) -> Iterator[Sample]:
    time.sleep(SETTLE_SECONDS)
    percent = usage.percent_of_core(work.klamm.node_pids(), lambda: time.sleep(IDLE_SECONDS))
    yield from _costs(work, name, percent, "% of a core, idle")


def _costs(work: Work, name: str, processor: float, unit: str) -> Iterator[Sample]:
    yield Sample(name, processor, unit)
    yield Sample(f"{name}: memory", usage.memory(work.klamm.node_pids()).pss_mb, "MB")
