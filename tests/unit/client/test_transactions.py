"""Transactional producers, and consumers that read what they commit, against a fake cluster over real sockets."""

import asyncio
import contextlib
import pickle
from random import Random
from typing import Any

import pytest
from harness.fake_broker import ProduceFault, stored_headers
from harness.fake_controllers import until
from harness.fake_group_coordinator import GroupFault
from harness.fake_orders import fill
from harness.sdk_producer import HOUR_MS
from harness.sdk_transactions import INPUT, OUTPUT, World, copy, lose_patience, run, silent, until_assigned
from klamm.client import (
    AsyncConsumer,
    AsyncProducer,
    ConsumerGroupMetadata,
    IllegalStateError,
    KafkaError,
    KafkaTimeoutError,
    ProducerFencedError,
    TopicAuthorizationFailedError,
    TransactionAbortableError,
    TransactionAbortedError,
)
from klamm.proto import broker_pb2 as pb
from klamm.proto.errors import ErrorCode, InvalidRecordError, InvalidTxnStateError


async def send(producer: AsyncProducer, *numbers: int) -> None:
    for number in numbers:
        await producer.send("invoices", b"%d" % number)


async def values(consumer: AsyncConsumer, until_offset: int) -> list[int]:
    """The values up to an offset, which the consumer reaches even if the last batches are none for it."""
    found: list[int] = []
    [partition] = consumer.assignment() or {OUTPUT}
    async with asyncio.timeout(10):
        while not consumer.assignment() or await consumer.position(partition) < until_offset:
            for records in (await consumer.poll(20)).values():
                found += [int(record.value) for record in records]
    return found


# --- one producer ---------------------------------------------------------------------------------------------------


def test_readers_see_what_was_committed_and_nothing_of_what_was_aborted() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        async with producer.transaction() as transaction:
            await send(producer, 1, 2)
        assert transaction.committed
        with pytest.raises(ZeroDivisionError):
            async with producer.transaction() as transaction:
                await send(producer, 3)
                await producer.flush()
                raise ZeroDivisionError
        assert not transaction.committed
        async with producer.transaction():
            await send(producer, 4)
        end = world.cluster.partition(*OUTPUT).end_offset
        assert end == 7, "four records and three markers"
        assert await values(await world.consumer(), end) == [1, 2, 4]
        everything = await world.consumer(isolation_level="read_uncommitted")
        assert await values(everything, end) == [1, 2, 3, 4]

    run(body)


def test_kip_890_each_transaction_has_an_epoch_and_sequences_of_its_own() -> None:
    async def body(world: World) -> None:
        producer = await world.producer(batch_size=0)
        for first in (0, 10, 20):
            async with producer.transaction():
                await send(producer, first, first + 1)
        written = [header for header in stored_headers(world.cluster.partition(*OUTPUT)) if not header.is_control]
        assert all(header.is_transactional for header in written)
        sequences: dict[int, list[int]] = {}
        for header in written:
            sequences.setdefault(header.producer_epoch, []).append(header.base_sequence)
        assert list(sequences) == [0, 1, 2]
        assert all(found[0] == 0 for found in sequences.values())
        assert len({header.producer_id for header in written}) == 1
        assert world.transactions.calls["InitProducerId"] == 1

    run(body)


def test_records_outside_of_a_transaction_are_refused_with_what_to_do() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        for _ in range(2):
            with pytest.raises(IllegalStateError, match=r"with producer\.transaction"):
                await producer.send("invoices", b"1")
            async with producer.transaction():
                await send(producer, 1)
        for misuse in (producer.commit_transaction, producer.abort_transaction):
            with pytest.raises(IllegalStateError, match="no transaction is open"):
                await misuse()
        await producer.begin_transaction()
        with pytest.raises(IllegalStateError, match="a transaction is open"):
            await producer.begin_transaction()
        plain = await world.producer(transactional_id=None)
        with pytest.raises(IllegalStateError, match="needs a transactional_id"):
            await plain.begin_transaction()
        await plain.send_and_wait("invoices", b"7")

    run(body)


@pytest.mark.rules("T8")
def test_a_transaction_without_records_costs_no_request() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        for _ in range(3):
            async with producer.transaction():
                pass
            await producer.begin_transaction()
            await producer.abort_transaction()
        assert world.transactions.calls["EndTransaction"] == 0
        async with producer.transaction():
            await send(producer, 1)
        assert world.committed() == [1]

    run(body)


