"""The asyncio producer against a fake cluster over real sockets."""

import asyncio
import contextlib
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest
from harness.fake_broker import FakeCluster, ProduceFault, stored_headers
from harness.fake_controllers import until
from harness.sdk_producer import HOUR_MS, run
from klamm.client import AsyncDeliveryFuture, AsyncProducer, TopicPartition
from klamm.client.produce import producer_core, sender
from klamm.proto.broker_pb2 import MetadataRequest, ProduceRequest
from klamm.proto.errors import (
    ErrorCode,
    IllegalStateError,
    InvalidRecordError,
    InvalidTopicError,
    KafkaError,
    KafkaTimeoutError,
    MessageSizeTooLargeError,
    NetworkError,
    OutOfOrderSequenceNumberError,
    TopicAuthorizationFailedError,
)
from klamm.proto.records.codec import read_batch

PATIENT = dict.fromkeys(("request_timeout_ms", "delivery_timeout_ms", "metadata_max_age_ms"), HOUR_MS)


async def send_many(
    producer: AsyncProducer, count: int, *, start: int = 0, partition: int = 0
) -> list[AsyncDeliveryFuture]:
    """Sends records numbered from `start`, in several batches."""
    futures = []
    for number in range(start, start + count):
        futures.append(await producer.send("orders", b"%d" % number, partition=partition))
        if number % 10 == 9:
            await asyncio.sleep(0)
    return futures


def under_way(producer: AsyncProducer) -> int:
    """How many batches have been sent and not answered."""
    assert producer._core is not None
    queues = producer._core._sender._accumulator.active.values()
    return sum(len(queue.in_flight) for queue in queues)


def numbers(count: int) -> list[bytes]:
    return [b"%d" % number for number in range(count)]


def test_a_record_lands_where_its_metadata_says() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        future = await producer.send("orders", b"v", key=b"k", headers=[("h", b"x")], timestamp_ms=123)
        sent = await future
        assert (sent.topic, sent.partition, sent.offset, sent.timestamp) == ("orders", sent.partition, 0, 123)
        assert (sent.serialized_key_size, sent.serialized_value_size) == (1, 1)
        (batch,) = cluster.partition("orders", sent.partition).batches
        (record,) = read_batch(batch.data)
        assert (record.key, record.value, record.headers, record.timestamp) == (b"k", b"v", [("h", b"x")], 123)
        assert future.succeeded() and future.value == sent and future.exception() is None

    run(body, partitions=4)


def test_one_key_always_lands_in_javas_partition() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        sent = [await producer.send_and_wait("orders", b"v", key=b"foobar") for _ in range(3)]
        assert {metadata.partition for metadata in sent} == {(-790332482 & 0x7FFFFFFF) % 7}

    run(body, partitions=7)


def test_a_topic_that_grows_while_a_record_is_sent_harms_nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    # Another thread has learned of the new partitions, and records without a key now go to one of them.
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        assert producer._core is not None
        core = producer._core
        await producer.send_and_wait("orders", b"x" * 100)  # the next record may choose another partition
        cluster.create_topic("orders", 3)
        grown = await cluster.brokers[0].GetMetadata(MetadataRequest(topics=["orders"]), None)
        others: list[AsyncDeliveryFuture | None] = []

        def meanwhile(headers: object) -> list[tuple[str, bytes | None]]:
            monkeypatch.undo()
            core.cluster.cache.update(grown, asked=["orders"])
            others.append(core.try_send("orders", b"other", None, None, None, None))
            return []

        monkeypatch.setattr(producer_core, "_checked_headers", meanwhile)
        mine = await producer.send_and_wait("orders", b"mine", headers=[("a", b"")])
        assert others[0] is not None
        assert (mine.partition, (await others[0]).partition > 0) == (0, True)

    run(body, batch_size=100)


def test_a_topic_that_is_made_again_with_fewer_partitions_is_sent_to() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        while (await producer.send_and_wait("orders", b"x")).partition == 0:
            pass
        cluster.create_topic("orders", 1)
        assert producer._core is not None
        await producer._core.cluster.refresh()
        assert (await producer.send_and_wait("orders", b"x")).partition == 0

    run(body, partitions=3, batch_size=100)


def test_records_keep_their_order_and_offsets() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        futures = await send_many(producer, 500)
        assert [(await future).offset for future in futures] == list(range(500))
        assert cluster.partition("orders").values() == numbers(500)
        assert all(header.producer_id >= 0 for header in stored_headers(cluster.partition("orders")))

    run(body)


