"""`AsyncConsumer.run` on a simulated cluster, where outages and slow handlers take no real time."""

import asyncio
from itertools import pairwise

import pytest
from klamm.client import AsyncAdmin, AsyncConsumer, AsyncProducer, ConsumerRecord, NewTopic
from klamm.operations.dead_letters import Origin, origin_of
from klamm.proto import dead_letter_headers, errors
from simulator.shop import RECORD_BYTES_MAX, Shop, fails_for, in_both_modes, play


@in_both_modes
def test_unreadable_and_failing_records_become_raw_dead_letters(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        await shop.order([0, b"\xff", 2, b"03", 4])
        service = await shop.service(transactional_id)
        service.start(fails_for(3))
        await service.stop_at(5)
        assert await shop.invoices() == ([0, 2, 4] if transactional_id else [0, 2, 3, 3, 3, 4])
        assert shop.calls.count(3) == 3
        unreadable, failing = await shop.read("dead")
        assert unreadable.value == b"\xff"
        assert (dead_letter_headers.DELIVERY_COUNT, b"1") in unreadable.headers
        assert (failing.key, failing.value, failing.headers[0]) == (b"key", b"03", ("trace", b"7"))
        assert origin_of(failing.headers) == Origin("billing", "orders", 0, 3, 3, "LookupError: no price")

    play(story)


@in_both_modes
@pytest.mark.parametrize(("order", "error"), [(2, LookupError), (b"?", errors.BadRecordError)])
def test_without_dead_letters_it_ends_at_the_record(
    transactional_id: str | None, order: int | bytes, error: type[Exception]
) -> None:
    async def story(shop: Shop) -> None:
        await shop.order([0, 1, order, 3])
        service = await shop.service(transactional_id, auto_commit_interval_ms=1)
        with pytest.raises(error):
            await service.start(fails_for(2), dead_letter_topic=None)
        await service.consumer.close()
        assert await shop.committed() == 2
        assert 3 not in shop.calls

    play(story)


def test_pauses_grow_and_may_outlast_the_poll_interval() -> None:
    async def story(shop: Shop) -> None:
        times = []
        generations = set()

        async def succeed_at_last(_: int) -> None:
            times.append(shop.world.loop.time())
            generations.add(service.consumer.group_metadata().generation_id)
            if len(times) < 4:
                raise LookupError

        await shop.order([0])
        service = await shop.service("billing-1", max_poll_interval_ms=1000)
        service.start(succeed_at_last, attempts=4, retry_backoff_ms=500)
        await service.stop_at(1)
        assert [later - earlier for earlier, later in pairwise(times)] == pytest.approx([0.5, 1, 2], rel=0.3)
        assert len(generations) == 1
        assert await shop.invoices() == [0]

    play(story)


def test_only_failures_in_a_row_end_the_service() -> None:
    async def story(shop: Shop) -> None:
        await shop.order([0, 1, 2, b"?", b"?", b"?", 6, 7, 8, 9])
        service = await shop.service("billing-1")
        with pytest.raises(LookupError):
            await service.start(fails_for(0, 1, 6, 7, 8, 9), attempts=1, max_consecutive_failures=3)
        assert await shop.dead_offsets() == [0, 1, 3, 4, 5, 6, 7]
        assert await shop.committed() == 8

    play(story)


@in_both_modes
def test_a_refused_result_is_blamed_on_its_own_record(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        async def send_too_much(order: int) -> None:
            if order == 2:
                await service.producer.send("invoices", bytes(RECORD_BYTES_MAX))

        await shop.order(range(5))
        service = await shop.service(transactional_id)
        service.start(send_too_much, attempts=1)
        await service.stop_at(5)
        assert await shop.dead_offsets() == [2]
        invoices = await shop.invoices()
        assert invoices == [0, 1, 3, 4] if transactional_id else set(invoices) >= {0, 1, 3, 4}

    play(story)


@in_both_modes
def test_the_dead_letter_of_a_record_that_is_too_large_has_its_address(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        await shop.order([0, b"?" * RECORD_BYTES_MAX, 2])
        service = await shop.service(transactional_id)
        service.start()
        await service.stop_at(3)
        [dead_letter] = await shop.read("dead")
        assert dead_letter.value is None and dead_letter_headers.COPY_MISSING in dict(dead_letter.headers)
        assert await shop.dead_offsets() == [1]

    play(story)


@in_both_modes
def test_a_dead_letter_that_cannot_be_written_ends_the_service(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        await shop.order([b"?", 1])
        service = await shop.service(transactional_id)
        with pytest.raises(errors.InvalidTopicError):
            await service.start(dead_letter_topic="__consumer_offsets")
        await service.consumer.close()
        assert await shop.committed() == 0

    play(story)


@in_both_modes
def test_a_poll_may_take_longer_than_every_time_limit(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        async def work(order: int) -> None:
            await asyncio.sleep(0.6)
            assert await shop.committed() == order

        await shop.order(range(8))
        service = await shop.service(transactional_id, {"transaction_timeout_ms": 1000}, max_poll_interval_ms=1000)
        service.start(work)
        await service.stop_at(8)
        assert shop.calls == await shop.invoices() == list(range(8))

    play(story)


@pytest.mark.parametrize("limit", ["max_poll_interval_ms", "transaction_timeout_ms"])
def test_a_record_that_is_always_too_slow_is_not_repeated_for_ever(limit: str) -> None:
    async def story(shop: Shop) -> None:
        await shop.order([0])
        if limit == "max_poll_interval_ms":
            service = await shop.service(None, max_poll_interval_ms=1000)
        else:
            service = await shop.service("billing-1", {limit: 1000})
        with pytest.raises(errors.KafkaConfigurationError, match=limit):
            await service.start(lambda _: asyncio.sleep(3))
        assert await shop.committed() == 0

    play(story)


@in_both_modes
@pytest.mark.parametrize("assignor", ["range", "cooperative-sticky"])
def test_a_copy_that_joins_and_leaves_repeats_nothing(transactional_id: str | None, assignor: str) -> None:
    async def story(shop: Shop) -> None:
        second_calls = []

        async def work(order: int) -> None:
            second_calls.append(order)
            await asyncio.sleep(0.04)

        await shop.order(range(80), partition=0)
        await shop.order(range(80, 160), partition=1)
        first = await shop.service(transactional_id, partition_assignment_strategy=assignor)
        first.start(lambda _: asyncio.sleep(0.04))
        await shop.world.until(lambda: bool(shop.calls), "the first copy works")
        second = await shop.service(transactional_id and "billing-2", partition_assignment_strategy=assignor)
        second.start(work)
        await second.stop_at(80)
        await second.consumer.close()
        await first.stop_at(160)
        assert second_calls
        assert sorted(shop.calls) == sorted(await shop.invoices()) == list(range(160))

    play(story)


@in_both_modes
def test_an_outage_that_outlasts_all_timeouts_uses_no_attempt(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(20))
        impatient = {"delivery_timeout_ms": 1000, "max_block_ms": 1000}
        service = await shop.service(transactional_id, impatient, default_api_timeout_ms=1000)
        service.start(lambda _: asyncio.sleep(0.03), attempts=1)
        await shop.world.until(lambda: 5 in shop.calls, "the service works")
        shop.world.brokers[1].kill()
        await asyncio.sleep(8)
        shop.world.brokers[1].start()
        await service.stop_at(20)
        invoices = await shop.invoices()
        assert (invoices if transactional_id else sorted(set(invoices))) == list(range(20))
        assert await shop.dead_offsets() == []

    play(story)


def test_an_outage_of_the_registry_uses_no_attempt() -> None:
    outages = [errors.KafkaTimeoutError("the registry is down") for _ in range(5)]

    def deserialize(value: bytes) -> int:
        if value == b"1" and outages:
            raise outages.pop()
        return int(value)

    async def story(shop: Shop) -> None:
        await shop.order(range(3))
        service = await shop.service("billing-1", value_deserializer=deserialize)
        service.start(attempts=1)
        await service.stop_at(3)
        assert await shop.invoices() == [0, 1, 2]

    play(story)


def test_a_fenced_copy_ends_and_blames_no_record() -> None:
    async def story(shop: Shop) -> None:
        async def start_successor(_: int) -> None:
            async with AsyncProducer(**shop.settings, transactional_id="billing-1") as successor:
                await successor.init_transactions()
            await service.producer.send_and_wait("invoices", b"1")

        await shop.order([0])
        service = await shop.service("billing-1")
        with pytest.raises(errors.ProducerFencedError):
            await service.start(start_successor, attempts=1)
        assert await shop.invoices() == await shop.dead_offsets() == []
        assert await shop.committed() == 0

    play(story)


@in_both_modes
def test_wakeup_ends_it_after_the_current_record_and_it_can_run_again(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        async def wake_up(order: int) -> None:
            if order == 2:
                service.consumer.wakeup()

        await shop.order(range(5))
        service = await shop.service(transactional_id)
        await service.start(wake_up)
        assert await shop.invoices() == [0, 1, 2]
        assert await shop.committed() == 3
        service.start()
        await service.stop_at(5)
        assert shop.calls == list(range(5))

    play(story)


@in_both_modes
def test_cancellations_at_any_moment_lose_nothing(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        service = await shop.service(transactional_id, max_poll_records=3)
        for moment in range(40):
            await shop.order(range(5 * moment, 5 * moment + 5))
            is_working = asyncio.Event()

            async def work(_: int, is_working: asyncio.Event = is_working) -> None:
                is_working.set()
                await asyncio.sleep(0.001)

            task = service.start(work)
            await is_working.wait()
            await asyncio.sleep(moment * 0.0003)
            task.cancel()
            await asyncio.wait([task])
            assert task.cancelled()
        service.start()
        await service.stop_at(200)
        invoices = await shop.invoices()
        assert (invoices if transactional_id else sorted(set(invoices))) == list(range(200))

    play(story)


@in_both_modes
def test_closing_the_consumer_ends_it_and_commits_no_unhandled_record(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(5))
        service = await shop.service(transactional_id)
        task = service.start(lambda _: asyncio.sleep(0.5))
        await shop.world.until(lambda: 2 in shop.calls, "the service works")
        await service.consumer.close()
        await task
        assert await shop.committed() == 2
        assert await shop.invoices() == ([0, 1] if transactional_id else [0, 1, 2])

    play(story)


def test_a_new_group_that_starts_at_the_end_keeps_its_first_record_across_a_failure() -> None:
    async def story(shop: Shop) -> None:
        await shop.order([0])
        service = await shop.service("billing-1", auto_offset_reset="latest")
        task = service.start(fails_for(1), dead_letter_topic=None)
        await asyncio.sleep(4)
        await shop.order([1])
        with pytest.raises(LookupError):
            await task
        assert await shop.committed() == 1

    play(story)


def test_aborted_input_leaves_no_lag() -> None:
    async def story(shop: Shop) -> None:
        service = await shop.service("billing-1")
        await service.producer.begin_transaction()
        await service.producer.send_and_wait("orders", b"0")
        await service.producer.abort_transaction()
        service.start()
        await service.stop_at(2)
        assert await shop.committed() == 2
        assert shop.calls == []

    play(story)


@in_both_modes
def test_it_can_be_stopped_during_an_outage(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(10))
        patient = {"delivery_timeout_ms": 3_600_000, "max_block_ms": 3_600_000}
        service = await shop.service(transactional_id, patient)
        task = service.start(lambda _: asyncio.sleep(0.03))
        await shop.world.until(lambda: 5 in shop.calls, "the service works")
        shop.world.brokers[1].kill()
        await asyncio.sleep(1)
        service.consumer.wakeup()
        await task
        shop.world.brokers[1].start()
        service.start()
        await service.stop_at(10)
        invoices = await shop.invoices()
        assert (invoices if transactional_id else sorted(set(invoices))) == list(range(10))

    play(story)


def test_a_record_of_a_new_topic_does_not_inherit_the_attempts_of_an_old_one() -> None:
    async def story(shop: Shop) -> None:
        async def replace_topic(order: int) -> None:
            if order == 0:
                async with AsyncAdmin(**shop.settings) as admin:
                    await admin.delete_topics(["orders"])
                    await admin.create_topics([NewTopic("orders", 2, 1)])
                await shop.order([1])
                raise LookupError

        await shop.order([0])
        service = await shop.service("billing-1", {"max_block_ms": 1000})
        service.start(replace_topic, attempts=1)
        await service.stop_at(1)
        assert await shop.invoices() == [1]

    play(story)


def test_a_send_that_the_handler_returns_is_awaited() -> None:
    async def story(shop: Shop) -> None:
        async def bill(record: ConsumerRecord) -> object:
            service.consumer.wakeup()
            return service.producer.send("invoices", b"%d" % record.value)

        await shop.order([7])
        service = await shop.service(None)
        await service.consumer.run(bill, service.producer)
        assert await shop.invoices() == [7]

    play(story)


@in_both_modes
def test_an_illegal_topic_name_is_blamed_on_its_record(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(3))
        service = await shop.service(transactional_id)
        service.start(lambda order: service.producer.send("a b" if order == 1 else "invoices", b"0"))
        await service.stop_at(3)
        assert await shop.dead_offsets() == [1]

    play(story)


@in_both_modes
def test_a_client_serves_one_run_at_a_time(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        service = await shop.service(transactional_id)
        service.start()
        await shop.order([0])
        async with AsyncConsumer("dead", group_id="other", **shop.settings) as other:
            with pytest.raises(errors.IllegalStateError, match="this producer"):
                await other.run(print, service.producer)
        with pytest.raises(errors.IllegalStateError, match="this consumer"):
            await service.consumer.run(print)
        await service.stop_at(1)

        service.start()
        await shop.order([1])
        await service.stop_at(2)
        assert await shop.invoices() == [0, 1]

    play(story)


def test_the_default_attempts_outlast_the_restart_of_a_database() -> None:
    async def story(shop: Shop) -> None:
        async def store(record: ConsumerRecord) -> None:
            if shop.world.loop.time() < back_at_s:
                raise ConnectionError
            service.consumer.wakeup()

        await shop.order([0])
        service = await shop.service(None)
        back_at_s = shop.world.loop.time() + 19
        await service.consumer.run(store)
        assert await shop.committed() == 1

    play(story)


def test_a_handler_can_give_up_at_once_and_the_log_quotes_no_record(caplog: pytest.LogCaptureFixture) -> None:
    async def story(shop: Shop) -> None:
        def refuse(record: ConsumerRecord) -> None:
            shop.calls.append(record.offset)
            if record.offset < 3:
                raise errors.BadRecordError(f"card {record.value}", record)
            raise ValueError(record.value)

        await shop.order([41111111, 41111111, b"41111111?", 41111111])
        service = await shop.service("billing-1")
        service.run(refuse, attempts=2, max_consecutive_failures=2)
        await service.stop_at(4)
        assert shop.calls == [0, 1, 3, 3]
        assert ["41111111" in repr(origin_of(dead_letter.headers)) for dead_letter in await shop.read("dead")] == [
            True
        ] * 4

    play(story)
    assert "ValueError" in caplog.text
    assert "41111111" not in caplog.text


@in_both_modes
def test_a_record_whose_send_is_not_awaited_is_not_committed(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        sends = []

        async def bill(record: ConsumerRecord) -> None:
            sends.append(service.producer.send("invoices", b"0"))

        await shop.order([0])
        service = await shop.service(transactional_id)
        with pytest.raises(errors.IllegalStateError, match="await"):
            await service.run(bill)
        sends.pop().close()
        await service.consumer.close()
        assert await shop.committed() == 0

    play(story)