@pytest.mark.rules("T38")
@pytest.mark.parametrize(
    "error",
    [
        ErrorCode.INVALID_PRODUCER_EPOCH,
        ErrorCode.INVALID_TXN_STATE,
        ErrorCode.INVALID_PRODUCER_ID_MAPPING,
        ErrorCode.TRANSACTION_ABORTABLE,
        ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
        ErrorCode.INVALID_RECORD,
    ],
)
def test_after_any_abortable_error_an_abort_succeeds_and_the_next_transaction_begins(error: ErrorCode) -> None:
    async def body(world: World) -> None:
        producer = await world.producer(batch_size=0)
        await producer.begin_transaction()
        kept = await producer.send("invoices", b"1")
        await kept
        world.cluster.faults.append(ProduceFault(error))
        lost = await producer.send("invoices", b"2")
        with pytest.raises(KafkaError):
            await lost
        with pytest.raises(TransactionAbortableError, match="cannot be committed"):
            await producer.commit_transaction()
        with pytest.raises(TransactionAbortableError, match="cannot be committed"):
            await producer.send("invoices", b"3")
        await producer.abort_transaction()
        async with producer.transaction():
            await send(producer, 4)
        assert world.committed() == [4]

    run(body)


@pytest.mark.rules("T38")
def test_an_abort_succeeds_though_the_coordinator_has_forgotten_the_transactional_id() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        await producer.begin_transaction()
        world.transactions.by_id.clear()  # it was not used for longer than transactional.id.expiration.ms
        with pytest.raises(KafkaError):
            await (await producer.send("invoices", b"1"))
        await producer.abort_transaction()
        async with producer.transaction():
            await send(producer, 2)
        assert world.committed() == [2]

    run(body)


def test_what_waits_behind_a_failed_record_fails_at_once_with_the_reason() -> None:
    async def body(world: World) -> None:
        producer = await world.producer(linger_ms=HOUR_MS, delivery_timeout_ms=HOUR_MS)
        await producer.begin_transaction()
        world.cluster.create_topic("other", 1)
        await producer.partitions_for("other")
        waiting = await producer.send("other", b"1")
        world.cluster.faults.append(ProduceFault(ErrorCode.INVALID_RECORD, message="no"))
        failed = await producer.send("invoices", b"x" * 20_000)  # more than batch_size, so it is sent at once
        with pytest.raises(InvalidRecordError):
            await failed
        with pytest.raises(TransactionAbortedError, match="another record of the transaction failed: no"):
            await waiting
        assert not world.cluster.partition("other").batches

    run(body)


def test_a_block_that_cannot_commit_aborts_and_says_that_it_can_be_repeated() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        world.cluster.faults.append(ProduceFault(ErrorCode.INVALID_RECORD, message="no"))
        with pytest.raises(TransactionAbortedError, match=r"was aborted: no; send its records again") as raised:
            async with producer.transaction():
                await send(producer, 1)
        assert isinstance(raised.value.__cause__, InvalidRecordError)
        async with producer.transaction():
            await send(producer, 1)
        assert world.committed() == [1]

    run(body)


@pytest.mark.parametrize("sends_more", [False, True])
def test_a_block_that_lacks_a_permission_says_so_because_repeating_it_would_not_help(sends_more: bool) -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        world.cluster.faults.append(ProduceFault(ErrorCode.TOPIC_AUTHORIZATION_FAILED))
        with pytest.raises(TopicAuthorizationFailedError, match="invoices"):
            async with producer.transaction():
                await send(producer, 1)
                if sends_more:
                    await producer.flush()
                    await asyncio.sleep(0)
                    await send(producer, 2)
        async with producer.transaction():
            await send(producer, 3)
        assert world.committed() == [3]

    run(body)


def test_a_time_out_is_no_fencing() -> None:
    async def body(world: World) -> None:
        producer = await world.producer(transaction_timeout_ms=1234)
        with pytest.raises(TransactionAbortedError, match="transaction_timeout_ms=1234"):
            async with producer.transaction():
                await send(producer, 1)
                await producer.flush()
                assert world.transactions.by_id["t"].timeout_ms == 1234
                world.transactions.time_out("t")
        async with producer.transaction():
            await send(producer, 2)
            await producer.flush()
            world.transactions.time_out("t")
            with pytest.raises(KafkaError):
                await (await producer.send("invoices", b"3"))
            await producer.abort_transaction()
        async with producer.transaction():
            await send(producer, 4)
        assert world.committed() == [4]

    run(body)


