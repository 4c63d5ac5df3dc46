"""What a failing or slow call costs a service with `concurrency`, on a simulated cluster."""

import asyncio
from collections import Counter
from contextlib import nullcontext, suppress

import pytest
from klamm.client import BadRecordError, ConsumerRecord, KafkaConfigurationError, RetriableError, TopicPartition
from klamm.proto.errors import MessageSizeTooLargeError
from simulator.shop import RECORD_BYTES_MAX, Shop, in_both_modes, play

pytestmark = pytest.mark.job("sdk")


@pytest.mark.parametrize("attempts", [1, 3])
def test_no_record_gets_more_failed_calls_than_it_has_attempts(attempts: int) -> None:
    async def story(shop: Shop) -> None:
        async def charge(order: int) -> None:
            await asyncio.sleep(1 if order in hopeless else 0.5)
            if order in hopeless:
                raise LookupError

        hopeless = range(0, 200, 7)
        await shop.order(range(200), keys=200)
        service = await shop.service("billing-1")
        service.start(charge, concurrency=20, attempts=attempts)
        await service.stop_at(200)
        assert Counter(shop.calls) == {order: attempts if order in hopeless else 1 for order in range(200)}
        assert await shop.dead_offsets() == list(hopeless)

    play(story)


@in_both_modes
def test_in_an_outage_only_the_oldest_record_is_tried_again(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        async def store(_: int) -> None:
            await asyncio.sleep(0.02)
            if is_down:
                raise ConnectionError

        is_down = True
        await shop.order(range(100), keys=100)
        service = await shop.service(transactional_id)
        service.start(store, concurrency=20, attempts=9)
        await shop.world.until(lambda: shop.calls.count(0) == 6, "the oldest order is tried again")
        assert Counter(shop.calls) == {0: 6, **dict.fromkeys(range(1, 20), 1)}
        is_down = False
        await service.stop_at(100)
        assert await shop.dead_offsets() == []

    play(story)


def test_a_stop_under_a_rate_limit_throws_away_no_successful_call() -> None:
    async def story(shop: Shop) -> None:
        async def call(order: int) -> None:
            second = int(shop.world.loop.time())
            calls_by_second[second] += 1
            if calls_by_second[second] > 5:
                raise RetriableError
            await asyncio.sleep(1)
            paid.append(order)

        calls_by_second: Counter[int] = Counter()
        paid: list[int] = []
        await shop.order(range(1000), keys=1000)
        service = await shop.service("billing-1")
        service.start(call, concurrency=20)
        await asyncio.sleep(60)
        await service.stop_at(0)
        assert len(paid) > 250
        assert sorted(await shop.invoices()) == sorted(paid)

    play(story)


def test_one_failing_key_does_not_end_it_while_other_partitions_work() -> None:
    async def story(shop: Shop) -> None:
        async def deliver(order: int) -> None:
            await asyncio.sleep(0.2)
            if order < 12:
                raise ConnectionError

        await shop.order(range(12), partition=0)
        await shop.order(range(12, 80), partition=1)
        service = await shop.service("billing-1")
        service.start(deliver, concurrency=10)
        await service.stop_at(80)
        assert await shop.dead_offsets() == list(range(12))

    play(story)


@pytest.mark.parametrize(("refused", "dead_letters"), [(range(8), [0, 1]), (range(0, 8, 2), [0, 2, 4, 6])])
def test_results_that_are_refused_in_a_row_end_a_service_with_a_transaction(
    refused: range, dead_letters: list[int]
) -> None:
    async def story(shop: Shop) -> None:
        async def attach(order: int) -> None:
            if order in refused:
                await service.producer.send("invoices", bytes(RECORD_BYTES_MAX))

        await shop.order(range(8), keys=8)
        service = await shop.service("billing-1")
        service.start(attach, concurrency=5, attempts=2, max_consecutive_failures=3)
        with pytest.raises(MessageSizeTooLargeError) if refused.step == 1 else nullcontext():
            await service.stop_at(8)
        assert await shop.dead_offsets() == dead_letters

    play(story)


@pytest.mark.parametrize("concurrency", [1, 50])
def test_a_bad_record_is_a_dead_letter_whatever_its_error_was_raised_from(concurrency: int) -> None:
    async def story(shop: Shop) -> None:
        async def deliver(record: ConsumerRecord) -> None:
            shop.calls.append(record.value)
            raise BadRecordError("too old", record) from RetriableError()

        await shop.order([0])
        service = await shop.service("billing-1")
        service.run(deliver, concurrency=concurrency)
        await asyncio.wait_for(service.stop_at(1), 20)
        assert shop.calls == await shop.dead_offsets() == [0]

    play(story)


@pytest.mark.parametrize("error", [ConnectionError(), RetriableError(retry_after=60)], ids=["plain", "retriable"])
def test_the_failing_records_of_a_paused_partition_hold_up_no_other(error: Exception) -> None:
    async def story(shop: Shop) -> None:
        async def store(order: int) -> None:
            await asyncio.sleep(0.1)
            if order < 4 and is_down:
                service.consumer.pause(TopicPartition("orders", 0))
                raise error
            if order >= 4 and shop.calls.count(order) == 1:
                raise ConnectionError

        is_down = True
        await shop.order(range(4), partition=0, keys=4)
        service = await shop.service("billing-1")
        service.start(store, concurrency=4, max_consecutive_failures=3)
        await shop.world.until(lambda: bool(service.consumer.paused()), "the partition is paused")
        await shop.order(range(4, 12), partition=1, keys=8)
        await asyncio.sleep(5)
        assert await shop.committed() == 8
        is_down = False
        service.consumer.resume(TopicPartition("orders", 0))
        await service.stop_at(12)
        assert Counter(shop.calls) == dict.fromkeys(range(12), 2)

    play(story)


@in_both_modes
@pytest.mark.parametrize("reaction", ["passes it on", "returns", "raises", "goes on"])
def test_a_stop_cancels_a_slow_call_and_the_next_start_repeats_it(
    transactional_id: str | None, reaction: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def story(shop: Shop) -> None:
        async def call(order: int) -> None:
            try:
                await asyncio.sleep(200 if order == 2 else 0)
            except asyncio.CancelledError:
                if reaction == "passes it on":
                    raise
                if reaction == "raises":
                    raise ConnectionError from None
                await asyncio.sleep(200 if reaction == "goes on" else 0)

        await shop.order(range(5), keys=5)
        service = await shop.service(transactional_id)
        service.start(call, concurrency=10, attempts=1)
        await asyncio.wait_for(service.stop_at(2), 30)
        assert await shop.committed() == 2
        assert sorted(await shop.invoices()) == ([0, 1] if transactional_id else [0, 1, 2, 3, 4])
        assert "call_cancelled record='offset 2 of orders-0'" in caplog.text
        service.start(concurrency=10, attempts=1)
        await service.stop_at(5)
        assert sorted(shop.calls) == [0, 1, 2, 2, 3, 3, 4, 4]
        assert await shop.dead_offsets() == []

    play(story)


@pytest.mark.parametrize(("drain_timeout_ms", "committed"), [(0, 0), (35_000, 1), (None, 2)])
def test_the_limit_of_a_stop_can_be_changed_or_removed(drain_timeout_ms: int | None, committed: int) -> None:
    async def story(shop: Shop) -> None:
        await shop.order([30, 90], keys=2)
        service = await shop.service("billing-1")
        service.start(asyncio.sleep, concurrency=10, drain_timeout_ms=drain_timeout_ms)
        await shop.world.until(lambda: len(shop.calls) == 2, "both calls run")
        await service.stop_at(0)
        assert await shop.committed() == committed

    play(story)


@pytest.mark.parametrize("drain_timeout_ms", [-1, "20"])
def test_an_invalid_limit_is_refused(drain_timeout_ms: object) -> None:
    async def story(shop: Shop) -> None:
        service = await shop.service(None)
        with pytest.raises(KafkaConfigurationError, match="drain_timeout_ms"):
            await service.start(concurrency=10, drain_timeout_ms=drain_timeout_ms)

    play(story)


@pytest.mark.parametrize("assignor", ["range", "cooperative-sticky"])
def test_a_rebalance_cancels_slow_calls_without_using_up_an_attempt(assignor: str) -> None:
    async def story(shop: Shop) -> None:
        async def call(order: int) -> None:
            if order in (0, 10):
                await is_fast.wait()

        is_fast = asyncio.Event()
        await shop.order(range(10), partition=0, keys=10)
        await shop.order(range(10, 20), partition=1, keys=10)
        first = await shop.service("billing-1", partition_assignment_strategy=assignor)
        first.start(call, concurrency=10, attempts=1)
        await shop.world.until(lambda: len(shop.calls) == 20, "all orders have begun")
        second = await shop.service("billing-2", partition_assignment_strategy=assignor)
        second.start(call, concurrency=10, attempts=1)
        await asyncio.sleep(25)
        assert second.consumer.assignment()
        is_fast.set()
        for copy in (first, second):
            await copy.stop_at(20)
        assert sorted([shop.calls.count(5), shop.calls.count(15)]) == [1, 2]
        assert sorted(await shop.invoices()) == list(range(20))
        assert await shop.dead_offsets() == []

    play(story)


def test_a_call_that_never_returns_ends_it_with_an_error_that_names_the_limit() -> None:
    async def story(shop: Shop) -> None:
        await shop.order([0])
        service = await shop.service("billing-1", max_poll_interval_ms=2000)
        with pytest.raises(KafkaConfigurationError, match="max_poll_interval_ms"):
            await service.start(lambda _: asyncio.Event().wait(), concurrency=10)
        assert await shop.invoices() == []

    play(story)


def test_a_cancellation_of_run_writes_no_result_of_a_call_that_ignores_it() -> None:
    async def story(shop: Shop) -> None:
        async def call(_: int) -> None:
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(200)

        await shop.order([0])
        service = await shop.service("billing-1")
        task = service.start(call, concurrency=10)
        await asyncio.sleep(5)
        task.cancel()
        await asyncio.wait([task])
        assert shop.calls == [0]
        assert await shop.invoices() == []

    play(story)