@pytest.mark.parametrize("compression", ["gzip", "snappy", "lz4", "zstd"])
def test_compression(compression: str) -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        for number in range(100):
            await producer.send("orders", b"%d" % number * 50)
        await producer.flush()
        partition = cluster.partition("orders")
        assert partition.values() == [b"%d" % number * 50 for number in range(100)]
        assert any(header.compression for header in stored_headers(partition))

    run(body, compression_type=compression, linger_ms=5)


def test_linger_gathers_records() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await producer.partitions_for("orders")
        futures = [await producer.send("orders", b"x") for _ in range(5)]
        for future in futures:
            await future
        assert cluster.partition("orders").appends == 1

    run(body, linger_ms=30)


def test_flush_does_not_linger() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await producer.send("orders", b"x")
        await producer.flush()
        assert cluster.partition("orders").end_offset == 1

    run(body, linger_ms=HOUR_MS, delivery_timeout_ms=HOUR_MS)


@pytest.mark.rules("16", "17")
@pytest.mark.parametrize(
    "fault",
    [
        ProduceFault(break_stream=True, times=3),
        ProduceFault(break_stream=True, append=True, times=3),
        ProduceFault(error=ErrorCode.REQUEST_TIMED_OUT, append=True, times=4),
        ProduceFault(error=ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND, append=True, times=4),
        ProduceFault(error=ErrorCode.NOT_ENOUGH_REPLICAS, times=4),
        ProduceFault(error=ErrorCode.NOT_LEADER_OR_FOLLOWER, times=4),
        ProduceFault(error=ErrorCode.KAFKA_STORAGE_ERROR, times=2),
        ProduceFault(error=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, times=2),
    ],
    ids=lambda fault: f"{fault.error and fault.error.name}-{fault.append}",
)
def test_retries_neither_lose_double_nor_reorder(fault: ProduceFault) -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await (await send_many(producer, 1))[0]
        cluster.faults.append(fault)
        futures = await send_many(producer, 300, start=1)
        assert [(await future).offset for future in futures] == list(range(1, 301))
        assert cluster.partition("orders").values() == numbers(301)

    run(body, batch_size=100)


def test_kip_951_a_leader_hint_is_followed_at_once() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await (await send_many(producer, 1))[0]
        cluster.move_leader("orders", 0, 2)
        for broker in cluster.brokers:
            broker.metadata_snapshot = await broker.GetMetadata(MetadataRequest(topics=["orders"]), None)
            broker.metadata_snapshot.topics[0].partitions[0].leader_id = 0
            broker.metadata_snapshot.topics[0].partitions[0].leader_epoch = 0
        cluster.requests.clear()
        assert (await producer.send_and_wait("orders", b"1", partition=0)).offset == 1
        asked = [request for request in cluster.requests if isinstance(request, ProduceRequest)]
        assert len(asked) == 2, "refused by the old leader, taken by the new one"

    run(body, retry_backoff_ms=HOUR_MS)


@pytest.mark.job("slow")
def test_a_dead_leader_is_replaced_as_soon_as_another_is_elected() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await (await send_many(producer, 1))[0]
        await cluster.brokers[0].kill()
        futures = await send_many(producer, 50, start=1)
        await asyncio.sleep(0.2)
        assert not futures[0].is_done
        cluster.move_leader("orders", 0, 1)
        assert [(await future).offset for future in futures] == list(range(1, 51))
        assert cluster.partition("orders").values() == numbers(51)

    run(body, **PATIENT)


@pytest.mark.job("slow")
def test_a_hung_leader_is_left_as_soon_as_another_is_elected() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await (await send_many(producer, 1))[0]
        cluster.brokers[0].pause()
        futures = await send_many(producer, 50, start=1)
        await until(lambda: cluster.brokers[0].waiting)
        cluster.move_leader("orders", 0, 1)
        assert [(await future).offset for future in futures] == list(range(1, 51))
        cluster.brokers[0].resume()
        assert cluster.partition("orders").values() == numbers(51)

    run(body, **PATIENT)