@pytest.mark.parametrize("is_fenced", [False, True])
@pytest.mark.parametrize("waits_for_ack", [False, True])
def test_a_block_that_still_sends_after_the_end_of_its_transaction_raises_a_documented_error(
    waits_for_ack: bool, is_fenced: bool
) -> None:
    async def body(world: World) -> None:
        producer = await world.producer(transaction_timeout_ms=1234)
        error, words = (ProducerFencedError, "has taken over") if is_fenced else (TransactionAbortedError, "ms=1234")
        with pytest.raises(error, match=words) as raised:
            async with producer.transaction():
                await send(producer, 1)
                await producer.flush()
                if is_fenced:
                    await world.producer()
                else:
                    world.transactions.time_out("t")
                delivery = await producer.send("invoices", b"2")
                await (delivery if waits_for_ack else producer.flush())
                await asyncio.sleep(0)
                await send(producer, 3)
                pytest.fail("a record was accepted after the end of the transaction")
        assert "abort it" not in str(raised.value)
        assert world.committed() == []

    run(body)


@pytest.mark.rules("T23")
def test_a_second_producer_with_the_id_takes_over_and_the_first_is_fenced() -> None:
    async def body(world: World) -> None:
        first = await world.producer()
        await first.begin_transaction()
        await send(first, 1)
        await first.flush()
        second = await world.producer()
        async with second.transaction():
            await send(second, 2)
        for stopped in (first.commit_transaction, first.abort_transaction, first.begin_transaction):
            with pytest.raises(ProducerFencedError, match="has taken over"):
                await stopped()
        with pytest.raises(ProducerFencedError, match="has taken over"):
            await first.send("invoices", b"3")
        await first.close()
        async with second.transaction():
            await send(second, 4)
        assert world.committed() == [2, 4]

    run(body)


def test_a_fenced_block_raises_what_ended_it() -> None:
    async def body(world: World) -> None:
        first, second = await world.producer(), await world.producer()
        with pytest.raises(ProducerFencedError):
            async with first.transaction():
                await second.init_transactions()
                await send(first, 1)
        assert world.committed() == []

    run(body)


# --- lost answers ---------------------------------------------------------------------------------------------------


@pytest.mark.rules("T5")
@pytest.mark.parametrize("error", [ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NOT_COORDINATOR, ErrorCode.NETWORK_EXCEPTION])
@pytest.mark.parametrize("commits", [True, False])
def test_a_lost_answer_changes_nothing(error: ErrorCode, commits: bool) -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        world.transactions.faults = [
            GroupFault("InitProducerId", error, times=2, carried_out=True),
            GroupFault("EndTransaction", error, times=2, carried_out=True),
        ]
        await producer.begin_transaction()
        await send(producer, 1)
        await (producer.commit_transaction() if commits else producer.abort_transaction())
        async with producer.transaction():
            await send(producer, 2)
        assert world.committed() == ([1, 2] if commits else [2])

    run(body)


def test_a_coordinator_that_moves_is_followed() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        for coordinator_id in (0, 1, 2, 0):
            world.transactions.coordinator_id = coordinator_id
            async with producer.transaction():
                await send(producer, coordinator_id)
        assert world.committed() == [0, 1, 2, 0]

    run(body)


def test_the_next_transaction_waits_for_the_end_of_the_last_one() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        world.transactions.holds_markers = True
        async with producer.transaction():
            await send(producer, 1)
        assert world.state() == "PrepareCommit"
        async with producer.transaction():
            future = await producer.send("invoices", b"2")
            asyncio.get_running_loop().call_later(0.05, world.transactions.complete)
            await future
            world.transactions.holds_markers = False
        assert world.committed() == [1, 2]

    run(body)


@pytest.mark.job("slow")
def test_a_commit_without_an_answer_can_be_repeated() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        await producer.begin_transaction()
        await send(producer, 1)
        with silent(world, producer), pytest.raises(KafkaTimeoutError, match="may or may not have been committed"):
            await producer.commit_transaction()
        with pytest.raises(IllegalStateError, match="call it again, or abort_transaction"):
            await producer.send("invoices", b"2")
        await producer.commit_transaction()
        async with producer.transaction():
            await send(producer, 3)
        assert world.committed() == [1, 3]

    run(body)


