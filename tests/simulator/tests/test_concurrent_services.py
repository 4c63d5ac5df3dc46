"""`AsyncConsumer.run` with `concurrency`, on a simulated cluster."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from random import Random

import pytest
from klamm.client import BadRecordError, IllegalStateError, RetriableError
from simulator.shop import RECORD_BYTES_MAX, Shop, fails_for, in_both_modes, play

pytestmark = pytest.mark.job("sdk")


def by_key(orders: list[int], keys: int) -> list[int]:
    return sorted(orders, key=lambda order: order % keys)


@pytest.mark.job("simulator")
def test_each_order_has_one_result_in_the_order_of_its_key_despite_random_failures() -> None:
    random = Random(0)
    hopeless = {7, 8, 60}
    running: set[int] = set()
    running_counts = []

    async def work(order: int) -> None:
        running.add(order)
        running_counts.append((len(running), len({order % 30 for order in running})))
        await asyncio.sleep(random.uniform(0.01, 0.05))
        running.remove(order)
        if order in hopeless or random.random() < 0.03:
            raise LookupError
        if random.random() < 0.01:
            raise RetriableError

    async def story(shop: Shop) -> None:
        await shop.order(range(100), keys=30)
        service = await shop.service("billing-1")
        service.start(work, concurrency=20, attempts=5, retry_backoff_ms=5)
        await service.stop_at(100)
        assert by_key(await shop.invoices(), 30) == by_key(sorted(set(range(100)) - hopeless), 30)
        assert await shop.dead_offsets() == sorted(hopeless)
        assert max(running_counts) == (20, 20)
        assert all(orders == keys for orders, keys in running_counts)

    play(story)


@in_both_modes
def test_the_pauses_of_different_keys_overlap_outside_of_transactions(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        hopeless = [3, 10, 17]
        await shop.order(range(20), keys=20)
        service = await shop.service(transactional_id, {"transaction_timeout_ms": 1000})
        service.start(fails_for(*hopeless), concurrency=50, retry_backoff_ms=1500)
        await service.stop_at(20)
        failed_calls = [order for order in shop.calls if order in hopeless]
        assert sorted(failed_calls[:3]) == sorted(failed_calls[3:6]) == failed_calls[6:] == hopeless
        assert {shop.calls.count(order) for order in range(20) if order not in hopeless} == {
            2 if transactional_id else 1
        }
        assert await shop.dead_offsets() == hopeless

    play(story)


@in_both_modes
@pytest.mark.parametrize(("count", "every", "attempts"), [(100, 1, 4), (6, 1, 4), (100, 2, 4), (100, 1, 1)])
def test_an_outage_costs_no_more_dead_letters_than_without_concurrency(
    transactional_id: str | None, count: int, every: int, attempts: int
) -> None:
    def dead_letters_with(concurrency: int) -> int:
        dead_letters = []

        async def story(shop: Shop) -> None:
            async def store(order: int) -> None:
                await asyncio.sleep(0.3)
                if order % every == 0 and shop.world.loop.time() < back_at_s:
                    raise ConnectionError

            await shop.order(range(count), keys=count)
            service = await shop.service(transactional_id)
            back_at_s = shop.world.loop.time() + 2.9
            service.start(store, concurrency=concurrency, attempts=attempts)
            await service.stop_at(count if concurrency > 1 else min(count, 12))
            dead_letters.extend(await shop.dead_offsets())

        play(story)
        return len(dead_letters)

    assert dead_letters_with(50) <= dead_letters_with(1) > 0


@in_both_modes
def test_a_lasting_outage_ends_it_only_after_each_dead_letter_has_had_its_own_attempts(
    transactional_id: str | None,
) -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(60), keys=60)
        service = await shop.service(transactional_id)
        with pytest.raises(LookupError):
            await service.start(fails_for(*range(60)), concurrency=50, max_consecutive_failures=4)
        assert shop.calls[-9:] == [1, 1, 1, 2, 2, 2, 3, 3, 3]
        assert await shop.dead_offsets() == [0, 1, 2]

    play(story)


@in_both_modes
def test_a_stop_finishes_and_commits_what_was_admitted(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        async def stop(_: int) -> None:
            service.consumer.wakeup()
            await asyncio.sleep(1)

        await shop.order(range(100), keys=100)
        service = await shop.service(transactional_id)
        await service.start(stop, concurrency=10)
        assert sorted(shop.calls) == sorted(await shop.invoices()) == list(range(10))
        assert await shop.committed() == 10

    play(story)


@in_both_modes
def test_a_cancellation_ends_all_handlers_and_commits_past_none(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        never = asyncio.get_running_loop().create_future()
        await shop.order(range(10), keys=10)
        service = await shop.service(transactional_id)
        task = service.start(lambda order: never if order == 4 else asyncio.sleep(0), concurrency=3)
        await shop.world.until(lambda: 9 in shop.calls, "the other orders are billed")
        task.cancel()
        await asyncio.wait([task])
        assert never.cancelled()
        assert await shop.committed() == (0 if transactional_id else 4)

    play(story)


@in_both_modes
@pytest.mark.parametrize("assignor", ["range", "cooperative-sticky"])
def test_a_rebalance_repeats_nothing(transactional_id: str | None, assignor: str) -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(150), partition=0, keys=7)
        await shop.order(range(150, 300), partition=1, keys=7)
        copies = []
        for name in ("billing-1", "billing-2"):
            copy = await shop.service(transactional_id and name, partition_assignment_strategy=assignor)
            copy.start(lambda order: asyncio.sleep(order % 5 / 10), concurrency=10)
            copies.append(copy)
        assert 0 < len(shop.calls) < 300
        for copy in copies:
            await copy.stop_at(300)
        assert sorted(shop.calls) == sorted(await shop.invoices()) == list(range(300))

    play(story)


def test_the_records_of_one_key_may_together_outlast_the_transaction_timeout() -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(4))
        await shop.order([4], keys=1)
        service = await shop.service("billing-1", {"transaction_timeout_ms": 1000})
        service.start(lambda _: asyncio.sleep(0.8), concurrency=50)
        await service.stop_at(5)
        assert sorted(await shop.invoices()) == list(range(5))

    play(story)


def test_a_backlog_with_one_key_in_each_partition_is_handled_side_by_side() -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(20), partition=0)
        await shop.order(range(20, 40), partition=1)
        service = await shop.service(None, max_poll_records=10)
        await asyncio.sleep(1)
        service.start(concurrency=50)
        await service.stop_at(40)
        assert sorted(shop.calls[:2]) == [0, 20]

    play(story)


@in_both_modes
def test_a_refused_result_is_blamed_on_its_own_record(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(8), keys=8)
        service = await shop.service(transactional_id)
        service.start(
            lambda order: service.producer.send("invoices", bytes(RECORD_BYTES_MAX * (order == 5))), concurrency=50
        )
        await service.stop_at(8)
        assert await shop.dead_offsets() == [5]

    play(story)


@in_both_modes
def test_without_dead_letters_it_commits_up_to_an_unreadable_record(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        await shop.order([0, 1, b"?", 3], keys=4)
        service = await shop.service(transactional_id)
        with pytest.raises(BadRecordError):
            await service.start(concurrency=50, dead_letter_topic=None)
        assert await shop.committed() == 2
        assert sorted(await shop.invoices()) == ([0, 1] if transactional_id else [0, 1, 3])

    play(story)


@in_both_modes
@pytest.mark.parametrize("is_outage", [True, False])
def test_successes_from_before_an_outage_permit_no_further_dead_letters(
    transactional_id: str | None, is_outage: bool
) -> None:
    async def story(shop: Shop) -> None:
        async def store(order: int) -> None:
            is_late = len(shop.calls) > 12
            await asyncio.sleep(0.6)
            if order in range(0, 12, 2) or (is_late and is_outage):
                raise ConnectionError

        await shop.order(range(30), keys=30)
        service = await shop.service(transactional_id)
        service.start(store, concurrency=12, attempts=1, max_consecutive_failures=3)
        with pytest.raises(ConnectionError) if is_outage else nullcontext():
            await service.stop_at(30)
        assert len(await shop.dead_offsets()) == (2 if is_outage else 6)

    play(story)


@pytest.mark.parametrize("concurrency", [1, 50])
def test_awaiting_something_cancelled_is_a_failed_attempt(concurrency: int) -> None:
    async def story(shop: Shop) -> None:
        cancelled = asyncio.get_running_loop().create_future()
        cancelled.cancel()
        await shop.order([0])
        service = await shop.service("billing-1")
        service.start(lambda _: cancelled, concurrency=concurrency)
        await service.stop_at(1)
        assert await shop.dead_offsets() == [0]

    play(story)


@in_both_modes
def test_a_task_that_sends_after_its_handler_ends_the_service(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        async def publish() -> None:
            await service.producer.send("invoices", b"0")

        tasks = []
        await shop.order([0])
        service = await shop.service(transactional_id)
        with pytest.raises(IllegalStateError):
            await service.run(lambda _: tasks.append(asyncio.create_task(publish())))
        assert isinstance(tasks[0].exception(), IllegalStateError)
        assert await shop.committed() == 0

    play(story)


def test_a_task_of_a_failed_attempt_adds_no_result_to_the_retry() -> None:
    async def story(shop: Shop) -> None:
        async def publish() -> None:
            await asyncio.sleep(1)
            await service.producer.send("invoices", b"0")

        async def fail_once() -> None:
            shop.calls.append(0)
            if len(shop.calls) == 1:
                raise LookupError

        await shop.order([0])
        service = await shop.service("billing-1")
        service.run(lambda _: asyncio.gather(publish(), fail_once()))
        await service.stop_at(1)
        assert await shop.invoices() == [0]

    play(story)