@pytest.mark.rules("17")
@pytest.mark.job("slow")
def test_records_keep_their_order_into_a_recreated_topic() -> None:
    # The new topic's leader accepts any first sequence: nothing may be sent there while an answer for the old topic is
    # due.
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await (await send_many(producer, 1))[0]
        held = asyncio.Event()
        cluster.faults.append(ProduceFault(held=held))
        before = await producer.send("orders", b"before", partition=0)
        await until(lambda: not cluster.faults[0].times)  # the broker has the batch, and delays the answer
        cluster.create_topic("orders")
        assert producer._core is not None
        await producer._core.cluster.refresh()
        after = await producer.send("orders", b"after", partition=0)
        await asyncio.sleep(0.1)
        assert cluster.partition("orders").values() == []
        held.set()
        assert [(await before).offset, (await after).offset] == [0, 1]
        assert cluster.partition("orders").values() == [b"before", b"after"]

    run(body)


@pytest.mark.rules("17")
@pytest.mark.job("slow")
def test_records_keep_their_order_into_a_new_epoch_of_the_same_broker() -> None:
    # The leader may have lost the producer id's state (an unclean election), and then refuses its old epoch. While an
    # answer for that epoch is due, nothing may be sent under the new one.
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await (await send_many(producer, 1))[0]
        held = asyncio.Event()
        cluster.faults.append(ProduceFault(held=held))
        before = await producer.send("orders", b"before", partition=0)
        await until(lambda: not cluster.faults[0].times)  # it is in flight, and slow
        cluster.partition("orders").truncate_to(0)
        cluster.partition("orders").producers.clear()
        cluster.metadata_offset += 1
        assert producer._core is not None
        await producer._core.cluster.refresh()
        after = await producer.send("orders", b"after", partition=0)
        await asyncio.sleep(0.1)
        held.set()
        assert [(await before).offset, (await after).offset] == [0, 1]
        assert cluster.partition("orders").values() == [b"before", b"after"]

    run(body)


def test_a_hung_bootstrap_broker_does_not_hang_the_producer() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        for broker in cluster.brokers[1:]:
            broker.pause()
        assert (await producer.send_and_wait("orders", b"x", partition=0)).offset == 0
        for broker in cluster.brokers[1:]:
            broker.resume()

    run(body)


def test_a_broker_that_comes_back_on_another_port_is_found() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await (await send_many(producer, 1))[0]
        await cluster.brokers[0].kill()
        cluster.brokers[0].port = 0
        await cluster.brokers[0].start()
        cluster.metadata_offset += 1
        assert (await producer.send_and_wait("orders", b"1", partition=0)).offset == 1

    run(body)


def test_kip_360_lost_acked_records_start_a_new_epoch_and_nothing_stops() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        for number in range(3):
            await producer.send_and_wait("orders", b"%d" % number, partition=0)
        cluster.partition("orders").truncate_to(1)
        cluster.metadata_offset += 1
        for future in await send_many(producer, 20, start=3):
            await future
        assert cluster.partition("orders").values() == [b"0", *numbers(23)[3:]]
        assert stored_headers(cluster.partition("orders"))[-1].producer_epoch == 1

    run(body)


@pytest.mark.rules("17")
@pytest.mark.job("slow")
def test_what_an_earlier_leader_may_have_fails_if_a_later_leader_lacks_the_batches_before_it() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        for number in range(2):
            await producer.send_and_wait("orders", b"%d" % number, partition=0)
        cluster.brokers[0].pause()
        sent = await producer.send("orders", b"perhaps in the log of broker 0", partition=0)
        await until(lambda: cluster.brokers[0].waiting)
        cluster.partition("orders").truncate_to(1)
        cluster.move_leader("orders", 0, 1)
        with pytest.raises(OutOfOrderSequenceNumberError, match="an earlier leader may have written it"):
            await sent
        assert (await producer.send_and_wait("orders", b"2", partition=0)).offset == 1
        cluster.brokers[0].resume()
        assert cluster.partition("orders").values() == [b"0", b"2"]

    run(body)


@pytest.mark.rules("17")
@pytest.mark.job("slow")
def test_what_an_earlier_leader_may_have_is_not_split() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await producer.send_and_wait("orders", b"0", partition=0)
        cluster.brokers[0].pause()
        sent = [await producer.send("orders", b"x" * 50, partition=0) for _ in range(2)]
        await until(lambda: cluster.brokers[0].waiting)
        cluster.message_bytes_max = 120
        cluster.move_leader("orders", 0, 1)
        for future in sent:
            with pytest.raises(MessageSizeTooLargeError, match="an earlier leader may have written it"):
                await future
        cluster.brokers[0].resume()

    run(body, linger_ms=20)