def test_a_block_that_was_aborted_after_a_time_out_does_not_call_the_outcome_unknown() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        end = world.transactions.end

        def refuse_commits(request: Any) -> Any:
            if not request.commits:
                return end(request)
            lose_patience(producer)
            return pb.EndTransactionResponse(error_code=ErrorCode.REQUEST_TIMED_OUT)

        world.transactions.end = refuse_commits  # type: ignore[method-assign]
        with pytest.raises(
            TransactionAbortedError, match="aborted: the brokers did not answer in time; send"
        ) as raised:
            async with producer.transaction():
                await send(producer, 1)
        assert isinstance(raised.value.__cause__, KafkaTimeoutError)
        assert world.committed() == []

    run(body)


def test_an_abort_tells_if_the_transaction_was_committed_after_all() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        await producer.begin_transaction()
        await send(producer, 1)
        with silent(world, producer), pytest.raises(KafkaTimeoutError):
            await producer.commit_transaction()
        with pytest.raises(InvalidTxnStateError, match="had been committed"):
            await producer.abort_transaction()
        async with producer.transaction():
            await send(producer, 2)
        assert world.committed() == [1, 2]

    run(body)


def test_the_next_transaction_can_begin_although_the_end_of_the_last_one_is_unknown() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        for number, end in enumerate((producer.commit_transaction, producer.abort_transaction)):
            await producer.begin_transaction()
            await send(producer, number)
            await producer.flush()
            with silent(world, producer), pytest.raises(KafkaTimeoutError):
                await end()
        async with producer.transaction():
            await send(producer, 2)
        assert world.committed() == [0, 2]

    run(body)


@pytest.mark.rules("T38")
def test_a_first_contact_that_timed_out_can_be_repeated() -> None:
    async def body(world: World) -> None:
        producer = await world.producer_without_id()
        with silent(world, producer, "init"), pytest.raises(KafkaTimeoutError, match="can be repeated"):
            await producer.init_transactions()
        await producer.init_transactions()
        async with producer.transaction():
            await send(producer, 1)
        assert world.committed() == [1]

    run(body)


# --- close ----------------------------------------------------------------------------------------------------------


def test_close_aborts_an_open_transaction() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        await producer.begin_transaction()
        await send(producer, 1)
        await producer.flush()
        await producer.close()
        assert world.state() == "CompleteAbort"
        with pytest.raises(IllegalStateError, match="closed"):
            await producer.begin_transaction()

    run(body)


@pytest.mark.rules("T37")
@pytest.mark.job("slow")
@pytest.mark.parametrize("waits_for", ["begin", "flush", "commit", "abort"])
@pytest.mark.parametrize("timeout", [0, 0.1])
def test_close_ends_in_every_state(waits_for: str, timeout: float) -> None:
    async def body(world: World) -> None:
        producer = await world.producer_without_id(
            max_block_ms=HOUR_MS, delivery_timeout_ms=HOUR_MS, request_timeout_ms=HOUR_MS
        )
        coordinator = world.cluster.brokers[world.transactions.coordinator_id]
        if waits_for == "begin":
            coordinator.pause()
            call = asyncio.ensure_future(producer.begin_transaction())
            await asyncio.sleep(0)
        else:
            await producer.begin_transaction()
            await send(producer, 1)
            if waits_for != "flush":
                await producer.flush()
            for broker in world.cluster.brokers:
                broker.pause()
            call = asyncio.ensure_future(
                producer.abort_transaction() if waits_for == "abort" else producer.commit_transaction()
            )
            await asyncio.sleep(0.02)
        await producer.close(timeout)
        with pytest.raises(IllegalStateError, match="closed"):
            await call
        for broker in world.cluster.brokers:
            broker.resume()

    run(body)


# --- large batches --------------------------------------------------------------------------------------------------


