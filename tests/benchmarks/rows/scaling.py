"""What a second worker gains, and what many partitions and groups cost."""

import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks import loads, usage, wire
from benchmarks.row import Sample, Work
from harness.free_ports import free_range
from harness.kafka_client import part
from klamm.proto.consumer_protocol import ConsumerProtocolSubscription

WORKERS: Final = (1, 2)
IN_FLIGHT: Final = 256
PARTITION_COUNTS: Final = (10, 3_000)
GROUP_COUNTS: Final = (10, 5_000)
BUSY: Final = "processor time"
MEMORY: Final = "memory"
PARTITIONS: Final = 4
SETTLE_SECONDS: Final = 2.0
"""The pause before a cluster counts as idle, in which it writes checkpoints and the like."""
IDLE_SECONDS: Final = 3.0
HEARTBEAT_SECONDS: Final = 3.0
GROUP_CONNECTIONS: Final = 20


class _Node(NamedTuple):
    servers: str
    leaders: list[tuple[wire.Address, int]]


def workers(work: Work) -> Iterator[Sample]:
    """A node with one worker, and then a node with two, gets 100,000 requests with one record of 100 B and acks=1. They
    come over 4 connections, with 256 in flight, after 10,000 that do not count."""
    warm_up = work.count(10_000)
    count = work.count(100_000)
    for number in WORKERS:
        with _node(work, number) as node:
            wire.one_record_requests(node.leaders, "records", warm_up, IN_FLIGHT)
            seconds = wire.one_record_requests(node.leaders, "records", count, IN_FLIGHT)
            loads.check_count(node.servers, "records", PARTITIONS, warm_up + count + 2 * PARTITIONS)
        yield Sample(f"num.workers={number}", count / seconds, "requests/s")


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
                yield _Node(kafka, leaders)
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
    total = 0
    for size in PARTITION_COUNTS:
        added = max(1, work.times(size) - total)
        _add_partitions(work, added)
        total += added
        yield from _idle_costs(work, size)


def groups(work: Work) -> Iterator[Sample]:
    """One node has more and more classic groups of one member, which sends a heartbeat every 3 s. The members share 20
    connections. No heartbeat may be refused."""
    with ExitStack() as stack:
        connections = [stack.enter_context(wire.connect(work.cluster.addresses[1])) for _ in range(GROUP_CONNECTIONS)]
        heartbeats: list[bytes] = []
        wire.committed_offsets(connections[0], "group-0")  # creates __consumer_offsets
        time.sleep(SETTLE_SECONDS)
        for size in GROUP_COUNTS:
            while len(heartbeats) < work.times(size):
                heartbeats.append(_join_group(connections[0], f"group-{len(heartbeats)}"))
            percent = usage.percent_of_core(work.klamm.node_pids(), partial(_send_heartbeats, connections, heartbeats))
            for number in range(len(heartbeats)):
                if error := wire.receive(connections[number % GROUP_CONNECTIONS], "heartbeat", 2).error_code:
                    raise loads.ClientError(f"a heartbeat was refused with {error}")
            yield from _costs(work, size, percent)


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


def _add_partitions(work: Work, count: int) -> None:
    topic = work.topic(count, 3)
    added = [(topic, number) for number in range(count)]
    wire.record_in_each(work.servers, work.cluster.addresses, added, loads.WAIT_SECONDS_MAX)


def _idle_costs(work: Work, size: int) -> Iterator[Sample]:
    time.sleep(SETTLE_SECONDS)
    percent = usage.percent_of_core(work.klamm.node_pids(), lambda: time.sleep(IDLE_SECONDS))
    yield from _costs(work, size, percent)


def _costs(work: Work, size: int, percent: float) -> Iterator[Sample]:
    yield Sample(f"{size}: {BUSY}", percent, "% of a core")
    yield Sample(f"{size}: {MEMORY}", work.memory_mb(), "MB")