def test_a_record_that_fails_permanently_fails_alone() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await (await send_many(producer, 1))[0]
        cluster.faults.append(ProduceFault(error=ErrorCode.INVALID_RECORD, message="no such thing"))
        failed = await producer.send("orders", b"bad", partition=0)
        with pytest.raises(InvalidRecordError, match="no such thing"):
            await failed
        assert failed.failed() and isinstance(failed.exception(), InvalidRecordError)
        futures = await send_many(producer, 30, start=1)
        assert [(await future).offset for future in futures] == list(range(1, 31))

    run(body)


def test_a_refusal_says_if_an_earlier_attempt_may_have_been_written() -> None:
    """For example, if the answer was lost and the permission to write was taken away before the next attempt."""

    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        refused = ProduceFault(error=ErrorCode.TOPIC_AUTHORIZATION_FAILED)
        cluster.faults.append(refused)
        with pytest.raises(TopicAuthorizationFailedError) as certain:
            await producer.send_and_wait("orders", b"never written", partition=0)
        assert "may have been written" not in str(certain.value)
        cluster.faults += [ProduceFault(error=ErrorCode.REQUEST_TIMED_OUT, append=True), replace(refused, times=1)]
        with pytest.raises(TopicAuthorizationFailedError, match="it may have been written by an earlier attempt"):
            await producer.send_and_wait("orders", b"written", partition=0)
        assert (await producer.send_and_wait("orders", b"next", partition=0)).offset == 1
        assert cluster.partition("orders").values() == [b"written", b"next"]

    run(body)


@pytest.mark.rules("17")
@pytest.mark.job("slow")
def test_a_timed_out_batch_is_not_doubled_when_it_turns_up_late() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await (await send_many(producer, 1))[0]
        cluster.brokers[0].pause()
        lost = await producer.send("orders", b"lost", partition=0)
        with pytest.raises(KafkaTimeoutError, match="delivery_timeout_ms=5000; they may or may not have been written"):
            await lost
        cluster.brokers[0].resume()
        for future in await send_many(producer, 20, start=1):
            await future
        values = cluster.partition("orders").values()
        assert [value for value in values if value != b"lost"] == numbers(21)
        assert values.count(b"lost") <= 1

    run(body, delivery_timeout_ms=5_000)


@pytest.mark.rules("17")
@pytest.mark.job("slow")
def test_a_batch_without_an_answer_is_written_if_a_later_one_is() -> None:
    # If the result were an unknown outcome, the user would write the record a second time.
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await (await send_many(producer, 1))[0]
        held = asyncio.Event()
        unknown = ProduceFault(error=ErrorCode.REQUEST_TIMED_OUT, append=True, held=held)
        cluster.faults += [unknown, ProduceFault(), replace(unknown, times=1_000)]
        first = await producer.send("orders", b"1", partition=0)
        await until(lambda: not unknown.times)
        second = await producer.send("orders", b"2", partition=0)
        await until(lambda: under_way(producer) == 2)
        held.set()
        assert (await second).offset == 2
        assert not first.is_done
        assert (await first).offset == -1
        cluster.faults.clear()
        assert (await (await send_many(producer, 1, start=3))[0]).offset == 3
        assert cluster.partition("orders").values() == numbers(4)
        assert {header.producer_epoch for header in stored_headers(cluster.partition("orders"))} == {0}

    run(body, delivery_timeout_ms=6_000)


@pytest.mark.rules("16")
@pytest.mark.parametrize("error", [ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION])
def test_a_leader_that_resigns_may_have_appended_what_it_refuses(error: ErrorCode) -> None:
    # A produce that waits for the ISR, and one that comes later, get the same error. So after a batch that has failed,
    # the sequence must stay, or the batch would be written again in a new epoch.
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await (await send_many(producer, 1))[0]
        held = asyncio.Event()
        cluster.faults.append(ProduceFault(error=ErrorCode.INVALID_RECORD, append=True, held=held))
        cluster.faults.append(ProduceFault(error=error, append=True))
        given_up = await producer.send("orders", b"given up" * 20, partition=0)
        await until(lambda: not cluster.faults[0].times)
        kept = await producer.send("orders", b"kept" * 30, partition=0)
        await until(lambda: under_way(producer) == 2)
        held.set()
        with pytest.raises(InvalidRecordError):
            await given_up
        assert (await kept).offset == 2
        assert cluster.partition("orders").values().count(b"kept" * 30) == 1

    run(body, batch_size=100)