def test_a_batch_that_is_too_large_is_split_within_the_transaction() -> None:
    async def body(world: World) -> None:
        world.cluster.message_bytes_max = 2_000
        producer = await world.producer(linger_ms=20)
        await producer.partitions_for("invoices")
        async with producer.transaction():
            for number in range(100, 400):
                await producer.send("invoices", b"%060d" % number, partition=0)
        assert world.committed() == list(range(100, 400))
        epochs = {header.producer_epoch for header in stored_headers(world.cluster.partition(*OUTPUT))}
        assert epochs == {0, 1}, "one for the records and the next one for the marker"

    run(body)


# --- consumers ------------------------------------------------------------------------------------------------------


@pytest.mark.rules("T36")
@pytest.mark.job("slow")
def test_read_process_write_copies_each_record_once() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        consumer = await world.consumer("orders", group_id="g")
        assert await copy(world, consumer, producer, 100) == 0
        assert world.committed() == list(range(100))
        assert world.cluster.groups.offsets["g", "orders", 0][0] == 100
        assert not world.cluster.groups.calls["OffsetCommit"], "only transactions commit the offsets"
        await consumer.close()
        assert not world.cluster.groups.calls["OffsetCommit"]

    run(body, records=100)


def test_a_block_whose_offsets_come_after_its_time_out_says_that_it_took_too_long() -> None:
    async def body(world: World) -> None:
        producer = await world.producer(transaction_timeout_ms=1234)
        consumer = await world.consumer("orders", group_id="g")
        await until_assigned(consumer)
        with pytest.raises(TransactionAbortedError, match="transaction_timeout_ms=1234"):
            async with producer.transaction(consumer):
                assert await consumer.poll(5_000)
                await send(producer, 1)
                await producer.flush()
                world.transactions.time_out("t")
        assert await copy(world, consumer, producer, 10) == 0
        assert world.committed() == list(range(10))

    run(body, records=10)


@pytest.mark.rules("T36")
@pytest.mark.job("slow")
@pytest.mark.parametrize("reset", ["earliest", "latest"])
@pytest.mark.parametrize("polls_inside", [True, False])
def test_after_an_abort_the_same_records_come_again(reset: str, polls_inside: bool) -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        consumer = await world.consumer("orders", group_id="g", auto_offset_reset=reset)
        await until_assigned(consumer)
        start = 0 if reset == "earliest" else 10
        fill(world.cluster, 0, 10)
        tries = 0
        async with asyncio.timeout(20):
            while len(world.committed()) < 20 - start:
                tries += 1
                with contextlib.suppress(ZeroDivisionError):
                    polled = {} if polls_inside else await consumer.poll(50, max_records=3)
                    async with producer.transaction(consumer):
                        polled = polled or await consumer.poll(50, max_records=3)
                        for records in polled.values():
                            for record in records:
                                await producer.send("invoices", record.value)
                        if tries % 3 != 0:
                            raise ZeroDivisionError
        assert world.committed() == list(range(start, 20))

    run(body, records=10)


@pytest.mark.rules("T36")
@pytest.mark.job("slow")
@pytest.mark.parametrize("seed", range(4))
def test_a_program_that_is_cancelled_anywhere_copies_each_record_once(seed: int) -> None:
    random = Random(seed)

    async def body(world: World) -> None:
        producer = await world.producer()
        consumer = await world.consumer("orders", group_id="g")
        await until_assigned(consumer)
        for _ in range(20):
            copying = asyncio.ensure_future(copy(world, consumer, producer, 40))
            await asyncio.wait([copying], timeout=random.random() * 0.02)
            copying.cancel()
            await asyncio.wait([copying])
        await copy(world, consumer, producer, 40)
        assert world.committed() == list(range(40))

    run(body, records=40)


@pytest.mark.job("slow")
def test_kafkas_own_calls_take_the_consumer_back_as_well() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        consumer = await world.consumer("orders", group_id="g", enable_auto_commit=False)
        rounds = 0
        async with asyncio.timeout(20):
            while len(world.committed()) < 20:
                polled = await consumer.poll(50, max_records=4)
                if not polled:
                    continue
                rounds += 1
                await producer.begin_transaction()
                for records in polled.values():
                    for record in records:
                        await producer.send("invoices", record.value)
                offsets = {INPUT: polled[INPUT][-1].offset + 1}
                await producer.send_offsets_to_transaction(offsets, consumer.group_metadata())
                await (producer.abort_transaction() if rounds % 2 else producer.commit_transaction())
        assert world.committed() == list(range(20))
        assert await consumer.committed(INPUT) == 20

    run(body, records=20)


