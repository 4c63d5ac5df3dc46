"""An automatic commit never passes a record whose results are not stored."""

import asyncio
from contextlib import nullcontext, suppress

import pytest
from harness.fake_broker import ProduceFault
from harness.sdk_transactions import INPUT, run
from klamm.client import AsyncProducer
from klamm.client.producer import mark_internal
from klamm.proto.errors import ErrorCode, IllegalStateError, InvalidRecordError

pytestmark = pytest.mark.job("slow")

REFUSAL = ErrorCode.INVALID_RECORD


async def start(world, *, interval_ms=1, **arguments):
    """Returns a producer, and a consumer that has just read the first order."""
    producer = await world.producer(**{"transactional_id": None} | arguments)
    consumer = await world.consumer("orders", group_id="billing", auto_commit_interval_ms=interval_ms)
    await consumer.getone()
    return producer, consumer


async def committed(world):
    observer = await world.consumer("invoices", group_id="billing", enable_auto_commit=False)
    return await observer.committed(INPUT) or 0


async def close(consumer, *, can_commit):
    with nullcontext() if can_commit else pytest.raises(IllegalStateError, match="will be read again"):
        await consumer.close()


async def read_until(consumer, condition):
    while not await condition():
        await consumer.poll(2, max_records=1)


async def read_for_ever(consumer):
    while True:
        await consumer.poll(2, max_records=1)


async def read_until_a_commit_waits(consumer):
    async def waits():
        await consumer.committed(INPUT)  # a commit that need not wait is sent before the answer
        return bool(consumer._core.group.offsets._unsent)

    await read_until(consumer, waits)


async def read_until_committed(consumer, offset):
    async def is_committed():
        return await consumer.committed(INPUT) == offset

    await read_until(consumer, is_committed)


def test_a_commit_waits_for_the_results_while_reads_go_on():
    async def body(world):
        producer, consumer = await start(world, linger_ms=60_000)
        await producer.send("invoices", b"0")
        assert [(await consumer.getone()).offset for _ in range(2)] == [1, 2]
        await read_until_a_commit_waits(consumer)
        assert not await consumer.committed(INPUT)
        await producer.flush()
        await read_until_committed(consumer, 3)

    run(body, records=3)


def test_close_sends_lingering_results_and_commits():
    async def body(world):
        producer, consumer = await start(world, linger_ms=60_000, interval_ms=60_000)
        future = await producer.send("invoices", b"0")
        await consumer.close()
        assert future.succeeded()
        assert await committed(world) == 1

    run(body, records=1)


@pytest.mark.parametrize("keeps_future", [False, True])
def test_after_an_unseen_failure_reads_raise_and_nothing_is_committed(keeps_future):
    async def body(world):
        world.cluster.faults.append(ProduceFault(error=REFUSAL))
        producer, consumer = await start(world)
        futures = [await producer.send("invoices", b"0")]
        if not keeps_future:
            futures.clear()
        for _ in range(2):
            with pytest.raises(IllegalStateError, match=r"invoices-0.*enable_auto_commit=False") as raised:
                await read_for_ever(consumer)
        assert isinstance(raised.value.__cause__, InvalidRecordError)
        await close(consumer, can_commit=False)
        assert await committed(world) == 0

    run(body, records=3)


@pytest.mark.parametrize("method", ["flush", "close"])
def test_the_error_of_flush_or_close_does_not_let_the_consumer_commit(method):
    async def body(world):
        world.cluster.faults.append(ProduceFault(error=REFUSAL))
        producer, consumer = await start(world, interval_ms=60_000)
        await producer.send("invoices", b"0")
        with pytest.raises(InvalidRecordError):
            await getattr(producer, method)()
        await close(consumer, can_commit=False)
        assert await committed(world) == 0

    run(body, records=1)


@pytest.mark.parametrize("handling", ["await", "errback", "internal"])
def test_a_failure_that_somebody_has_handled_stops_nothing(handling):
    async def body(world):
        world.cluster.faults.append(ProduceFault(error=REFUSAL))
        producer, consumer = await start(world)
        if handling == "await":
            with pytest.raises(InvalidRecordError):
                await producer.send_and_wait("invoices", b"0")
        elif handling == "errback":
            (await producer.send("invoices", b"0")).add_errback(print)
        else:
            mark_internal(producer)
            await producer.send("invoices", b"0")
        await producer.flush()
        await read_until_committed(consumer, 3)

    run(body, records=3)