def test_a_batch_that_the_topic_finds_too_large_is_split() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        cluster.message_bytes_max = 2_000
        await producer.partitions_for("orders")
        futures = [await producer.send("orders", b"%06d" % number * 10, partition=0) for number in range(200)]
        assert [(await future).offset for future in futures] == list(range(200))
        assert cluster.partition("orders").values() == [b"%06d" % number * 10 for number in range(200)]

    run(body, linger_ms=20)


@pytest.mark.parametrize("ends", ["flush", "close"])
def test_flush_and_close_wait_for_every_part_of_a_batch_that_is_split(ends: str) -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await producer.partitions_for("orders")
        cluster.message_bytes_max = 350
        values = [b"A" * 200, b"B" * 200, b"c", b"d"]
        futures = [await producer.send("orders", value, partition=0) for value in values]
        await (producer.flush() if ends == "flush" else producer.close())
        assert [future.succeeded() for future in futures] == [True] * 4
        assert sorted(filter(None, cluster.partition("orders").values())) == values

    run(body, linger_ms=HOUR_MS, delivery_timeout_ms=HOUR_MS, acks=1)


@pytest.mark.parametrize("error", [ValueError, asyncio.CancelledError])
def test_what_a_callback_raises_holds_no_other_record_up(error: type[BaseException]) -> None:
    def fail(_: Any) -> None:
        raise error("as of the result of a task that was cancelled")

    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await producer.partitions_for("orders")
        futures = [await producer.send("orders", b"x", partition=partition) for partition in (0, 0, 1)]
        futures[0].add_callback(fail)
        async with asyncio.timeout(10):  # a request's own limit is 30 s
            for future in (*futures, await producer.send("orders", b"y", partition=0)):
                assert (await future).offset >= 0

    run(body, linger_ms=20, partitions=2)


def test_a_record_that_is_refused_leaves_the_batches_of_other_partitions_open() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await producer.partitions_for("orders")
        await producer.send("orders", b"x", partition=1)
        with pytest.raises(TypeError):
            await producer.send("orders", b"y", partition=0, timestamp_ms="now")  # type: ignore[arg-type]
        assert producer._core is not None
        batch = producer._core._accumulator.queue(TopicPartition("orders", 1)).waiting[-1]
        assert batch.builder is not None

    run(body, partitions=2, linger_ms=60_000)


def test_a_topic_that_is_deleted_comes_back_only_when_it_is_used() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        cluster.auto_create = True
        await producer.send_and_wait("orders", b"x")
        await producer.send_and_wait("new", b"x")
        cluster.delete_topic("orders")
        assert producer._core is not None
        await producer._core.cluster.refresh()
        assert set(cluster.topics) == {"new"}
        await producer.send_and_wait("orders", b"y")
        assert cluster.partition("orders").values() == [b"y"]

    run(body)


def test_a_record_creates_its_topic_again_if_the_producer_has_not_noticed_the_deletion() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        cluster.auto_create = True
        await producer.send_and_wait("orders", b"x")
        await producer.send_and_wait("unused", b"x")
        cluster.delete_topic("orders")
        cluster.delete_topic("unused")
        assert (await producer.send_and_wait("orders", b"y")).offset == 0
        assert set(cluster.topics) == {"orders"}

    run(body, delivery_timeout_ms=10_000, request_timeout_ms=5_000)


def test_a_topic_that_is_looked_up_is_not_taken_for_deleted() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        assert producer._core is not None
        core = producer._core
        refresh = core.cluster.refresh

        async def after_another(*topics: Any, **options: Any) -> None:
            core._forget_deleted()  # an answer about other topics was in flight
            await refresh(*topics, **options)

        core.cluster.refresh = after_another  # type: ignore[method-assign]
        assert await producer.partitions_for("orders") == {0}
        assert core.cluster.topics == {"orders"}

    run(body)


def test_topics_that_come_and_go_leave_nothing_behind() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        assert producer._core is not None
        core = producer._core
        await producer.send_and_wait("orders", b"0")
        for number in range(3):
            cluster.create_topic(f"passing{number}", 2)
            await producer.send_and_wait(f"passing{number}", b"x", partition=1)
            cluster.delete_topic(f"passing{number}")
            await core.cluster.refresh()
            with contextlib.suppress(KafkaTimeoutError):
                await core.wait_for_topic(f"never{number}", 50)
        cluster.move_leader("orders", 0, 1)
        await core.cluster.refresh()
        assert core.cluster.topics == set(core._topics) == {"orders"}
        assert list(core._accumulator._queues) == [TopicPartition("orders", 0)]
        assert len(core.cluster.cache.topic_errors) <= 2, "those of the last change"
        cluster.create_topic("passing0")
        assert (await producer.send_and_wait("passing0", b"y")).offset == 0
        assert (await producer.send_and_wait("orders", b"1")).offset == 1

    run(body)


