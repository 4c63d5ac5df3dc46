"""One broker with one worker and with two, by turns, under a client that costs next to nothing."""

from __future__ import annotations

import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final, NamedTuple

import psutil
from benchmarks.one_record_requests import send_to
from benchmarks.scaling.usage import Usage
from harness.free_ports import free_range
from harness.waiting import wait_for
from klamm.client import Admin, NewTopic, TopicPartition

COUNTS: Final = (1, 2)
IN_FLIGHT: Final = (32, 256)
REQUESTS: Final = 30_000
_PARTITIONS: Final = 4
_TOPIC: Final = "t"


class Sample(NamedTuple):
    """One run."""

    requests_per_s: float
    broker_us: float  # processor time for a request
    client_us: float
    memory_mb: float


class Broker(NamedTuple):
    """A running node."""

    servers: str
    leaders: list[tuple[str, int]]
    usage: Usage


def measure(rounds: int) -> dict[tuple[int, int], list[Sample]]:
    """The samples by requests in flight and number of workers."""
    samples: dict[tuple[int, int], list[Sample]] = {}
    with ExitStack() as stack:
        brokers = {count: stack.enter_context(_broker(count)) for count in COUNTS}
        for broker in brokers.values():
            _run(broker, IN_FLIGHT[0])  # the first requests import what they need
        for number in range(rounds):
            for in_flight in IN_FLIGHT:
                for count in COUNTS[:: -1 if number % 2 else 1]:
                    samples.setdefault((in_flight, count), []).append(_run(brokers[count], in_flight))
    return samples


def _run(broker: Broker, in_flight: int) -> Sample:
    before = _record_count(broker)
    broker_s, client_s = broker.usage.processor_s(), time.thread_time()
    seconds = send_to(broker.leaders, _TOPIC, REQUESTS, in_flight)
    broker_s, client_s = broker.usage.processor_s() - broker_s, time.thread_time() - client_s
    assert _record_count(broker) - before == REQUESTS + _PARTITIONS, "each request has appended its record"
    return Sample(REQUESTS / seconds, 1e6 * broker_s / REQUESTS, 1e6 * client_s / REQUESTS, broker.usage.memory_mb())


def _record_count(broker: Broker) -> int:
    with Admin(bootstrap_servers=broker.servers) as admin:
        ends = admin.list_offsets({TopicPartition(_TOPIC, number): -1 for number in range(_PARTITIONS)})
    return sum(end.offset for end in ends.values() if end is not None)


@contextmanager
def _broker(workers: int) -> Iterator[Broker]:
    port = free_range(3 * workers)
    grpc, kafka, controller = (f"127.0.0.1:{port + step * workers}" for step in range(3))
    with tempfile.TemporaryDirectory(prefix="klamm-workers-") as folder:
        config = Path(folder, "node.properties")
        config.write_text(
            f"node.id=1\nnum.workers={workers}\ncontroller.quorum.voters=1@{controller}\nhttp.listener=none\n"
            f"listeners=GRPC://{grpc},KAFKA://{kafka},CONTROLLER://{controller}\n"
            f"log.dirs={folder}/data\nmetadata.log.dir={folder}/metadata\n"
        )
        command = [sys.executable, "-P", "-m", "klamm.deploy.node", "--config", str(config), "--new-quorum"]
        with subprocess.Popen([*command, "--log-level", "ERROR"], stdout=subprocess.PIPE) as process:
            try:
                assert process.stdout is not None and process.stdout.readline().startswith(b"READY")
                children = [child.pid for child in psutil.Process(process.pid).children()]
                yield Broker(grpc, _create_topic(grpc, workers), Usage([process.pid, *children]))
            finally:
                process.terminate()


def _create_topic(servers: str, workers: int) -> list[tuple[str, int]]:
    with Admin(bootstrap_servers=servers) as admin:
        wait_for(lambda: sum(not each.fenced for each in admin.describe_cluster().brokers) == workers)
        admin.create_topics([NewTopic(_TOPIC, _PARTITIONS, 1)])
        addresses = {each.broker_id: each.endpoints["KAFKA"] for each in admin.describe_cluster().brokers}
        partitions = admin.describe_topics([_TOPIC])[0].partitions
    return [(addresses[each.replicas[0]], each.partition) for each in partitions]
