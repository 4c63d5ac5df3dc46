"""Nodes that are far apart, and a client behind a very narrow link."""

import asyncio
import os
from pathlib import Path

import pytest
from harness.every_commit import commit_one_of_each_kind
from harness.network.cluster import Cluster
from harness.network.lab import CLIENT, NODES, Lab
from harness.waiting import WAIT_S
from klamm.client import Consumer, Producer


def test_brokers_find_a_distant_controller_and_replicate(tmp_path: Path) -> None:
    with (
        Lab() as lab,
        lab.impair(NODES, NODES, one_way=True, delay_ms=200),
        Cluster(lab, tmp_path, controllers=[3], brokers=[1, 2], secure=True) as cluster,
    ):
        cluster.create_topic("slow", [[1, 2]])
        with Producer(**cluster.sdk_settings()) as producer:
            assert producer.send("slow", b"record").get(WAIT_S).offset == 0


@pytest.mark.parametrize(("round_trip_ms", "settings"), [(400, {}), (1200, {"broker.session.timeout.ms": 10_000})])
def test_distant_nodes_elect_replicate_and_commit(round_trip_ms: int, settings: dict[str, int], tmp_path: Path) -> None:
    with (
        Lab() as lab,
        lab.impair(NODES, NODES, one_way=True, delay_ms=round_trip_ms / 2),
        Cluster(lab, tmp_path, settings=settings) as cluster,
    ):
        servers = cluster.sdk_settings()["bootstrap_servers"]
        asyncio.run(asyncio.wait_for(commit_one_of_each_kind(servers), 2 * WAIT_S))


def test_large_records_cross_a_link_of_one_megabit(tmp_path: Path) -> None:
    values = [os.urandom(1_000_000) for _ in range(3)]
    with (
        Lab(1) as lab,
        Cluster(lab, tmp_path, controllers=[1], brokers=[1]) as cluster,
        lab.impair(CLIENT, NODES, mbit=1, queue_ms=1000),
    ):
        cluster.create_topic("large")
        with Producer(**cluster.sdk_settings()) as producer:
            for value in values:
                producer.send("large", value, partition=0)
        with Consumer("large", **cluster.sdk_settings(), auto_offset_reset="earliest") as consumer:
            records = iter(consumer)
            assert [next(records).value for _ in values] == values
