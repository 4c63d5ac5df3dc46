"""The asyncio consumer against a fake cluster over real sockets."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import pytest
from harness.fake_broker import FakeCluster
from harness.fake_controllers import until
from harness.fake_orders import fill, offsets
from klamm.client import AsyncConsumer, BadRecordError, ConsumerRecord, TopicPartition
from klamm.client.consume import consumer_core, fetch_stream, fetcher
from klamm.client.consume.offset_lookup import look_up_offsets
from klamm.proto.broker_pb2 import FetchRequest
from klamm.proto.errors import (
    CorruptRecordError,
    ErrorCode,
    IllegalStateError,
    InvalidRequestError,
    KafkaError,
    OffsetOutOfRangeError,
    TopicAuthorizationFailedError,
)

type Body = Callable[[FakeCluster, AsyncConsumer], Awaitable[None]]
ORDERS = TopicPartition("orders", 0)


async def run(body: Body, *topics: str, partitions: int = 1, records: int = 0, **arguments: Any) -> None:
    async with FakeCluster() as cluster:
        cluster.create_topic("orders", partitions)
        for partition in range(partitions):
            fill(cluster, partition, records)
        arguments.setdefault("auto_offset_reset", "earliest")
        consumer = AsyncConsumer(*topics, bootstrap_servers=cluster.bootstrap_servers, **arguments)
        async with asyncio.timeout(30), consumer:
            await body(cluster, consumer)


async def read(consumer: AsyncConsumer, count: int, **arguments: Any) -> list[ConsumerRecord]:
    found: list[ConsumerRecord] = []
    async with asyncio.timeout(10):
        while len(found) < count:
            for records in (await consumer.poll(200, **arguments)).values():
                found += records
    return found


async def test_reads_all_partitions_of_its_topics_in_order() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        records = await read(consumer, 300)
        for partition in range(3):
            assert offsets([r for r in records if r.partition == partition]) == list(range(100))
        first = records[0]
        assert first.value == b"%d" % first.offset
        assert (first.topic, first.key, first.headers, first.timestamp) == ("orders", b"k", [("h", b"v")], 1000)
        assert (first.serialized_key_size, first.leader_epoch, first.timestamp_type) == (1, 0, 0)
        assert consumer.assignment() == {TopicPartition("orders", partition) for partition in range(3)}

    await run(body, "orders", partitions=3, records=100)


@pytest.mark.parametrize("compression", ["gzip", "snappy", "lz4", "zstd"])
async def test_compression(compression: str) -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        fill(cluster, 0, 50, compression=compression)
        assert offsets(await read(consumer, 50)) == list(range(50))

    await run(body, "orders")


async def test_poll_gives_no_more_than_asked_for() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        found: list[int] = []
        while len(found) < 40:
            polled = await consumer.poll(200, max_records=7)
            assert sum(map(len, polled.values())) <= 7
            found += offsets([record for records in polled.values() for record in records])
        assert found == list(range(40))

    await run(body, "orders", records=40)


async def test_a_fetch_has_no_more_partitions_than_brokers_take(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fetch_stream, "PARTITIONS_PER_REQUEST_MAX", 2)

    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        assert len(await read(consumer, 70)) == 70
        sizes = [len(request.partitions) for request in cluster.requests if isinstance(request, FetchRequest)]
        assert max(sizes) == 2

    await run(body, "orders", partitions=7, records=10)


async def test_after_a_record_only_its_partition_is_named_again() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        await read(consumer, 9)
        for _ in range(3):
            fill(cluster, 0, 1)
            await read(consumer, 1)
        fetches = [request for request in cluster.requests if isinstance(request, FetchRequest)]
        named = [(entry.partition, entry.fetch_offset) for request in fetches for entry in request.partitions]
        assert len(named) == len(set(named))

    await run(body, "orders", partitions=9, records=1)


async def test_a_seek_or_a_resume_does_not_wait_for_the_fetch_of_other_partitions() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        await read(consumer, 6)
        consumer.seek(ORDERS, 0)
        assert offsets(await read(consumer, 1)) == [0]
        consumer.pause(ORDERS)
        for _ in range(2):
            fill(cluster, 3, 1)
            await read(consumer, 1)
        assert any(request.forgotten for request in cluster.requests if isinstance(request, FetchRequest))
        fill(cluster, 0, 1)
        consumer.resume(ORDERS)
        assert offsets(await read(consumer, 1)) == [1]

    await run(body, "orders", partitions=6, records=1, fetch_max_wait_ms=20_000)


async def test_a_loop_in_which_the_consumer_is_closed_ends() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        found = []
        async for record in consumer:
            found.append(record.offset)
            if len(found) == 3:
                await consumer.close()
        assert found == [0, 1, 2]

    await run(body, "orders", records=40)


async def test_latest_begins_at_the_end() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        assert await consumer.position(ORDERS) == 20
        fill(cluster, 0, 5)
        assert offsets(await read(consumer, 5)) == list(range(20, 25))

    await run(body, "orders", records=20, auto_offset_reset="latest")


async def test_seek_into_the_middle_of_a_batch() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        consumer.assign([ORDERS])
        consumer.seek(ORDERS, 17)
        assert offsets(await read(consumer, 13)) == list(range(17, 30))
        consumer.seek(ORDERS, 3)
        assert offsets(await read(consumer, 2, max_records=2)) == [3, 4]
        consumer.seek_to_end()
        assert await consumer.position(ORDERS) == 30
        consumer.seek_to_beginning(ORDERS)
        assert offsets(await read(consumer, 1, max_records=1)) == [0]

    await run(body, records=30)


@pytest.mark.parametrize("turns", range(5))
async def test_a_seek_holds_while_the_offset_to_begin_at_is_looked_up(turns: int) -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        await consumer.partitions_for("orders")
        consumer.assign([ORDERS])
        for _ in range(turns):
            await asyncio.sleep(0)
        consumer.seek(ORDERS, 5)
        assert offsets(await read(consumer, 95)) == list(range(5, 100))

    await run(body, records=100, auto_offset_reset="latest", max_partition_fetch_bytes=1)


@pytest.mark.job("slow")
async def test_an_answer_to_a_fetch_of_an_earlier_assignment_is_late() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        consumer.assign([ORDERS])
        consumer.seek(ORDERS, 10)
        async with asyncio.timeout(10):
            while not any(isinstance(request, FetchRequest) for request in cluster.requests):  # noqa: ASYNC110
                await asyncio.sleep(0.001)
        # The same partition is assigned again, as after an eager rebalance. Only the earlier fetch is answered.
        cluster.brokers[0].pause()
        consumer.unsubscribe()
        consumer.assign([ORDERS])
        consumer.seek(ORDERS, 2)
        fill(cluster, 0, 5)
        assert await consumer.poll(200) == {}
        cluster.brokers[0].resume()
        assert offsets(await read(consumer, 13)) == list(range(2, 15))

    await run(body, records=10, fetch_max_wait_ms=10_000)


async def test_position_follows_the_iteration_record_by_record() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        expected = 0
        async for record in consumer:
            assert record.offset == expected
            assert await consumer.position(ORDERS) == expected + 1
            expected += 1
            if expected == 25:
                consumer.seek(ORDERS, 90)
                expected = 90
            if expected == 100:
                break

    await run(body, "orders", records=100)


@pytest.mark.job("slow")
async def test_iteration_ends_after_consumer_timeout_ms() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        await until(lambda: consumer._core.fetched.has_data())  # connecting may take longer than that
        assert [record.offset async for record in consumer] == list(range(10))

    await run(body, "orders", records=10, consumer_timeout_ms=200)


@pytest.mark.job("slow")
async def test_pause_and_resume() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        one = TopicPartition("orders", 1)
        consumer.pause(one)
        assert consumer.paused() == {one}
        assert {record.partition for record in await read(consumer, 20)} == {0}
        assert await consumer.poll(100) == {}
        consumer.resume(one)
        assert {record.partition for record in await read(consumer, 20)} == {1}

    await run(body, "orders", partitions=2, records=20)


@pytest.mark.job("slow")
async def test_a_pause_while_iterating_holds_from_the_next_record_on() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        found = []
        await until(lambda: consumer._core.fetched.has_data())
        async for record in consumer:
            found.append(record)
            consumer.pause(ORDERS)
        assert offsets(found) == [0]
        assert await consumer.position(ORDERS) == 1
        consumer.resume(ORDERS)
        assert [record.offset async for record in consumer] == list(range(1, 10))

    await run(body, "orders", records=10, consumer_timeout_ms=1_000)


async def test_what_is_fetched_of_paused_partitions_leaves_room_for_the_others() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        others = [TopicPartition("orders", number) for number in range(1, 4)]
        consumer.assign(others)
        assert consumer._core is not None
        positions = consumer._core.positions
        await until(lambda: all(positions[partition].has_data for partition in others))
        consumer.pause(*others)
        consumer.assign([ORDERS, *others])
        assert offsets(await read(consumer, 100)) == list(range(100))

    await run(body, partitions=4, records=100, fetch_max_bytes=1_000, max_partition_fetch_bytes=1_000)


async def test_no_partition_waits_for_the_backlog_of_another() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        partitions = [TopicPartition("orders", number) for number in range(3)]
        for partition in partitions:
            cluster.move_leader(*partition, to=0)
        consumer.assign(partitions)
        found: set[TopicPartition] = set()
        for _ in range(6):
            found |= set(await consumer.poll(10_000))
        assert found == set(partitions)

    await run(body, partitions=3, records=100, fetch_max_bytes=1)


async def test_a_consumer_that_is_closed_looks_no_more_for_a_leader() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        cluster.move_leader("orders", 0, to=None)
        consumer.assign([ORDERS])
        consumer.seek(ORDERS, 0)
        assert consumer._core is not None
        metadata = consumer._core.fetcher._metadata
        await until(lambda: metadata.fruitless > 0)
        await consumer.close()
        await until(lambda: metadata._task is None or metadata._task.done())
        assert not consumer._core.cluster.channels._channels, "it has connected again, and would stay connected"

    await run(body)


async def test_offsets_by_name_and_by_time() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        one = TopicPartition("orders", 1)
        assert await consumer.beginning_offsets([ORDERS, one]) == {ORDERS: 0, one: 0}
        assert await consumer.end_offsets([ORDERS]) == {ORDERS: 20}
        found = await consumer.offsets_for_times({ORDERS: 1005, one: 10**12})
        assert found[ORDERS] is not None and (found[ORDERS].offset, found[ORDERS].timestamp) == (5, 1005)
        assert found[one] is None
        assert await consumer.topics() == {"orders"}
        assert await consumer.partitions_for("orders") == {0, 1}
        assert await consumer.partitions_for("missing") is None
        with pytest.raises(KafkaError, match="must be milliseconds since 1970"):
            await consumer.offsets_for_times({ORDERS: -1})

    await run(body, partitions=2, records=20)


@pytest.mark.job("slow")
async def test_a_missing_topic_is_logged_once_and_read_when_it_is_there(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(consumer_core, "_MISSING_WARNING_DELAY_MS", 0)

    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        asked = len(cluster.requests)
        await until(lambda: len(cluster.requests) > asked + 3)
        cluster.create_topic("ordres", 1)
        fill(cluster, 0, 1, topic="ordres")
        assert await consumer.poll(20_000)

    await run(body, "ordres")
    warnings = [record.getMessage() for record in caplog.records if "subscribed_topic_missing" in record.getMessage()]
    assert len(warnings) == 1 and "topic=ordres error=UNKNOWN_TOPIC_OR_PARTITION" in warnings[0]


async def test_a_topic_that_may_not_be_read_does_not_look_like_an_empty_one() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        cluster.hidden_topics.add("orders")
        refused = pytest.raises(TopicAuthorizationFailedError, match="topic 'orders': not allowed")
        with refused:
            await consumer.partitions_for("orders")
        for begin in (lambda: consumer.subscribe(["orders"]), lambda: consumer.assign([ORDERS])):
            begin()
            with refused:
                await consumer.poll(20_000)
            consumer.unsubscribe()
        consumer.subscribe(["orders"])
        with refused:
            await consumer.poll(20_000)
        cluster.hidden_topics.clear()  # it now gets the permission, and the program has not given up
        assert await consumer.poll(20_000)

    await run(body, records=1)


@pytest.mark.job("slow")
async def test_neither_lost_nor_doubled_while_leaders_move_and_die() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        found: list[ConsumerRecord] = []

        async def reading() -> None:
            async for record in consumer:
                found.append(record)
                if len(found) == 600:
                    return

        task = asyncio.ensure_future(reading())
        for turn in range(20):
            for partition in range(3):
                fill(cluster, partition, 10)
            cluster.move_leader("orders", turn % 3, turn % 2)
            if turn == 10:
                await cluster.brokers[2].kill()
                cluster.move_leader("orders", 2, 0)
            if turn == 13:
                cluster.fetch_faults += [(ErrorCode.UNKNOWN_LEADER_EPOCH, 2), (ErrorCode.KAFKA_STORAGE_ERROR, 1)]
            await asyncio.sleep(0.01)
        async with asyncio.timeout(15):
            await task
        for partition in range(3):
            assert offsets([r for r in found if r.partition == partition]) == list(range(200))

    await run(body, "orders", partitions=3)


@pytest.mark.job("slow")
async def test_a_hung_leader_is_left_once_another_leads() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        assert len(await read(consumer, 10)) == 10
        cluster.brokers[0].pause()
        cluster.move_leader("orders", 0, 1)
        fill(cluster, 0, 5)
        assert offsets(await read(consumer, 5)) == list(range(10, 15))
        cluster.brokers[0].resume()

    await run(body, "orders", records=10, fetch_max_wait_ms=50)


@pytest.mark.parametrize(("reset", "expected"), [("earliest", 10), ("latest", 30)])
async def test_an_offset_out_of_range_is_reset(reset: str, expected: int) -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        cluster.partition("orders").log_start_offset = 10
        consumer.assign([ORDERS])
        consumer.seek(ORDERS, 3)
        async with asyncio.timeout(5):
            while await consumer.position(ORDERS) == 3:
                await consumer.poll(20, max_records=1)
        assert await consumer.position(ORDERS) - expected in (0, 1)

    await run(body, records=30, auto_offset_reset=reset)


async def test_an_offset_out_of_range_is_an_error_where_nothing_resets_it() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        consumer.assign([ORDERS])
        consumer.seek(ORDERS, 99)
        with pytest.raises(OffsetOutOfRangeError, match="orders-0 at offset 99"):
            await read(consumer, 1)
        consumer.seek(ORDERS, 5)
        assert offsets(await read(consumer, 5)) == [5, 6, 7, 8, 9]

    await run(body, records=10, auto_offset_reset="none")


async def test_kip_320_a_log_truncated_below_what_was_read_is_noticed() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        assert len(await read(consumer, 30)) == 30
        partition = cluster.partition("orders")
        partition.truncate_to(20)
        cluster.metadata_offset += 1
        fill(cluster, 0, 20)
        assert offsets(await read(consumer, 20)) == list(range(20, 40))

    await run(body, "orders", records=30, fetch_max_wait_ms=50)


async def test_kip_320_a_log_truncated_below_what_was_read_is_an_error_where_nothing_resets_it() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        consumer.assign([ORDERS])
        consumer.seek(ORDERS, 0)
        assert len(await read(consumer, 30)) == 30
        cluster.partition("orders").truncate_to(20)
        cluster.metadata_offset += 1
        fill(cluster, 0, 20)
        with pytest.raises(OffsetOutOfRangeError, match="truncated to offset 20"):
            await read(consumer, 1)

    await run(body, records=30, fetch_max_wait_ms=50, auto_offset_reset="none")


async def test_kip_320_a_seek_with_an_epoch_notices_that_the_record_before_is_lost() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        cluster.partition("orders").truncate_to(20)
        cluster.metadata_offset += 1
        fill(cluster, 0, 20)
        consumer.assign([ORDERS])
        consumer.seek(ORDERS, 20, leader_epoch=0)
        assert offsets(await read(consumer, 20)) == list(range(20, 40))
        consumer.seek(ORDERS, 21, leader_epoch=0)
        with pytest.raises(OffsetOutOfRangeError, match="truncated to offset 20"):
            await read(consumer, 1)
        with pytest.raises(KafkaError, match="the leader epoch must be"):
            consumer.seek(ORDERS, 0, leader_epoch=-1)

    await run(body, records=30, fetch_max_wait_ms=50, auto_offset_reset="none")


@pytest.mark.parametrize("elections", [0, 2])
async def test_a_recreated_topic_is_read_from_its_start(elections: int) -> None:
    # Neither an offset nor a leader epoch of the old topic means anything in the new one.
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        for _ in range(elections):
            cluster.move_leader("orders", 0, 0)
        fill(cluster, 0, 30)
        assert offsets(await read(consumer, 1, max_records=1)) == [0]
        cluster.create_topic("orders")
        fill(cluster, 0, 20)
        assert consumer._core is not None
        await consumer._core.cluster.refresh()
        assert offsets(await read(consumer, 49)) == [*range(1, 30), *range(20)], "what was fetched comes first"
        assert await consumer.position(ORDERS) == 20

    await run(body, "orders", fetch_max_wait_ms=50)


async def test_a_seek_back_to_a_record_of_the_old_topic_skips_none_of_the_new_one() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        assert offsets(await read(consumer, 3, max_records=3)) == [0, 1, 2]
        cluster.create_topic("orders")
        fill(cluster, 0, 20)
        await consumer.topics()
        consumer.seek(ORDERS, 2)
        assert offsets(await read(consumer, 1, max_records=1)) == [0]

    await run(body, "orders", records=10, fetch_max_wait_ms=50)


async def test_a_partition_with_a_lasting_error_does_not_starve_the_others() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        cluster.create_topic("other")
        consumer.assign([TopicPartition("other", 0), ORDERS])
        consumer.seek(ORDERS, 0)
        records = []
        while consumer.highwater(ORDERS) is None:  # noqa: ASYNC110
            await asyncio.sleep(0.001)
        for _ in range(6):
            with suppress(KafkaError):  # "other" has no position
                records += (await consumer.poll(timeout_ms=10, max_records=1)).get(ORDERS, [])
        assert offsets(records) == [0, 1, 2]

    await run(body, records=3, auto_offset_reset="none")


async def test_a_running_consumer_reads_a_recreated_topic_from_its_first_record() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        consumer.assign([ORDERS])
        consumer.seek(ORDERS, 0)
        assert len(await read(consumer, 30)) == 30
        cluster.create_topic("orders")
        fill(cluster, 0, 40)
        assert offsets(await read(consumer, 40)) == list(range(40))

    await run(body, records=30, fetch_max_wait_ms=50, auto_offset_reset="latest")


async def test_a_running_consumer_does_not_repeat_the_history_of_a_promoted_standby() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        consumer.assign([ORDERS])
        assert len(await read(consumer, 30)) == 30
        cluster.cluster_id = "standby"
        cluster.create_topic("orders")
        fill(cluster, 0, 40)
        with pytest.raises(OffsetOutOfRangeError):
            await read(consumer, 1)
        consumer.seek(ORDERS, 30)
        assert offsets(await read(consumer, 10)) == list(range(30, 40))

    await run(body, records=30, fetch_max_wait_ms=50, auto_offset_reset="earliest")


async def test_a_recreated_topic_is_an_error_without_an_offset_reset() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        consumer.assign([ORDERS])
        consumer.seek(ORDERS, 0)
        assert len(await read(consumer, 30)) == 30
        cluster.create_topic("orders")
        fill(cluster, 0, 20)
        for _ in range(2):
            with pytest.raises(OffsetOutOfRangeError, match="the topic of orders-0 was deleted and created again"):
                await read(consumer, 1)
        consumer.seek(ORDERS, 5)
        assert offsets(await read(consumer, 15)) == list(range(5, 20))

    await run(body, records=30, fetch_max_wait_ms=50, auto_offset_reset="none")


async def test_a_reset_that_failed_is_tried_again_once_its_error_was_raised(monkeypatch: pytest.MonkeyPatch) -> None:
    failures = [InvalidRequestError("once"), InvalidRequestError("twice")]

    async def fails_first(*given: Any, **named: Any) -> None:
        if failures:
            raise failures.pop(0)
        await look_up_offsets(*given, **named)

    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        consumer.assign([ORDERS])
        for word in ("once", "twice"):
            with pytest.raises(InvalidRequestError, match=word):
                await read(consumer, 1)
        assert offsets(await read(consumer, 10)) == list(range(10))

    monkeypatch.setattr(fetcher, "look_up_offsets", fails_first)
    await run(body, records=10)


async def test_a_damaged_batch_is_named_after_all_before_it_was_given() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        batch = cluster.partition("orders").batches[1]
        batch.data = batch.data[:-3] + bytes([batch.data[-3] ^ 1]) + batch.data[-2:]
        assert offsets(await read(consumer, 10)) == list(range(10))
        with pytest.raises(CorruptRecordError, match="orders-0 at offset 10 is damaged: its CRC is wrong"):
            await read(consumer, 1)
        assert await consumer.position(ORDERS) == 10
        consumer.seek(ORDERS, 20)
        assert offsets(await read(consumer, 10)) == list(range(20, 30))

    await run(body, "orders", records=30)


async def test_records_that_no_replica_has_intact_are_reported_and_asked_for_again() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        cluster.fetch_faults.append((ErrorCode.CORRUPT_MESSAGE, 1))
        consumer.assign([ORDERS])
        with pytest.raises(CorruptRecordError, match=r"orders-0 at offset 0: .*klamm status") as raised:
            await read(consumer, 1)
        assert raised.value.topic_partition == ORDERS
        assert offsets(await read(consumer, 10)) == list(range(10))

    await run(body, records=10)


async def test_what_cannot_be_deserialized_stays_and_may_be_skipped() -> None:
    def only_small(value: bytes | None) -> int:
        number = int(value or b"")
        if number == 13:
            raise ValueError("unlucky")
        return number

    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        assert [record.value for record in await read(consumer, 13)] == list(range(13))
        with pytest.raises(BadRecordError, match="unlucky"):
            await read(consumer, 1)
        consumer.seek(ORDERS, 14)
        assert offsets(await read(consumer, 6)) == list(range(14, 20))

    await run(body, "orders", records=20, value_deserializer=only_small)


async def test_a_topic_and_partitions_that_appear_later_are_read_from_their_beginning() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        consumer.subscribe(["late"])
        assert await consumer.poll(50) == {}
        topic_id, partitions = cluster.topics["orders"][0], cluster.create_topic("late")
        assert topic_id != cluster.topics["late"][0]
        async with asyncio.timeout(5):
            while not consumer.assignment():
                await consumer.poll(20)
        assert consumer.subscription() == {"late"}
        assert len(partitions) == 1

    await run(body)


@pytest.mark.job("slow")
async def test_a_pattern_finds_a_topic_that_is_made_later() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        consumer.subscribe(pattern="late")
        assert consumer._core is not None
        client = consumer._core.cluster
        await until(lambda: "orders" in client.cache.topic_names())
        cluster.create_topic("late")
        await until(lambda: consumer.assignment() == {("late", 0)})

    await run(body, metadata_max_age_ms=100)


async def test_a_pattern_finds_its_topics_though_others_were_asked_for_just_now() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        assert await consumer.partitions_for("other") is None
        consumer.subscribe(pattern="ord")
        await until(lambda: consumer.assignment() == {ORDERS})

    await run(body)


async def test_a_seek_to_the_beginning_does_not_wait_for_a_partition_without_a_leader() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        consumer.assign([ORDERS, ("no such topic", 0)])
        for _ in range(2):
            found: list[int] = []
            async with asyncio.timeout(10):  # the lookup of the other partition takes 30 s
                while len(found) < 3:
                    found += [record.offset for records in (await consumer.poll(100)).values() for record in records]
            assert found == [0, 1, 2]
            consumer.seek_to_beginning(ORDERS)

    await run(body, records=3)


@pytest.mark.job("slow")
async def test_a_partition_without_a_leader_is_asked_for_ever_more_seldom_though_others_are_read() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        cluster.create_topic("other")
        consumer.assign([ORDERS, ("other", 0)])
        cluster.move_leader("other", 0, None)
        consumer.seek(("other", 0), 5)
        assert consumer._core is not None
        metadata = consumer._core.fetcher._metadata
        count = 0
        while metadata.fruitless < 10:
            fill(cluster, 0, 1)
            count += sum(map(len, (await consumer.poll(1000)).values()))
        assert count

    await run(body, records=1)


async def test_after_an_error_of_a_deserializer_the_position_is_that_of_the_record() -> None:
    """There is a gap in the offsets before the record, as compaction leaves one."""

    def refuse_eight(value: bytes) -> int:
        if value == b"8":
            raise ValueError("not to be read")
        return int(value)

    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        cluster.partition("orders").end_offset = 8
        fill(cluster, 0, 2, batch=1)
        consumer.assign([ORDERS])
        assert offsets(await read(consumer, 1)) == [0]
        with pytest.raises(BadRecordError, match="not to be read"):
            await read(consumer, 1)
        assert await consumer.position(ORDERS) == 8
        consumer.seek(ORDERS, 9)
        assert offsets(await read(consumer, 1)) == [9]

    await run(body, records=1, value_deserializer=refuse_eight, max_poll_records=1)


@pytest.mark.job("slow")
@pytest.mark.parametrize("refused_first", [True, False])
async def test_a_deserializer_error_is_raised_though_another_partition_has_more(refused_first: bool) -> None:
    def refuse_5000(value: bytes) -> int:
        if value == b"5000":
            raise ValueError("not to be read")
        return int(value)

    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        one = TopicPartition("orders", 1)
        cluster.partition("orders").end_offset = 5000
        fill(cluster, 0, 1)
        fill(cluster, 1, 1000)
        consumer.assign([ORDERS, one] if refused_first else [one, ORDERS])
        assert consumer._core is not None
        positions = consumer._core.positions
        found: list[ConsumerRecord] = []
        with pytest.raises(BadRecordError, match="not to be read"):
            for _ in range(5):
                await until(lambda: all(position.has_data for position in positions.values()))
                found += (await consumer.poll()).get(one, [])
        assert len(found) < 1000
        assert await consumer.position(ORDERS) == 5000
        consumer.seek(ORDERS, 5001)
        found += await read(consumer, 1000 - len(found))
        assert offsets(found) == list(range(1000))

    await run(body, partitions=2, value_deserializer=refuse_5000, max_partition_fetch_bytes=1)


async def test_a_poll_that_is_called_off_takes_nothing_from_another() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        consumer.assign([ORDERS])
        core = consumer._core
        assert core is not None
        await until(lambda: core.fetched.has_data())
        consumer.pause(ORDERS)
        waiting = asyncio.create_task(consumer.poll(60_000))
        assert await consumer.poll(10) == {}  # by now, the other poll waits
        consumer.resume(ORDERS)
        assert len((await consumer.poll(0))[TopicPartition(*ORDERS)]) == 10
        waiting.cancel()
        await asyncio.gather(waiting, return_exceptions=True)
        assert await consumer.position(ORDERS) == 10

    await run(body, records=10)


async def test_a_poll_that_waits_for_nothing_lets_others_run() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        consumer.assign([ORDERS])
        found: list[int] = []
        for _ in range(100_000):
            found += [record.offset for records in (await consumer.poll()).values() for record in records]
            if len(found) == 10:
                break
        assert found == list(range(10))

    await run(body, records=10)


async def test_misuse_is_named() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        with pytest.raises(IllegalStateError, match="nothing to read"):
            await consumer.poll()
        with pytest.raises(IllegalStateError, match="orders-0 is not assigned"):
            consumer.seek(ORDERS, 1)
        consumer.assign([ORDERS])
        with pytest.raises(KafkaError, match="not -5"):
            consumer.seek(ORDERS, -5)
        with pytest.raises(KafkaError, match="not 9223372036854775808"):
            consumer.seek(ORDERS, 2**63)
        with pytest.raises(KafkaError, match="max_records"):
            await consumer.poll(max_records=0)
        with pytest.raises(IllegalStateError, match="needs a group_id"):
            await consumer.commit()
        with pytest.raises(IllegalStateError, match="needs a group_id"):
            await consumer.committed(ORDERS)
        assert consumer.group_metadata().group_id is None
        for arguments in ({}, {"topics": ["a"], "pattern": "b"}, {"topics": [""]}, {"pattern": "("}):
            with pytest.raises(KafkaError, match="subscribe"):
                consumer.subscribe(**arguments)
        with pytest.raises(KafkaError, match="ConsumerRebalanceListener"):
            consumer.subscribe(["orders"], listener=print)

    await run(body)


async def test_a_closed_consumer_says_so() -> None:
    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        await consumer.close()
        with pytest.raises(IllegalStateError, match="closed"):
            await consumer.poll()

    await run(body, "orders")


@pytest.mark.parametrize("fails", [False, True])
async def test_a_slow_lookup_does_not_affect_a_partition_that_was_assigned_again(
    fails: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    began = asyncio.Event()
    may_end = asyncio.Event()

    async def slow_once(*given: Any, **named: Any) -> None:
        monkeypatch.setattr(fetcher, "look_up_offsets", look_up_offsets)
        began.set()
        await may_end.wait()
        if fails:
            raise InvalidRequestError("about the old position")
        await look_up_offsets(*given, **named)

    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        consumer.assign([ORDERS])
        consumer.seek_to_end(ORDERS)
        await began.wait()
        consumer.assign([])
        consumer.assign([ORDERS])
        consumer.seek_to_beginning(ORDERS)
        may_end.set()
        assert await consumer.position(ORDERS) == 0
        assert offsets(await read(consumer, 10)) == list(range(10))

    monkeypatch.setattr(fetcher, "look_up_offsets", slow_once)
    await run(body, records=10)


async def test_a_stream_that_never_sent_a_request_is_not_stalled(monkeypatch: pytest.MonkeyPatch) -> None:
    opened: list[fetch_stream.FetchStream] = []
    open_call = fetch_stream.FetchStream._open

    async def body(cluster: FakeCluster, consumer: AsyncConsumer) -> None:
        async def pause_and_open(stream: fetch_stream.FetchStream) -> Any:
            consumer.pause(ORDERS)
            await until(lambda: not stream.positions())
            assert stream.waited_ms(2**62), "a login that hangs does count"
            opened.append(stream)
            return await open_call(stream)

        monkeypatch.setattr(fetch_stream.FetchStream, "_open", pause_and_open)
        consumer.assign([ORDERS])
        await until(lambda: bool(opened))
        assert opened[0].waited_ms(2**62) == 0

    await run(body)
