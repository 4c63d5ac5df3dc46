"""With TLS and logins, two libraries write and read, a copier commits transactions, and a worker takes jobs.

All of them carry on through each fault, and no acknowledged record is lost, doubled or reordered.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.network.clients import CONFLUENT, SDK
from harness.network.cluster import Cluster
from harness.network.lab import ALL, CLIENT, NODES, Lab
from harness.network.services import Copier, Worker
from harness.network.traffic import RECORDS_PER_SECOND, Traffic
from harness.waiting import wait_for

RECORD_BYTES = 2000
"""A record needs more than one packet."""
RECORDS_PER_FAULT = 4 * RECORDS_PER_SECOND


@contextmanager
def checked_programs(cluster: Cluster) -> Iterator[Callable[[], None]]:
    """Runs all programs, and checks their records at the end. Yields a function that waits for progress of each."""
    with (
        Traffic(cluster, SDK, size=RECORD_BYTES) as sdk,
        Traffic(cluster, CONFLUENT, size=RECORD_BYTES) as confluent,
        Copier(cluster, confluent) as copier,
        Worker(cluster, sdk) as worker,
    ):

        def wait_for_progress() -> None:
            since = time.monotonic()
            wait_for(lambda: all(traffic.has_progressed(since, RECORDS_PER_FAULT) for traffic in (sdk, confluent)))
            copier.wait_for_progress()
            worker.wait_for_progress()

        copier.wait_for_progress()
        worker.wait_for_progress()
        yield wait_for_progress
        cluster.wait_until_in_sync()
        for program in (sdk, confluent, copier, worker):
            program.check()
    wait_for(lambda: cluster.klamm("status").returncode == 0)


def test_on_delayed_lossy_and_narrow_links(tmp_path: Path) -> None:
    with Lab() as lab, Cluster(lab, tmp_path, secure=True) as cluster, checked_programs(cluster) as wait_for_progress:
        with lab.impair(ALL, ALL, one_way=True, delay_ms=30, jitter_ms=20):
            wait_for_progress()
        with lab.impair(ALL, ALL, one_way=True, delay_ms=40, loss=0.05):
            wait_for_progress()
        with lab.impair(NODES, NODES, one_way=True, loss=0.1):
            wait_for_progress()
        with lab.impair(1, ALL, mbit=2), lab.impair(CLIENT, NODES, mbit=2):
            wait_for_progress()


def test_on_broken_links_and_reset_connections(tmp_path: Path) -> None:
    with Lab() as lab, Cluster(lab, tmp_path, secure=True) as cluster, checked_programs(cluster) as wait_for_progress:
        with lab.break_links(cluster.active_controller(), NODES):
            wait_for_progress()
        cluster.wait_until_in_sync()
        one, other = set(cluster.brokers) - {cluster.active_controller()}
        with lab.break_links(one, other, one_way=True):
            wait_for_progress()
        cluster.wait_until_in_sync()
        lab.forget(ALL, ALL, reset=True)
        wait_for_progress()


def test_when_responses_are_lost_and_clients_send_again(tmp_path: Path) -> None:
    with Lab() as lab, Cluster(lab, tmp_path, secure=True) as cluster, checked_programs(cluster) as wait_for_progress:
        for broker in cluster.brokers:
            with lab.break_links(broker, CLIENT, one_way=True):
                enough = lab.counts().dropped_packets + 30
                wait_for(lambda enough=enough: lab.counts().dropped_packets >= enough)
                lab.forget(broker, CLIENT, reset=True)
            wait_for_progress()
