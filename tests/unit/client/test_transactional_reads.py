"""A consumer whose offsets are committed by transactions: what counts as read, whatever happens between two polls."""

import asyncio
import contextlib

import pytest
from harness.fake_broker import ProduceFault
from harness.fake_group_coordinator import GroupFault
from harness.fake_orders import fill
from harness.sdk_transactions import INPUT, World, copy, run, silent, until_assigned
from klamm.client import BadRecordError, KafkaTimeoutError, TransactionAbortableError
from klamm.proto.errors import ErrorCode

pytestmark = pytest.mark.job("slow")


@pytest.mark.rules("T36")
def test_records_before_one_that_cannot_be_deserialized_are_processed_once() -> None:
    def deserialize(value: bytes) -> bytes:
        if int(value) == 5:
            raise ValueError("not for this program")
        return value

    async def body(world: World) -> None:
        for _ in range(3):  # the program ends with the error, and is started again
            producer = await world.producer()
            consumer = await world.consumer("orders", group_id="g", value_deserializer=deserialize)
            with pytest.raises(BadRecordError, match="not for this program"):
                await copy(world, consumer, producer, 10)
            await consumer.close()
        assert world.committed() == list(range(5))

    run(body, records=10)


@pytest.mark.rules("T36")
def test_an_abort_also_takes_back_what_was_read_before_a_record_that_cannot_be_deserialized() -> None:
    refused = {5}

    def deserialize(value: bytes) -> bytes:
        if int(value) in refused:
            raise ValueError
        return value

    async def body(world: World) -> None:
        producer = await world.producer()
        consumer = await world.consumer("orders", group_id="g", value_deserializer=deserialize)
        await until_assigned(consumer)
        with pytest.raises(ZeroDivisionError):
            async with producer.transaction(consumer):
                assert await consumer.poll(1000)
                raise ZeroDivisionError
        refused.clear()
        await copy(world, consumer, producer, 10)
        assert world.committed() == list(range(10))

    run(body, records=10)


@pytest.mark.rules("T36")
def test_an_automatic_commit_that_is_late_does_not_overwrite_a_transaction() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        consumer = await world.consumer("orders", group_id="g", auto_commit_interval_ms=1)
        await until_assigned(consumer)
        await asyncio.sleep(0.002)
        world.cluster.groups.faults.append(GroupFault("OffsetCommit", ErrorCode.NONE, hold_s=0.2, times=1 << 30))
        fill(world.cluster, 0, 5)
        polled = {}
        while not polled:
            polled = await consumer.poll(10)
        async with producer.transaction(consumer):
            for record in polled[INPUT]:
                await producer.send("invoices", record.value)
        await asyncio.sleep(0.3)
        assert world.cluster.groups.offsets["g", "orders", 0][0] == 5
        with contextlib.suppress(ZeroDivisionError):
            async with producer.transaction(consumer):
                raise ZeroDivisionError
        assert await consumer.position(INPUT) == 5

    run(body)


@pytest.mark.rules("T36")
def test_a_transaction_that_failed_is_read_again_though_nobody_aborts_it() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        consumer = await world.consumer("orders", group_id="g", enable_auto_commit=False)
        polled = {}
        while not polled:
            polled = await consumer.poll(10, max_records=3)
        await producer.begin_transaction()
        await producer.send_offsets_to_transaction({INPUT: 3}, consumer.group_metadata())
        world.cluster.faults.append(ProduceFault(ErrorCode.INVALID_RECORD))
        await producer.send("invoices", b"0")
        with pytest.raises(TransactionAbortableError):
            await producer.commit_transaction()
        await copy(world, consumer, producer, 10)  # begins at once
        assert world.committed() == list(range(10))

    run(body, records=10)


@pytest.mark.rules("T36")
def test_a_seek_in_a_transaction_does_not_forget_what_was_read_before_it() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        consumer = await world.consumer("orders", group_id="g")
        await until_assigned(consumer)
        for aborts in (True, False):
            with contextlib.suppress(ZeroDivisionError):
                async with producer.transaction(consumer):
                    polled = await consumer.poll(1000, max_records=5)
                    assert [int(record.value) for record in polled[INPUT]] == [0, 1, 2, 3, 4]
                    for record in polled[INPUT]:
                        await producer.send("invoices", record.value)
                    consumer.seek(INPUT, 8)
                    if aborts:
                        raise ZeroDivisionError
        assert world.cluster.groups.offsets["g", "orders", 0][0] == 8
        await copy(world, consumer, producer, 7)
        assert world.committed() == [0, 1, 2, 3, 4, 8, 9]

    run(body, records=10)


@pytest.mark.rules("T36")
def test_a_program_that_reads_old_records_again_skips_none_after_a_commit_without_an_answer() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        consumer = await world.consumer("orders", group_id="g")
        await copy(world, consumer, producer, 10)
        consumer.seek(INPUT, 0)
        with silent(world, producer, is_carried_out=False), pytest.raises(KafkaTimeoutError):
            async with producer.transaction(consumer):
                polled = await consumer.poll(1000, max_records=5)
                for record in polled[INPUT]:
                    await producer.send("invoices", record.value)
        await copy(world, consumer, producer, 20)
        assert world.committed() == [*range(10), *range(10)]

    run(body, records=10)
