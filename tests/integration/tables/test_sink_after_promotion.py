"""One table follows its topic to a standby and back."""

from __future__ import annotations

from pathlib import Path

import pytest
from harness.migration import migrate
from klamm.client import Admin, Producer
from klamm.deploy.local import LocalCluster
from klamm.tables import sink
from klamm.tables.iceberg import SinkError
from klamm.tables.iceberg.catalog import open_catalog

pytestmark = [pytest.mark.integration, pytest.mark.full]


def write(cluster: LocalCluster, *values: bytes) -> None:
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for value in values:
            producer.send("orders", value, partition=0).get(30)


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

    rows = open_catalog(tmp_path).load_table("default.orders").scan().to_arrow().sort_by("_offset")
    assert rows["_value"].to_pylist() == [b"first", b"second", b"third"]
