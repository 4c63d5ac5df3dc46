"""`AsyncConsumer.run_batches` on a simulated cluster. The blocking consumer shares its loop."""

import asyncio
from collections.abc import Callable
from itertools import pairwise
from typing import Any

import pytest
from klamm.client import BadRecordError, ConsumerRecord, RetriableError
from simulator.shop import RECORD_BYTES_MAX, Service, Shop, in_both_modes, play

pytestmark = pytest.mark.job("sdk")


def start(
    service: Service, after_sends: Callable[[list[ConsumerRecord]], object] = len, **options: Any
) -> list[list[int]]:
    """Starts a service that bills lists, and returns the orders of each call."""
    calls = []

    async def bill(records: list[ConsumerRecord]) -> None:
        calls.append([record.value for record in records])
        for record in records:
            await service.producer.send("invoices", b"%d" % record.value)
        if asyncio.iscoroutine(work := after_sends(records)):
            await work

    options = {"dead_letter_topic": "dead", "attempts": 3, **options}
    service.task = asyncio.create_task(service.consumer.run_batches(bill, service.producer, **options))
    return calls


@in_both_modes
def test_lists_have_what_has_arrived_without_the_unreadable_records(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        await shop.order([0, 1, b"?", 3, 4, 5, b"?", b"?", b"?", 9])
        service = await shop.service(transactional_id)
        calls = start(service, max_records=3)
        await service.stop_at(10)
        assert calls == [[0, 1], [3, 4, 5], [9]]
        assert await shop.invoices() == [0, 1, 3, 4, 5, 9]
        assert await shop.dead_offsets() == [2, 6, 7, 8]

    play(story)


@pytest.mark.parametrize("fault", ["error", "bad record", "refused result"])
def test_smaller_lists_find_the_record_at_fault(fault: str) -> None:
    async def story(shop: Shop) -> None:
        async def fail(records: list[ConsumerRecord]) -> None:
            for guilty in (record for record in records if record.value == 41):
                if fault != "refused result":
                    raise LookupError if fault == "error" else BadRecordError("no price", guilty)
                await service.producer.send("invoices", bytes(RECORD_BYTES_MAX))

        await shop.order(range(64))
        service = await shop.service("billing-1")
        calls = start(service, fail)
        await service.stop_at(64)
        assert await shop.invoices() == [order for order in range(64) if order != 41]
        assert await shop.dead_offsets() == [41]
        assert calls.count([41]) == (0 if fault == "bad record" else 3)
        assert len(calls) <= (3 if fault == "bad record" else 15)

    play(story)


def test_the_tasks_of_a_task_group_can_name_bad_records() -> None:
    async def story(shop: Shop) -> None:
        async def check(record: ConsumerRecord) -> None:
            if record.value in (2, 3):
                raise BadRecordError("no price", record)

        async def check_all(records: list[ConsumerRecord]) -> None:
            async with asyncio.TaskGroup() as tasks:
                for record in records:
                    tasks.create_task(check(record))

        await shop.order(range(6))
        service = await shop.service("billing-1")
        start(service, check_all, max_consecutive_failures=2)
        await service.stop_at(6)
        assert await shop.invoices() == [0, 1, 4, 5]
        assert await shop.dead_offsets() == [2, 3]

    play(story)


def test_an_outage_repeats_the_whole_list_after_the_pause_that_was_asked_for() -> None:
    async def story(shop: Shop) -> None:
        times = []

        def refuse(_: object) -> None:
            times.append(shop.world.loop.time())
            if len(times) < 3:
                raise RetriableError("429", retry_after="7")

        await shop.order(range(4))
        service = await shop.service("billing-1")
        calls = start(service, refuse, attempts=1)
        await shop.world.until(lambda: len(times) == 2, "the list is tried again")
        assert service.consumer.stalled_seconds() == pytest.approx(7, abs=1)
        await service.stop_at(4)
        assert calls == [[0, 1, 2, 3]] * 3
        assert times[2] - times[0] == pytest.approx(14, abs=0.5)
        assert await shop.invoices() == [0, 1, 2, 3]

    play(story)


def test_all_partitions_wait_as_long_as_the_other_side_has_asked() -> None:
    async def story(shop: Shop) -> None:
        times = []

        def refuse(_: object) -> None:
            times.append(shop.world.loop.time())
            if len(times) < 4:
                raise RetriableError("429", retry_after=7)

        await shop.order(range(4))
        await shop.order(range(4, 8), partition=1)
        service = await shop.service("billing-1", max_poll_records=4)
        start(service, refuse, max_records=4)
        await service.stop_at(8)
        assert [later - earlier for earlier, later in pairwise(times[:4])] == pytest.approx([7] * 3, abs=0.5)

    play(story)


def test_lasting_failures_end_the_service_as_they_do_with_single_records() -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(20))
        service = await shop.service("billing-1")
        start(service, lambda _: 1 / 0, max_consecutive_failures=3)
        with pytest.raises(ZeroDivisionError):
            await service.task
        assert await shop.dead_offsets() == [0, 1]
        assert await shop.invoices() == []

    play(story)


@in_both_modes
def test_without_dead_letters_it_commits_up_to_an_unreadable_record(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        await shop.order([0, 1, b"?", 3])
        service = await shop.service(transactional_id)
        calls = start(service, dead_letter_topic=None)
        with pytest.raises(BadRecordError):
            await service.task
        assert calls == [[0, 1]]
        assert await shop.committed() == 2

    play(story)


def test_a_stop_finishes_and_commits_the_current_list() -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(9))
        service = await shop.service("billing-1")
        start(service, lambda _: service.consumer.wakeup(), max_records=4)
        await service.task
        assert await shop.invoices() == [0, 1, 2, 3]
        assert await shop.committed() == 4

    play(story)


def test_a_list_that_outlasts_the_transaction_is_halved() -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(4))
        service = await shop.service("billing-1", {"transaction_timeout_ms": 1000})
        start(service, lambda records: asyncio.sleep(0.8 * len(records)))
        await service.stop_at(4)
        assert await shop.invoices() == [0, 1, 2, 3]

    play(story)
