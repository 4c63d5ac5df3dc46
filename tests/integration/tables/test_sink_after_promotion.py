"""One table follows its topic to a standby and back."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext
from pathlib import Path

import pytest
from harness.migration import migrate
from harness.waiting import WAIT_S, wait_for
from klamm.client import Admin, Producer
from klamm.deploy.local import LocalCluster
from klamm.tables import sink
from klamm.tables.iceberg import SinkError
from klamm.tables.iceberg.catalog import open_catalog
from klamm.testing import Kit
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


@pytest.mark.parametrize("is_behind", [False, True])
def test_an_upsert_that_may_have_missed_a_tombstone_stops_at_the_copy(tmp_path: Path, is_behind: bool) -> None:
    settings = {"cleanup.policy": "compact", "delete.retention.ms": 1}
    with (
        LocalCluster(1, 1, combined=True, spare=False, testing=True) as primary,
        LocalCluster(1, 1, combined=True, spare=False) as standby,
        Kit(primary) as kit,
    ):
        orders = kit.topic("orders", settings=settings)
        orders.seed([b"first"], key=b"ann")
        sink("orders", tmp_path, until_end=True, bootstrap_servers=primary.bootstrap_servers)
        if is_behind:
            orders.seed([None], key=b"ann")
            orders.seed([b"second"], key=b"bob")
            kit.time.advance(days=31)  # for so long, the sink's group holds the tombstone
            assert [record.key for record in orders.records()] == [b"bob"]
        migrate("copy", "--once", source=primary.kafka_bootstrap_servers, target=standby.bootstrap_servers)
        migrate("promote", "--force", "--yes", "*", source=None, target=standby.bootstrap_servers)

        for _ in range(2):
            with pytest.raises(SinkError, match="removed tombstones") if is_behind else nullcontext():
                sink("orders", tmp_path, until_end=True, bootstrap_servers=standby.bootstrap_servers)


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