def test_what_waits_for_a_deleted_topic_goes_to_the_next_of_that_name() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await producer.send_and_wait("orders", b"old")
        cluster.delete_topic("orders")
        waiting = await producer.send("orders", b"0")
        assert producer._core is not None
        await producer._core.cluster.refresh()
        cluster.create_topic("orders")
        assert (await waiting).offset == 0
        assert (await producer.send_and_wait("orders", b"1")).offset == 1

    run(body)


def test_no_record_is_taken_for_a_duplicate_where_a_topic_seemed_to_be_gone() -> None:
    # One of the addresses may lead to another cluster for a while. The log knows the producer's earlier batches.
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        assert producer._core is not None
        await producer.send_and_wait("orders", b"0")
        topics, cluster.topics = cluster.topics, {}
        for cluster_id in ("another", cluster.cluster_id):
            cluster.cluster_id = cluster_id
            await producer._core.cluster.refresh(["orders"])
        cluster.topics = topics
        assert (await producer.send_and_wait("orders", b"1")).offset == 1
        assert cluster.partition("orders").values() == numbers(2)

    run(body)


def test_a_topic_that_is_made_again_while_a_record_is_sent_harms_nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    # Another thread has sent to the new topic since this one looked up the old one.
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        assert producer._core is not None
        core = producer._core
        await producer.send_and_wait("orders", b"old")
        cluster.delete_topic("orders")
        deleted = await cluster.brokers[0].GetMetadata(MetadataRequest(topics=["orders"]), None)
        cluster.create_topic("orders")
        made_again = await cluster.brokers[0].GetMetadata(MetadataRequest(topics=["orders"]), None)
        others: list[AsyncDeliveryFuture | None] = []

        def meanwhile(headers: object) -> list[tuple[str, bytes | None]]:
            monkeypatch.undo()
            for response in (deleted, made_again):
                core.cluster.cache.update(response, asked=["orders"])
                core._forget_deleted()
            others.append(core.try_send("orders", b"0", None, None, None, None))
            return []

        monkeypatch.setattr(producer_core, "_checked_headers", meanwhile)
        assert (await producer.send_and_wait("orders", b"1", headers=[("a", b"")])).offset == 1
        assert others[0] is not None and (await others[0]).offset == 0
        assert cluster.partition("orders").values() == numbers(2)

    run(body)


def test_a_single_record_that_is_too_large_is_an_error() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        cluster.message_bytes_max = 2_000
        with pytest.raises(MessageSizeTooLargeError):
            await producer.send_and_wait("orders", b"x" * 5_000)
        with pytest.raises(MessageSizeTooLargeError, match="max_request_size allows 10000"):
            await producer.send("orders", b"x" * 20_000)

    run(body, max_request_size=10_000)


def test_a_small_max_request_size_holds_for_small_records() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await producer.send_and_wait("orders", b"x" * 903)  # its batch needs up to 97 bytes more
        with pytest.raises(MessageSizeTooLargeError, match="about 1001 bytes, but max_request_size allows 1000"):
            await producer.send("orders", b"x" * 904)

    run(body, max_request_size=1000)


@pytest.mark.job("slow")
def test_a_full_buffer_holds_the_sender_back_and_then_fails() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await producer._core.wait_for_topic("orders", 10_000)
        cluster.brokers[0].pause()
        with pytest.raises(KafkaTimeoutError, match="buffer_memory=5000 is full"):
            for _ in range(100):
                await producer.send("orders", b"x" * 500)
        cluster.brokers[0].resume()
        await until(lambda: not producer._core.memory_is_full)
        await producer.send_and_wait("orders", b"y" * 500)

    run(body, buffer_memory=5_000, max_block_ms=100)


@pytest.mark.job("slow")
def test_a_full_buffer_holds_the_sender_back_no_longer_than_max_block_ms_while_brokers_are_away() -> None:
    # Each failed connection wakes the sender.
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await producer._core.wait_for_topic("orders", 10_000)
        for broker in cluster.brokers:
            await broker.kill()
        with pytest.raises(KafkaTimeoutError, match="buffer_memory=5000 is full"):
            for _ in range(100):
                await producer.send("orders", b"x" * 500)
        await producer.close(timeout=0)

    run(body, buffer_memory=5_000, max_block_ms=300, delivery_timeout_ms=2_000, enable_idempotence=False)


