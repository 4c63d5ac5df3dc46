"""Both kinds of source read the same rows from a real broker."""

import copy
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any
from unittest.mock import patch

import pytest
from harness.waiting import wait_for
from klamm.client import Admin, ConsumerRebalanceListener, NewTopic, Producer, TopicPartition, errors
from klamm.client.network.fixture_guard import WrongClusterError, only_cluster
from klamm.client.reading import offsets_of_range, partitions_of
from klamm.client.record_range import parse_offset_range
from klamm.deploy.local import LocalCluster
from klamm.tables import scan
from klamm.tables.connection import Connection
from klamm.tables.raw import RAW
from klamm.tables.source import read_ranges

FIRST, SECOND = TopicPartition("orders", 0), TopicPartition("orders", 1)
HEADERS = [("a", b"1"), ("a", None)]


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    """Each partition has records at offsets 0 to 4, a marker, an aborted record and its marker. Offset 0 of the second
    one is deleted.
    """
    with LocalCluster(1, 1) as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("orders", 2), NewTopic("keys", 1, topic_configs={"cleanup.policy": "compact"})])
        with Producer(bootstrap_servers=cluster.bootstrap_servers, transactional_id="t") as producer:
            producer.init_transactions()
            for count, end in ((5, producer.commit_transaction), (1, producer.abort_transaction)):
                producer.begin_transaction()
                for partition in range(2):
                    for number in range(count):
                        value, key, headers = (b"v", b"", HEADERS) if number else (None, None, None)
                        producer.send("orders", value, key=key, headers=headers, partition=partition)
                producer.flush()
                end()
        with Connection(bootstrap_servers=cluster.bootstrap_servers).source() as source:
            wait_for(lambda: source.end_offsets([FIRST, SECOND]) == {FIRST: 8, SECOND: 8})
        admin.delete_records({SECOND: 1})
        yield cluster


@pytest.fixture(params=["sdk", "kafka"])
def connect(cluster: LocalCluster, request: pytest.FixtureRequest) -> Callable[..., Any]:
    if request.param == "sdk":
        return partial(Connection(bootstrap_servers=cluster.bootstrap_servers).source, fetch_max_wait_ms=10)
    return Connection(kafka={"bootstrap.servers": cluster.kafka_bootstrap_servers, "fetch.wait.max.ms": 10}).source


def rows(source: Any, ranges: dict[TopicPartition, tuple[int, int]]) -> list[dict[str, Any]]:
    batches = list(read_ranges(source, ranges))
    assert all(batch.schema == RAW and batch.num_rows for batch in batches)
    return sorted((row for batch in batches for row in batch.to_pylist()), key=lambda row: row["_partition"])


def test_ranges_end_by_position(connect: Callable[..., Any], capfd: pytest.CaptureFixture[str]) -> None:
    with connect() as source:
        names = partitions_of(source, ["orders"], ())
        last_two = offsets_of_range(source, names, parse_offset_range("-2:end", 0))
        assert last_two == ({FIRST: 3, SECOND: 3}, {FIRST: 8, SECOND: 8})
        assert offsets_of_range(source, names, parse_offset_range("@0:9999999999999", 0))[0] == {FIRST: 0, SECOND: 1}
        for _ in range(2):
            found = rows(source, {FIRST: (0, 8), SECOND: (2, 4)})
            assert [row["_offset"] for row in found] == [0, 1, 2, 3, 4, 2, 3]
        assert [(row["_key"], row["_value"], row["_headers"]) for row in found[:2]] == [
            (None, None, []),
            (b"", b"v", [{"name": name, "value": value} for name, value in HEADERS]),
        ]
        assert rows(source, {FIRST: (5, 7), SECOND: (3, 3)}) == []
        with pytest.raises(errors.OffsetOutOfRangeError):
            rows(source, {FIRST: (0, 8), SECOND: (0, 8)})
        source.api_timeout_ms = 100
        with pytest.raises(errors.KafkaTimeoutError):
            rows(source, {FIRST: (0, 9)})
    assert capfd.readouterr().err == ""


def test_topics_are_described(connect: Callable[..., Any], cluster: LocalCluster) -> None:
    with connect() as source, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        assert source.topic_id("orders") == str(admin.describe_topics(["orders"])[0].topic_id)
        assert source.topic_settings("orders")["cleanup.policy"] == "delete"
        assert "compact" in source.topic_settings("keys")["cleanup.policy"]
        for ask in (source.topic_id, source.topic_settings, lambda name: partitions_of(source, [name], ())):
            with pytest.raises(errors.UnknownTopicOrPartitionError):
                ask("missing")


def test_the_reader_of_the_compiled_build_gets_the_same_rows(cluster: LocalCluster) -> None:
    ranges = {FIRST: (0, 8), SECOND: (2, 4)}
    with Connection(bootstrap_servers=cluster.bootstrap_servers).source(fetch_max_wait_ms=10) as source:
        with patch("klamm.tables.source.is_compiled", lambda: False):
            expected = rows(source, ranges)
        with patch("klamm.tables.source.is_compiled", lambda: True):
            assert rows(source, ranges) == expected
            assert rows(source, {FIRST: (5, 7)}) == []
    assert len(expected) == 7


def test_committed_offsets_are_read_back(connect: Callable[..., Any], request: pytest.FixtureRequest) -> None:
    with connect(group_id=request.node.name) as source:
        source.assign([FIRST])
        assert source.committed(FIRST) is None
        source.commit({FIRST: 3})
        assert source.committed(FIRST) == 3


def test_a_member_starts_where_its_listener_says(connect: Callable[..., Any], request: pytest.FixtureRequest) -> None:
    class Start(ConsumerRebalanceListener):
        def on_partitions_assigned(self, assigned: set[TopicPartition]) -> None:
            for name in assigned:
                source.seek(name, 4)

    offsets = []

    def is_at_end() -> bool:
        if (batch := source.poll_batch(50)) is not None:
            offsets.extend(batch["_offset"].to_pylist())
        return [source.position(name) for name in source.assignment()] == [8, 8]

    with connect(group_id=request.node.name) as source:
        source.subscribe(["orders"], listener=Start())
        wait_for(is_at_end)
        source.commit({FIRST: 8})
    assert offsets == [4, 4]


def test_a_scan_without_an_address_from_before_a_test_reads_no_other_cluster(cluster, monkeypatch):
    monkeypatch.setenv("KLAMM_BOOTSTRAP_SERVERS", cluster.bootstrap_servers)
    early = scan("orders", raw=True)
    named = scan("orders", raw=True, bootstrap_servers=cluster.bootstrap_servers)
    with only_cluster("fixture.invalid:1"):
        assert named.reader().read_all().num_rows == 9
        for unnamed in (early, copy.deepcopy(early)):
            with pytest.raises(WrongClusterError):
                unnamed.reader().read_all()
