"""One table follows its topic to a standby and back."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
from harness.migration import migrate
from harness.waiting import WAIT_S, wait_for
from klamm.client import Admin, Producer
from klamm.deploy.local import LocalCluster
from klamm.tables import sink
from klamm.tables.iceberg import SinkError
from klamm.tables.iceberg.catalog import open_catalog
from klamm.testing.relay import Relay


def write(cluster: LocalCluster, *values: bytes) -> None:
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for value in values:
            producer.send("orders", value, partition=0).get(WAIT_S)


def values_in(lake: Path) -> list[object]:
    rows = open_catalog(lake).load_table("default.orders").scan().to_arrow().sort_by("_timestamp")
    return list(rows["_value"].to_pylist())


def test_the_table_follows_promotions_and_refuses_the_topic_that_it_has_left(tmp_path: Path) -> None:
    with (
        LocalCluster(1, 1, combined=True, spare=False) as primary,
        LocalCluster(1, 1, combined=True, spare=False) as standby,
    ):
        write(primary, b"first")
        sink("orders", tmp_path, until_end=True, bootstrap_servers=primary.bootstrap_servers)

        migrate("copy", "--once", source=primary.kafka_bootstrap_servers, target=standby.bootstrap_servers)
        migrate("promote", "--force", "--yes", "*", source=None, target=standby.bootstrap_servers)
        write(standby, b"second")
        sink("orders", tmp_path, until_end=True, kafka={"bootstrap.servers": standby.kafka_bootstrap_servers})

        write(primary, b"stray", b"stray")
        with pytest.raises(SinkError, match="another cluster"):
            sink("orders", tmp_path, until_end=True, bootstrap_servers=primary.bootstrap_servers)

        with Admin(bootstrap_servers=primary.bootstrap_servers) as admin:
            admin.delete_topics(["orders"])
        for words in (("copy", "--once"), ("promote", "--quiet-seconds=0", "*")):
            migrate(*words, source=standby.kafka_bootstrap_servers, target=primary.bootstrap_servers)
        write(primary, b"third")
        sink("orders", tmp_path, until_end=True, bootstrap_servers=primary.bootstrap_servers)

    assert values_in(tmp_path) == [b"first", b"second", b"third"]


def test_a_running_sink_follows_its_address_to_the_promoted_standby(tmp_path: Path) -> None:
    stop = threading.Event()
    with (
        LocalCluster(1, 1, combined=True, spare=False) as primary,
        LocalCluster(1, 1, combined=True, spare=False) as standby,
        closing(Relay(lambda: [cluster.layout.brokers[0].port for cluster in (primary, standby)])) as relay,
        ThreadPoolExecutor(1) as thread,
    ):
        write(primary, b"first")
        sink("orders", tmp_path, until_end=True, bootstrap_servers=relay.address)
        migrate("copy", "--once", source=primary.kafka_bootstrap_servers, target=standby.bootstrap_servers)
        running = thread.submit(sink, "orders", tmp_path, every_s=0.5, stop=stop, bootstrap_servers=relay.address)
        try:
            write(primary, b"lost")
            wait_for(lambda: b"lost" in values_in(tmp_path))
            migrate("promote", "--force", "--yes", "*", source=None, target=standby.bootstrap_servers)
            write(standby, b"second")
            primary.kill(1)
            wait_for(lambda: running.done() or b"second" in values_in(tmp_path))
        finally:
            stop.set()
        running.result()

    assert values_in(tmp_path) == [b"first", b"lost", b"second"]
