"""A scan or a sink has all the records that it promises, or it fails."""

import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from harness.iceberg import read_twice
from klamm.client import Admin, NewTopic, Producer, ShareConsumer, TopicPartition, errors
from klamm.tables import SinkError, scan, sink
from klamm.testing import Kit


class Topic:
    """The topic `t`, and a folder for its table."""

    def __init__(self, kit: Kit, admin: Admin, producer: Producer, lake: Path) -> None:
        self.kit = kit
        self.admin = admin
        self.producer = producer
        self.lake = lake
        self.link = {"bootstrap_servers": kit.grpc_bootstrap_servers, "registry_url": ""}

    def create(self, partitions: int = 1, policy: str = "delete") -> None:
        self.admin.create_topics([NewTopic("t", partitions, 1, topic_configs={"cleanup.policy": policy})])

    def send(self, number: int, value: Any, **options: Any) -> None:
        data = None if value is None else json.dumps(value).encode()
        self.producer.send("t", data, key=b"%d" % number, **options).get()

    def change(self, number: int, mark: str, partition: int = 0, lsn: int = 100) -> None:
        source = {"name": "shop", "table": "orders", "lsn": lsn, "snapshot": mark}
        event = {"before": None, "after": {"id": number}, "source": source, "op": "c" if mark == "false" else "r"}
        self.send(number, event, partition=partition)

    def trim(self, offset: int, partition: int = 0) -> None:
        self.admin.delete_records({TopicPartition("t", partition): offset})

    def expire_tombstones(self) -> None:
        self.kit.time.advance(days=2)
        self.kit.time.advance(days=2)

    def scanned(self, **options: Any) -> list[int]:
        return sorted(scan("t", **options, **self.link).reader().read_all()["id"].to_pylist())

    def copied(self, **options: Any) -> list[int]:
        sink("t", self.lake, until_end=True, **options, **self.link)
        return sorted(number for (number,) in read_twice(self.lake / "t", "id"))


@pytest.fixture
def topic(tmp_path: Path) -> Iterator[Topic]:
    with Kit(brokers=1, settings={"offsets.topic.num.partitions": 1}) as kit:
        servers = kit.grpc_bootstrap_servers
        with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers) as producer:
            yield Topic(kit, admin, producer, tmp_path / "lake")


def test_a_retry_of_a_queue_is_no_further_row(topic: Topic) -> None:
    topic.create()
    topic.send(1, {"id": 1})
    servers = topic.kit.grpc_bootstrap_servers
    with ShareConsumer("t", group_id="receipts", consumer_timeout_ms=20_000, bootstrap_servers=servers) as queue:
        for job in queue:
            if job.delivery_count == 2:
                job.accept().get()
                break
            job.release("the mail server is down").get()
            topic.kit.time.advance(minutes=1)
    assert scan("t", **topic.link).ranges == {TopicPartition("t", 0): (0, 2)}
    assert topic.scanned() == topic.scanned(offset="-1") == topic.copied() == [1]


def test_a_range_of_time_has_each_record_whose_timestamp_lies_in_it(topic: Topic) -> None:
    topic.create(partitions=2)
    start_ms = time.time_ns() // 10**6 - 60_000
    for number, delay_ms in enumerate([-1, 0, 10, -5, 9, 20, 5, 30]):
        value = {"id": number} if 0 <= delay_ms < 10 else {"id": "outside", "other": 1}
        topic.send(number, value, partition=0, timestamp_ms=start_ms + delay_ms)
    topic.send(8, {"id": "outside"}, partition=1, timestamp_ms=start_ms + 50)
    topic.send(9, {"id": 9}, partition=1, timestamp_ms=start_ms + 1)

    times = f"@{start_ms}:{start_ms + 10}"
    assert topic.scanned(offset=times) == topic.scanned(offset=times, latest=True) == [1, 4, 6, 9]
    whole = scan("t", offset=times, **topic.link)
    assert "other" not in whole.schema.names
    assert sorted(number for part in whole.split(3) for number in pa.table(part)["id"].to_pylist()) == [1, 4, 6, 9]
    assert len(pa.table(scan("t", offset=f"@{start_ms}", raw=True, **topic.link))) == 8


def test_a_scan_from_a_deleted_offset_fails(topic: Topic) -> None:
    topic.create()
    for number in range(3):
        topic.send(number, {"id": number})
    topic.trim(2)
    with pytest.raises(errors.OffsetOutOfRangeError, match="deleted"):
        topic.scanned(offset="1:3")
    assert topic.scanned(offset="2:3") == topic.scanned() == topic.scanned(latest=True) == [2]


@pytest.mark.parametrize("partition", [0, 1])
def test_a_copy_fails_without_the_start_of_its_snapshot(topic: Topic, partition: int) -> None:
    topic.create(partitions=2)
    topic.change(1, "first")
    topic.change(2, "true", partition=1)
    topic.change(3, "last")
    topic.change(4, "false", lsn=200)
    topic.trim(1, partition)
    with pytest.raises(errors.OffsetOutOfRangeError, match="new snapshot"):
        topic.scanned(latest=True)
    for _ in range(2):
        with pytest.raises(SinkError, match="new snapshot"):
            topic.copied(upsert=True)
    remaining = [2, 3, 4] if partition == 0 else [1, 3, 4]
    assert topic.scanned(latest=True, offset="@-1d:end") == topic.copied(upsert=True, skip_missing=True) == remaining


def test_a_table_that_began_on_an_emptied_topic_fails_at_its_first_event(topic: Topic) -> None:
    topic.create()
    topic.change(1, "last")
    topic.trim(1)
    sink("t", topic.lake, until_end=True, upsert=True, **topic.link)
    topic.change(2, "false", lsn=200)
    with pytest.raises(SinkError, match="new snapshot"):
        topic.copied(upsert=True)


def test_deleted_events_do_no_harm_to_a_table_that_has_them_or_before_a_later_snapshot(topic: Topic) -> None:
    topic.create()
    topic.change(1, "first")
    topic.change(2, "last")
    assert topic.copied(upsert=True) == [1, 2]
    topic.trim(2)
    topic.change(3, "false", lsn=200)
    assert topic.copied(upsert=True) == [1, 2, 3]

    for number, mark in ((1, "first"), (2, "true"), (3, "last")):
        topic.change(number, mark, lsn=300)
    topic.lake = topic.lake.with_name("second")
    assert topic.scanned(latest=True) == topic.copied(upsert=True) == [1, 2, 3]


def test_an_upsert_stops_if_it_has_missed_a_tombstone_but_not_after_a_mere_pause(topic: Topic) -> None:
    topic.create(policy="compact")
    topic.send(1, {"id": 1})
    assert topic.copied() == [1]
    topic.send(2, {"id": 2})
    topic.expire_tombstones()
    assert topic.copied() == [1, 2]

    topic.send(1, None)
    topic.expire_tombstones()
    topic.send(3, {"id": 3})
    with pytest.raises(SinkError, match=r"tombstones of t-0 .* new table"):
        topic.copied()
    assert topic.copied(skip_missing=True) == topic.copied() == [1, 2, 3]


def test_a_new_table_needs_no_tombstone_that_was_removed_before_it_began(topic: Topic) -> None:
    topic.create(policy="compact")
    topic.send(1, {"id": 1})
    topic.send(2, {"id": 2})
    topic.send(1, None)
    topic.expire_tombstones()
    topic.send(3, {"id": 3})
    assert topic.copied() == [2, 3]
