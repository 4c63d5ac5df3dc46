"""What programs for aiokafka and kafka-python do with a producer and its futures."""

import asyncio
from typing import Any

import pytest
from harness.fake_broker import FakeCluster, ProduceFault
from harness.sdk_producer import HOUR_MS, run
from klamm.client import AsyncDeliveryFuture, AsyncProducer, TopicPartition
from klamm.proto.errors import ErrorCode, IllegalArgumentError, InvalidRecordError, KafkaConfigurationError


def test_futures_work_with_the_functions_of_asyncio() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        cluster.faults.append(ProduceFault(error=ErrorCode.INVALID_RECORD, partition=0))
        await producer.partitions_for("orders")
        refused: Any = await producer.send("orders", b"x" * 200, partition=0)
        lingering: Any = await producer.send("orders", b"y", partition=1)
        assert await asyncio.wait([refused, lingering], return_when=asyncio.FIRST_EXCEPTION) == ({refused}, {lingering})
        assert isinstance(refused.exception(), InvalidRecordError)
        with pytest.raises(asyncio.InvalidStateError):
            lingering.result()
        assert not lingering.cancel()
        results = await asyncio.gather(refused, lingering, producer.flush(), return_exceptions=True)
        assert list(results) == [refused.exception(), lingering.result(), None]

    run(body, partitions=2, linger_ms=HOUR_MS, delivery_timeout_ms=HOUR_MS, max_batch_size=100)


def test_done_callbacks_run_once_unless_they_are_removed() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        called: list[AsyncDeliveryFuture] = []
        future = await producer.send("orders", b"x")
        future.add_done_callback(called.append)
        assert future.remove_done_callback(called.append) == 1
        future.add_done_callback(called.append)
        await producer.flush()
        future.add_done_callback(called.append)
        assert called == [future]
        await asyncio.sleep(0)
        assert called == [future, future]

    run(body)


def test_the_metadata_has_the_size_of_the_headers() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        sent = await producer.send_and_wait("orders", b"x", headers=[("ä", b"123"), ("b", None)])
        assert sent.serialized_header_size == 6
        assert sent.timestamp_type == 0
        assert (await producer.send_and_wait("orders", b"x")).serialized_header_size == -1

    run(body)


def test_offsets_can_be_sent_with_a_group_id() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        offsets = {TopicPartition("orders", 0): 7}
        async with producer.transaction():
            with pytest.raises(IllegalArgumentError):
                await producer.send_offsets_to_transaction(offsets, "other", group_id="billing")
            await producer.send_offsets_to_transaction(offsets, group_id="billing")
        assert cluster.groups.offsets["billing", "orders", 0][0] == 7

    run(body, transactional_id="shop")


def test_the_batch_size_cannot_be_given_twice() -> None:
    with pytest.raises(KafkaConfigurationError, match="max_batch_size"):
        AsyncProducer(batch_size=1, max_batch_size=2)