def test_back_pressure_lets_go_when_memory_is_free() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        for number in range(300):
            await producer.send("orders", b"%d" % number, partition=0)
        await producer.flush()
        assert cluster.partition("orders").values() == numbers(300)

    run(body, buffer_memory=300)


@pytest.mark.job("slow")
def test_an_unknown_topic_ends_with_what_was_wrong() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        with pytest.raises(KafkaTimeoutError, match="'missing' within 2000 ms: this broker knows no such topic"):
            await producer.send("missing", b"x")
        with pytest.raises(KafkaTimeoutError, match="within 2000 ms"):  # not the time that was left of them
            await producer._core.wait_for_topic("missing", 1, limit_ms=2_000)
        with pytest.raises(InvalidTopicError):
            await producer.send("no/slash", b"x")
        with pytest.raises(KafkaError, match="topic 'orders' has no partition 7"):
            await producer.send("orders", b"x", partition=7)

    run(body, max_block_ms=2_000)


def test_a_topic_that_appears_is_used() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        task = asyncio.ensure_future(producer.send_and_wait("late", b"x"))
        await until(lambda: len([each for each in cluster.requests if "late" in getattr(each, "topics", ())]) > 1)
        cluster.create_topic("late")
        assert (await task).offset == 0

    run(body)


def test_a_producer_that_may_not_block_sends_once_the_topic_is_known() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        with contextlib.suppress(KafkaTimeoutError):
            await producer.send("orders", b"x")
        assert producer._core is not None
        core = producer._core
        await until(lambda: core.knows("orders"))
        assert (await producer.send_and_wait("orders", b"y", partition=0)).offset >= 0

    run(body, max_block_ms=0)


def test_acks_0_does_not_wait() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        sent = await producer.send_and_wait("orders", b"x")
        assert sent.offset == -1
        async with asyncio.timeout(5), cluster.partition("orders").grown:
            await cluster.partition("orders").grown.wait_for(lambda: cluster.partition("orders").end_offset == 1)

    run(body, acks=0)


def test_acks_0_is_written_when_flush_or_close_returns() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await producer.send("orders", b"0")
        await producer.flush()
        assert cluster.partition("orders").values() == numbers(1)
        await producer.send("orders", b"1")
        await producer.close()
        assert cluster.partition("orders").values() == numbers(2)

    run(body, acks=0)


def test_acks_0_waits_for_a_broker_that_reads_slowly(monkeypatch: pytest.MonkeyPatch) -> None:
    """As under a quota. The records count as sent, so they would be lost silently if the stream were abandoned."""

    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        turns = [asyncio.Event() for _ in range(4)]
        cluster.faults += [ProduceFault(held=turn) for turn in turns]
        for number in range(len(turns)):
            await producer.send_and_wait("orders", b"%d" % number, partition=0)
        assert producer._core is not None
        (stream,) = producer._core._sender._streams.values()
        now_ms = stream._clock.monotonic_ms()
        monkeypatch.setattr(stream, "_clock", SimpleNamespace(monotonic_ms=lambda: now_ms))
        for turn in turns:
            now_ms += 20_000
            stream.check_timeout(now_ms, timeout_ms=30_000)
            oldest = next(iter(stream._requests))
            turn.set()
            await until(lambda oldest=oldest: oldest not in stream._requests)  # type: ignore[misc]
        assert cluster.partition("orders").values() == numbers(len(turns))

    run(body, acks=0, linger_ms=0)


def test_acks_0_follows_a_leader_that_moved() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        partition = cluster.partition("orders")
        await producer.send("orders", b"0", partition=0)
        await until(lambda: partition.end_offset == 1)
        cluster.move_leader("orders", 0, 1)
        await producer.send("orders", b"lost", partition=0)
        assert producer._core is not None
        cache = producer._core.cluster.cache
        await until(lambda: cache.leader_of(TopicPartition("orders", 0)) == (1, 1))
        await producer.send("orders", b"1", partition=0)
        await until(lambda: partition.values() == numbers(2))
        with pytest.raises(KafkaError, match="does not lead"):
            await producer.flush()

    run(body, acks=0, **PATIENT)