def test_a_seek_past_a_record_does_not_hide_the_failure_of_an_earlier_result():
    async def body(world):
        world.cluster.faults.append(ProduceFault(error=REFUSAL))
        producer, consumer = await start(world, linger_ms=60_000, interval_ms=60_000)
        await producer.send("invoices", b"0")
        consumer.seek(INPUT, 2)
        with pytest.raises(InvalidRecordError):
            await producer.flush()
        await close(consumer, can_commit=False)
        assert await committed(world) == 0

    run(body, records=3)


def test_a_consumer_without_uncommitted_records_is_not_concerned():
    async def body(world):
        consumer = await world.consumer("orders", group_id="billing", auto_commit_interval_ms=1)
        producer = await world.producer()
        await producer.begin_transaction()
        await producer.send("invoices", b"0")
        await producer.abort_transaction()
        await read_until_committed(consumer, 3)

    run(body, records=3)


@pytest.mark.parametrize(("is_a_result", "expected"), [(False, 1), (True, 0)])
def test_a_record_whose_event_loop_has_ended_stops_only_the_consumers_of_that_time(is_a_result, expected):
    async def body(world):
        async def send():
            producer = AsyncProducer(bootstrap_servers=world.cluster.bootstrap_servers, linger_ms=60_000)
            await producer.start()
            await producer.send("invoices", b"0")
            return producer

        stranded = [] if is_a_result else [await asyncio.to_thread(asyncio.run, send())]
        consumer = await world.consumer("orders", group_id="billing")
        await consumer.getone()
        if is_a_result:
            stranded.append(await asyncio.to_thread(asyncio.run, send()))
        await close(consumer, can_commit=bool(expected))
        assert await committed(world) == expected

    run(body, records=1)


def test_a_commit_waits_for_the_end_of_a_transaction():
    async def body(world):
        producer, consumer = await start(world, transactional_id="t")
        async with producer.transaction():
            await producer.send_and_wait("invoices", b"0")
            await read_until_a_commit_waits(consumer)
            assert not await consumer.committed(INPUT)
        await read_until_committed(consumer, 1)

    run(body, records=1)


@pytest.mark.parametrize("end", ["abort_transaction", "close"])
def test_a_transaction_that_is_aborted_in_silence_stops_the_consumer(end):
    async def body(world):
        producer, consumer = await start(world, transactional_id="t")
        await producer.begin_transaction()
        await producer.send("invoices", b"0")
        await getattr(producer, end)()
        with pytest.raises(IllegalStateError, match="enable_auto_commit=False"):
            await consumer.getone()
        await close(consumer, can_commit=False)
        assert await committed(world) == 0

    run(body, records=3)


@pytest.mark.parametrize(("reads_in_block", "expected"), [(False, 1), (True, 0)])
def test_a_failed_block_holds_back_only_the_records_that_were_finished_in_it(reads_in_block, expected):
    async def body(world):
        producer, consumer = await start(world, transactional_id="t", interval_ms=60_000)
        with suppress(ZeroDivisionError):
            async with producer.transaction():
                await producer.send("invoices", b"0")
                if reads_in_block:
                    await consumer.getone()
                raise ZeroDivisionError
        await close(consumer, can_commit=bool(expected))
        assert await committed(world) == expected

    run(body, records=3)


def test_a_seek_does_not_hide_the_records_that_were_finished_in_a_failed_block():
    async def body(world):
        producer, consumer = await start(world, transactional_id="t", interval_ms=60_000)
        with suppress(ZeroDivisionError):
            async with producer.transaction():
                await producer.send("invoices", b"0")
                consumer.seek(INPUT, 2)
                await consumer.getone()
                raise ZeroDivisionError
        await close(consumer, can_commit=False)
        assert await committed(world) == 0

    run(body, records=3)


def test_a_commit_that_has_waited_does_not_overwrite_a_later_one():
    async def body(world):
        producer, consumer = await start(world, linger_ms=60_000)
        await producer.send("invoices", b"0")
        await read_until_a_commit_waits(consumer)
        await consumer.commit({INPUT: 7})
        await producer.flush()
        await asyncio.wait([consumer._core.group.offsets._auto_commit])
        assert await consumer.committed(INPUT) == 7

    run(body, records=1)


def test_a_transaction_takes_over_from_a_commit_that_waits_for_it():
    async def body(world):
        producer, consumer = await start(world, transactional_id="t")
        await producer.begin_transaction()
        await read_until_a_commit_waits(consumer)
        await producer.send_offsets_to_transaction({INPUT: 1}, consumer.group_metadata())
        await producer.commit_transaction()
        assert await consumer.committed(INPUT) == 1

    run(body, records=1)
