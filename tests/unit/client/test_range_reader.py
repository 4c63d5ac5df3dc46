"""`read` and `async_read` return all of a range or raise."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest
from harness.fake_broker import FakeCluster, StoredBatch
from harness.fake_orders import cluster_with_orders, fill, offsets
from harness.waiting import wait_for
from klamm.broker.delays.ladder import batch_of, body_of
from klamm.client import (
    BadRecordError,
    ConsumerRecord,
    KafkaConfigurationError,
    KafkaError,
    KafkaTimeoutError,
    OffsetOutOfRangeError,
    Producer,
    RetriableError,
    UnknownTopicOrPartitionError,
    async_read,
    read,
)
from klamm.client.consumer import _open_consumers
from klamm.client.network.loop_thread import loop_thread
from klamm.proto.records.batch import RETRY_FLAG, set_offset_and_epoch

pytestmark = pytest.mark.job("slow")

type ReadAll = Callable[..., list[ConsumerRecord]]
NOON = 1_769_860_800_000  # 2026-01-31T12:00:00Z
HOUR = 3_600_000
ONE_BATCH: dict[str, Any] = {"max_partition_fetch_bytes": 1}


@dataclass
class Order:
    item: str


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeCluster]:
    with cluster_with_orders(partitions=2) as cluster:
        monkeypatch.setenv("KLAMM_BOOTSTRAP_SERVERS", cluster.bootstrap_servers)
        before = set(_open_consumers)
        yield cluster
        assert set(_open_consumers) <= before


@pytest.fixture(params=["read", "async_read"])
def read_all(request: pytest.FixtureRequest, cluster: FakeCluster) -> ReadAll:
    async def collect(topic: str, arguments: dict[str, Any]) -> list[ConsumerRecord]:
        return [record async for record in async_read(topic, **arguments)]

    def read_all(topic: str = "orders", **arguments: Any) -> list[ConsumerRecord]:
        if request.param != "read":
            return asyncio.run(collect(topic, arguments))
        with closing(read(topic, **arguments)) as records:  # after a bad record, it could go on
            return list(records)

    return read_all


def send(*records: tuple[bytes, int]) -> None:
    with Producer() as producer:
        for value, timestamp in records:
            producer.send("orders", value, partition=0, timestamp_ms=timestamp)


def test_ranges_of_offsets(cluster: FakeCluster, read_all: ReadAll) -> None:
    assert read_all() == []
    fill(cluster, 0, 25)
    fill(cluster, 1, 2)
    assert len(read_all()) == 27
    assert offsets(read_all(partitions=[0])) == list(range(25))
    assert offsets(read_all(offset="5:7")) == [5, 6]
    assert offsets(read_all(offset="-3", partitions=[0])) == [22, 23, 24]
    assert read_all(partitions=[]) == []


def test_the_range_ends_at_the_records_of_the_call(cluster: FakeCluster) -> None:
    fill(cluster, 0, 3)
    records = read("orders", offset="start")
    fill(cluster, 0, 3)
    assert offsets(list(records)) == [0, 1, 2]


def test_a_range_of_time_has_all_its_records_and_decodes_no_others(read_all: ReadAll) -> None:
    send(
        (b'{"item": "tea"}', NOON),
        (b"bad", NOON + HOUR),
        (b"bad", NOON - 1),
        (b'{"item": "milk"}', NOON + HOUR - 1),
        (b"bad", NOON + 2 * HOUR),
    )
    records = read_all(offset="@2026-01-31T12:00Z:1h", value_type=Order)
    assert [record.value for record in records] == [Order("tea"), Order("milk")]
    assert offsets(read_all(offset="@2026-01-31T12:00Z")) == [0, 1, 3, 4]
    assert offsets(read_all(offset="@:2026-01-31T12:00Z")) == [2]
    assert [record.value for record in read_all(offset="-2:-1", value_type=Order)] == [Order("milk")]
    with pytest.raises(BadRecordError, match="offset 1 of orders-0"):
        read_all(value_type=Order)


def test_a_range_can_have_datetimes(read_all: ReadAll) -> None:
    send((b"", NOON - 1), (b"", NOON), (b"", NOON + HOUR))
    noon = datetime(2026, 1, 31, 13, tzinfo=timezone(timedelta(hours=1)))
    assert offsets(read_all(offset=noon)) == offsets(read_all(offset=(noon, None))) == [1, 2]
    assert offsets(read_all(offset=(noon, noon + timedelta(hours=1)))) == [1]
    assert offsets(read_all(offset=(None, noon))) == [0]
    with pytest.raises(ValueError, match="ends before it starts"):
        read_all(offset=(noon, noon - timedelta(hours=1)))
    for mistake in (noon.date(), (noon, timedelta(hours=1))):
        with pytest.raises(ValueError, match="a datetime with a zone"):
            read_all(offset=mistake)


@pytest.mark.usefixtures("cluster")
@pytest.mark.parametrize("function", [read, async_read])
async def test_a_read_goes_on_after_a_bad_record_and_repeats_one_that_is_not_at_fault(function: Any) -> None:
    send((b"1", NOON), (b"bad", NOON), (b"3", NOON), (b"4", NOON))
    outages = [RetriableError("the registry is down")]

    def number_of(data: bytes) -> int:
        if data == b"3" and outages:
            raise outages.pop()
        return int(data)

    records = function("orders", value_deserializer=number_of)
    outcomes: list[object] = []
    while None not in outcomes:
        try:
            record = next(records, None) if function is read else await anext(records, None)
            outcomes.append(record and record.value)
        except KafkaError as error:
            outcomes.append(type(error))
    assert outcomes == [1, BadRecordError, RetriableError, 3, 4, None]


def test_the_retries_of_a_queue_are_left_out(cluster: FakeCluster, read_all: ReadAll) -> None:
    partition = cluster.partition("orders", 0)
    for offset in (1, 3):
        fill(cluster, 0, 1)
        retry = bytearray(batch_of([body_of(0, None, b"job", [])], 1, RETRY_FLAG))
        set_offset_and_epoch(retry, offset, 0)
        partition.batches.append(StoredBatch(offset, offset + 1, 0, 1, bytes(retry)))
        partition.end_offset += 1
    assert offsets(read_all()) == [0, 2]
    assert offsets(read_all(offset="-1")) == [2]


def test_a_start_that_was_deleted_is_an_error(cluster: FakeCluster, read_all: ReadAll) -> None:
    fill(cluster, 0, 12)
    cluster.partition("orders", 0).log_start_offset = 10
    with pytest.raises(OffsetOutOfRangeError, match="starts at offset 9, but the records of orders-0 before offset 10"):
        read_all(offset="9")
    assert offsets(read_all(offset="10")) == offsets(read_all()) == [10, 11]


def test_records_that_are_deleted_during_the_read_are_an_error(cluster: FakeCluster) -> None:
    fill(cluster, 0, 100)
    records = read("orders", **ONE_BATCH)
    next(records)
    cluster.partition("orders", 0).log_start_offset = 90
    for _ in range(2):  # a program that goes on must not take the range for complete
        with pytest.raises(OffsetOutOfRangeError, match="deleted before they could be read"):
            list(records)


def test_an_outage_during_the_read_is_an_error(cluster: FakeCluster) -> None:
    fill(cluster, 0, 100)
    records = read("orders", default_api_timeout_ms=1000, **ONE_BATCH)
    next(records)
    cluster.move_leader("orders", 0, None)
    with pytest.raises(KafkaTimeoutError, match="have sent nothing of orders-0"):
        list(records)


def test_a_read_goes_on_after_a_failover(cluster: FakeCluster) -> None:
    fill(cluster, 0, 100)
    records = read("orders", **ONE_BATCH)
    next(records)
    loop_thread().run(cluster.brokers[0].kill())
    cluster.move_leader("orders", 0, 1)
    assert offsets(list(records)) == list(range(1, 100))


def test_a_partition_without_a_leader_is_not_taken_for_empty(cluster: FakeCluster, read_all: ReadAll) -> None:
    cluster.move_leader("orders", 1, None)
    with pytest.raises(KafkaTimeoutError):
        read_all(default_api_timeout_ms=300)


def test_mistakes_are_named(read_all: ReadAll) -> None:
    with pytest.raises(UnknownTopicOrPartitionError, match=r"'order' does not exist.*'orders'"):
        read_all("order")
    with pytest.raises(KafkaError, match="has no partition 2"):
        read_all(partitions=[2])
    with pytest.raises(ValueError, match="ends before it starts"):
        read_all(offset="7:5")
    with pytest.raises(KafkaConfigurationError, match="read takes no group_id"):
        read_all(group_id="billing")
    with pytest.raises(KafkaConfigurationError, match="read has no argument 'value_typ'"):
        read_all(value_typ=Order)


async def test_only_async_read_takes_an_async_deserializer(cluster: FakeCluster) -> None:
    async def number(data: bytes) -> int:
        return int(data)

    fill(cluster, 0, 2)
    assert [record.value async for record in async_read("orders", value_deserializer=number)] == [0, 1]
    with pytest.raises(KafkaConfigurationError, match="needs async_read"):
        read("orders", value_deserializer=number)


def test_a_read_that_is_left_early_disconnects(cluster: FakeCluster) -> None:
    async def first() -> ConsumerRecord | None:
        async for record in async_read("orders"):
            return record
        return None

    fill(cluster, 0, 30)
    before = set(_open_consumers)
    assert next(read("orders")) == asyncio.run(first())
    read("orders")
    wait_for(lambda: set(_open_consumers) <= before)


@pytest.mark.timeout(30)  # a thread that went on waiting would keep the event loop from ending
@pytest.mark.parametrize("fault", ["no leader", "silence"])
def test_async_read_can_be_cancelled_in_an_outage(cluster: FakeCluster, fault: str) -> None:
    async def main() -> None:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(async_read("orders", request_timeout_ms=60_000)), 0.3)

    if fault == "no leader":
        cluster.move_leader("orders", 0, None)
    else:
        for broker in cluster.brokers:
            broker.pause()
    asyncio.run(main())