@pytest.mark.job("slow")
def test_without_retries_what_a_hung_leader_was_sent_goes_to_no_other() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await (await send_many(producer, 1))[0]
        cluster.brokers[0].pause()
        sent = await producer.send("orders", b"perhaps in the log of broker 0", partition=0)
        await until(lambda: cluster.brokers[0].waiting)
        cluster.requests.clear()
        cluster.move_leader("orders", 0, 1)
        with pytest.raises(NetworkError, match="the records may or may not have been written"):
            await sent
        assert not [request for request in cluster.requests if isinstance(request, ProduceRequest)]
        assert (await producer.send_and_wait("orders", b"1", partition=0)).offset == 1
        cluster.brokers[0].resume()

    run(body, retries=0, **PATIENT)


@pytest.mark.job("slow")
def test_a_closed_producer_says_so() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        cluster.brokers[0].pause()
        future = await producer.send("orders", b"x", partition=0)
        await producer.close(timeout=0.05)
        with pytest.raises(IllegalStateError, match="closed before the record was acknowledged"):
            await future
        with pytest.raises(IllegalStateError, match="closed"):
            await producer.send("orders", b"x")

    run(body)


def test_what_was_accepted_while_it_was_being_closed_is_written() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        futures: list[AsyncDeliveryFuture] = []

        async def send() -> None:
            with pytest.raises(IllegalStateError, match="closed"):
                while True:
                    futures.append(await producer.send("orders", b"x"))
                    await asyncio.sleep(0)

        sending = asyncio.create_task(send())
        await until(lambda: len(futures) > 10)
        await producer.close()
        await sending
        assert all(future.succeeded() for future in futures)

    run(body)


@pytest.mark.parametrize("asks", [False, True])
def test_a_send_that_waits_for_a_topic_ends_when_the_producer_is_closed(asks: bool) -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        cluster.metadata_takes_s = 20.0 if asks else 0.0
        sending = asyncio.create_task(producer.send("unmade", b"x"))
        await until(lambda: bool(cluster.requests))
        await producer.close(timeout=0)
        with pytest.raises(IllegalStateError, match="closed"):
            await sending

    run(body, max_block_ms=HOUR_MS)


def test_a_request_has_no_more_partitions_than_brokers_take(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sender, "PARTITIONS_PER_REQUEST_MAX", 3)

    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        for partition in range(10):
            await producer.send("orders", b"x", partition=partition)
        await producer.flush()
        sizes = [len(request.partitions) for request in cluster.requests if isinstance(request, ProduceRequest)]
        assert sum(sizes) == 10 and max(sizes) == 3

    run(body, partitions=10, brokers=1, linger_ms=20)


def test_a_blocking_wait_on_the_producers_own_event_loop_is_an_error_and_no_deadlock() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        future = await producer.send("orders", b"x")
        for wait in (future.get, future.wait):
            with pytest.raises(IllegalStateError, match="await the future"):
                wait()
        await future
        assert future.get().offset == 0

    run(body)


def test_a_producer_that_was_not_started_says_so() -> None:
    with pytest.raises(IllegalStateError, match="not started"):
        asyncio.run(AsyncProducer(bootstrap_servers="h:1").flush())


@pytest.mark.job("slow")
def test_many_partitions_and_leaders_in_turmoil() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        futures: list[list[AsyncDeliveryFuture]] = [[] for _ in range(6)]
        for number in range(1200):
            partition = number % 6
            futures[partition].append(await producer.send("orders", b"%d" % number, partition=partition))
            if number % 100 == 50:
                cluster.move_leader("orders", (number // 100) % 6, number % 3)
            if number % 170 == 100:
                cluster.faults.append(ProduceFault(break_stream=True, append=number % 2 == 0))
            if number % 40 == 0:
                await asyncio.sleep(0.002)
        for partition, sent in enumerate(futures):
            assert [(await future).offset for future in sent] == list(range(200))
            assert cluster.partition("orders", partition).values() == [b"%d" % n for n in range(partition, 1200, 6)]

    run(body, partitions=6, batch_size=200)


@pytest.mark.job("slow")
def test_with_very_many_partitions_under_way_none_is_forgotten() -> None:
    """With that many partitions, the producer checks them less often."""

    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        futures = []
        for number in range(3):
            futures += [
                await producer.send("orders", b"%d" % number, partition=partition) for partition in range(1_000)
            ]
            await asyncio.sleep(0)
            for partition in range(0, 1_000, 7):
                cluster.move_leader("orders", partition, to=(partition + number) % 3)
        for future in futures:
            await future
        assert all(cluster.partition("orders", partition).values() == numbers(3) for partition in range(1_000))

    run(body, partitions=1_000)