def test_offsets_can_be_sent_for_a_consumer_elsewhere() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        consumer = await world.consumer("orders", group_id="g")
        await until_assigned(consumer)
        metadata = consumer.group_metadata()
        elsewhere = pickle.loads(pickle.dumps(metadata))  # noqa: S301 - the test's own bytes
        assert (type(elsewhere), elsewhere) == (ConsumerGroupMetadata, metadata)
        async with producer.transaction():
            await producer.send_offsets_to_transaction({INPUT: 5}, elsewhere)
            await producer.send_offsets_to_transaction({}, elsewhere)
        async with producer.transaction():
            await producer.send_offsets_to_transaction({INPUT: 7}, "by-hand")
        offsets = world.cluster.groups.offsets
        assert (offsets["g", "orders", 0][0], offsets["by-hand", "orders", 0][0]) == (5, 7)
        await producer.begin_transaction()
        for wrong in (None, "", ConsumerGroupMetadata(None), 7):
            with pytest.raises(KafkaError, match=r"consumer\.group_metadata"):
                await producer.send_offsets_to_transaction({INPUT: 5}, wrong)  # type: ignore[arg-type]
        reader = await world.consumer("orders")
        with pytest.raises(IllegalStateError, match="needs a group_id"):
            producer.transaction(reader)

    run(body)


@pytest.mark.job("slow")
def test_a_rebalance_repeats_the_transaction_without_an_error() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        consumer = await world.consumer("orders", group_id="g")
        await until_assigned(consumer)
        fault = GroupFault("CommitTransactionOffsets", ErrorCode.ILLEGAL_GENERATION)
        world.cluster.groups.faults.append(fault)
        assert await copy(world, consumer, producer, 20) == 1
        assert world.committed() == list(range(20))

    run(body, records=20)


def test_records_of_partitions_that_were_revoked_in_the_block_are_not_committed() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        consumer = await world.consumer("orders", group_id="g")
        await until_assigned(consumer)
        async with producer.transaction(consumer) as transaction:
            for records in (await consumer.poll(1000, max_records=5)).values():
                for record in records:
                    await producer.send("invoices", record.value)
            world.cluster.groups.restart()  # the member must join again, and gets the partition back
            await until(lambda: not consumer.group_metadata().generation_id)
            while not consumer.group_metadata().generation_id:
                await consumer.poll(10, max_records=1)
        assert not transaction.committed
        await copy(world, consumer, producer, 20)
        assert world.committed() == list(range(20))

    run(body, records=20)


def test_a_consumer_waits_for_the_truth_about_a_commit_without_an_answer() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        consumer = await world.consumer("orders", group_id="g")
        await until_assigned(consumer)
        with silent(world, producer), pytest.raises(KafkaTimeoutError):
            async with producer.transaction(consumer):
                for records in (await consumer.poll(1000, max_records=5)).values():
                    for record in records:
                        await producer.send("invoices", record.value)
        await copy(world, consumer, producer, 20)
        assert world.committed() == list(range(20))

    run(body, records=20)


def test_the_last_stable_offset_is_the_end_for_readers_of_committed_records() -> None:
    async def body(world: World) -> None:
        producer = await world.producer()
        async with producer.transaction():
            await send(producer, 1)
        await producer.begin_transaction()
        await send(producer, 2, 3)
        await producer.flush()
        consumer, everything = await world.consumer(), await world.consumer(isolation_level="read_uncommitted")
        assert await values(consumer, 2) == [1]
        assert await values(everything, 4) == [1, 2, 3]
        assert (await consumer.end_offsets([OUTPUT]), consumer.highwater(OUTPUT)) == ({OUTPUT: 2}, 2)
        assert (await everything.end_offsets([OUTPUT]), everything.highwater(OUTPUT)) == ({OUTPUT: 4}, 4)
        await producer.commit_transaction()
        assert await values(consumer, 5) == [2, 3]

    run(body)


def test_the_producer_that_was_started_last_takes_over_the_transactional_id() -> None:
    async def body(world: World) -> None:
        old = await world.producer()
        new = await world.producer()
        async with new.transaction():
            await new.send("invoices", b"1")
        with pytest.raises(ProducerFencedError):
            async with old.transaction():
                await old.send("invoices", b"2")
        assert world.committed() == [1]

    run(body)
