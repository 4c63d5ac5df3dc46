"""`AsyncConsumer.run` with `concurrency`, on a simulated cluster."""

import asyncio
from contextlib import nullcontext, suppress
from random import Random
from typing import Any

import pytest
from klamm.client import BadRecordError, ConsumerRecord, IllegalStateError, KafkaTimeoutError, RetriableError
from klamm.client.produce.transaction_manager import TransactionManager
from klamm.node.process.eager_start import Started, start_eagerly
from klamm.proto import broker_pb2 as pb
from klamm.proto import dead_letter_headers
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
        assert sorted(failed_calls[:3]) == sorted(failed_calls[3:6]) == hopeless
        assert sorted(failed_calls) == sorted(hopeless * 3)
        assert {shop.calls.count(order) for order in range(20) if order not in hopeless} == {1}
        assert await shop.dead_offsets() == hopeless

    play(story)


@in_both_modes
@pytest.mark.parametrize(("count", "dead_letters"), [(100, 1), (6, 6)])
def test_an_outage_uses_up_only_the_attempts_of_the_oldest_record_once_ten_have_failed(
    transactional_id: str | None, count: int, dead_letters: int
) -> None:
    async def story(shop: Shop) -> None:
        async def store(_: int) -> None:
            await asyncio.sleep(0.3)
            if shop.world.loop.time() < back_at_s:
                raise ConnectionError

        await shop.order(range(count), keys=count)
        service = await shop.service(transactional_id)
        back_at_s = shop.world.loop.time() + 2.9
        service.start(store, concurrency=50, attempts=4)
        await service.stop_at(count)
        assert sorted(await shop.dead_offsets()) == list(range(dead_letters))

    play(story)


@pytest.mark.parametrize(("every", "attempts"), [(2, 4), (5, 1), (10, 3), (19, 3)])
def test_in_a_partial_outage_each_failing_record_gets_its_attempts_and_becomes_a_dead_letter(
    every: int, attempts: int
) -> None:
    async def story(shop: Shop) -> None:
        async def store(order: int) -> None:
            await asyncio.sleep(1)
            if order in failing:
                raise ConnectionError

        failing = range(0, 20 * every, every)
        await shop.order(range(20 * every), keys=1000)
        service = await shop.service("billing-1")
        service.start(store, concurrency=50, attempts=attempts)
        await service.stop_at(20 * every)
        assert await shop.dead_offsets() == list(failing)
        assert {shop.calls.count(order) for order in failing} == {attempts}

    play(story)


def test_a_hopeless_record_among_good_ones_leaves_no_gap_for_a_stop() -> None:
    async def story(shop: Shop) -> None:
        async def store(order: int) -> None:
            await asyncio.sleep(4)
            if order in (60, 200):
                raise LookupError

        await shop.order(range(700), keys=700)
        service = await shop.service("billing-1")
        service.start(store, concurrency=50, attempts=1)
        await asyncio.sleep(40)
        await service.stop_at(0)
        assert await shop.committed() == len(set(shop.calls))

    play(story)


@in_both_modes
@pytest.mark.parametrize("good_orders", [0, 300])
def test_a_lasting_outage_ends_it_unless_other_calls_succeed(transactional_id: str | None, good_orders: int) -> None:
    async def story(shop: Shop) -> None:
        async def store(order: int) -> None:
            await asyncio.sleep(0.01)
            if order < 12:
                raise LookupError

        await shop.order(range(12 + good_orders), keys=1000)
        service = await shop.service(transactional_id)
        service.start(store, concurrency=50, max_consecutive_failures=4)
        with nullcontext() if good_orders else pytest.raises(LookupError):
            await service.stop_at(12 + good_orders)
        assert sorted(await shop.dead_offsets()) == list(range(12 if good_orders else 3))

    play(story)


@in_both_modes
def test_a_stop_finishes_and_commits_the_running_calls(transactional_id: str | None) -> None:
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
        assert await shop.committed() == 4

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
        assert [shop.calls.count(order) for order in range(8) if order != 5] == [1] * 7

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
def test_only_the_dead_letters_of_records_that_started_after_the_last_success_count(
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
        assert sorted(await shop.dead_offsets()) == [0, 2, 4, 6, 8, 10, *((12, 13) if is_outage else ())]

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


def test_hopeless_records_in_a_backlog_with_few_keys_take_no_longer_than_without_concurrency() -> None:
    def seconds_with(concurrency: int) -> float:
        durations = []

        async def story(shop: Shop) -> None:
            async def store(order: int) -> None:
                await asyncio.sleep(0.03)
                if order in hopeless:
                    raise LookupError

            await shop.order(range(200), keys=10)
            service = await shop.service("billing-1")
            began_s = shop.world.loop.time()
            service.start(store, concurrency=concurrency, attempts=4, retry_backoff_ms=10)
            await service.stop_at(200)
            durations.append(shop.world.loop.time() - began_s)
            assert await shop.dead_offsets() == sorted(hopeless)

        play(story)
        return durations[0]

    hopeless = set(Random(0).sample(range(200), 20))
    assert seconds_with(50) < seconds_with(1)


def test_hopeless_records_that_are_the_last_ones_left_do_not_end_it() -> None:
    async def story(shop: Shop) -> None:
        async def store(order: int) -> None:
            await asyncio.sleep(0.01 if order % 4 else 0.2)
            if order % 4 == 0:
                raise TimeoutError

        await shop.order(range(48), keys=48)
        service = await shop.service("billing-1")
        service.start(store, concurrency=50, attempts=2)
        await service.stop_at(48)
        assert await shop.dead_offsets() == list(range(0, 48, 4))

    play(story)


def test_the_backlog_of_one_failing_key_ends_it_when_no_other_key_has_work_left() -> None:
    async def story(shop: Shop) -> None:
        async def store(order: int) -> None:
            await asyncio.sleep(1 if order % 4 == 0 else 0.3)
            if order % 4 == 0:
                raise LookupError

        await shop.order(range(32), keys=4)
        service = await shop.service("billing-1")
        with pytest.raises(LookupError):
            await service.start(store, concurrency=50, attempts=2, max_consecutive_failures=3)
        assert await shop.dead_offsets() == [0, 4, 8, 12]  # the first two had started before the last success

    play(story)


@pytest.mark.parametrize("concurrency", [1, 50])
@pytest.mark.parametrize("is_bad", [True, False])
def test_the_error_of_a_task_group_is_that_of_its_task(concurrency: int, is_bad: bool) -> None:
    async def story(shop: Shop) -> None:
        async def check(record: ConsumerRecord) -> None:
            raise BadRecordError("no price", record) if is_bad else LookupError("no price")

        async def bill(record: ConsumerRecord) -> None:
            shop.calls.append(record.value)
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(check(record))

        await shop.order([0])
        service = await shop.service("billing-1")
        service.run(bill, concurrency=concurrency, attempts=3)
        await service.stop_at(1)
        [dead_letter] = await shop.read("dead")
        assert len(shop.calls) == (1 if is_bad else 3)
        assert b"no price" in (dict(dead_letter.headers)[dead_letter_headers.MESSAGE] or b"")

    play(story)


def test_it_goes_on_after_the_handler_has_caught_the_error_of_a_task_group() -> None:
    async def story(shop: Shop) -> None:
        async def look_up(order: int) -> None:
            with suppress(ExceptionGroup):
                async with asyncio.TaskGroup() as tasks:
                    tasks.create_task(fail(order))

        async def fail(order: int) -> None:
            raise LookupError(order)

        await shop.order([0])
        service = await shop.service("billing-1")
        service.start(look_up)
        await asyncio.sleep(5)
        await shop.order([1])
        await service.stop_at(2)
        assert await shop.invoices() == [0, 1]

    play(story)


@pytest.mark.job("long")
@pytest.mark.parametrize("limit", ["records", "results"])
def test_a_key_that_fails_for_ten_minutes_fills_only_the_window_and_other_partitions_go_on(limit: str) -> None:
    async def story(shop: Shop) -> None:
        async def store(order: int) -> None:
            if order == 0 and shop.world.loop.time() < back_at_s:
                raise RetriableError

        await shop.order(range(500), partition=0, keys=500)
        service = await shop.service("billing-1", {"buffer_memory": 20_000 if limit == "results" else 1 << 20})
        back_at_s = shop.world.loop.time() + 600
        service.start(store, concurrency=2)
        await asyncio.sleep(10)
        await shop.order(range(500, 800), partition=1, keys=300)
        await asyncio.sleep(580)
        assert await shop.committed() == 300
        assert len({order for order in shop.calls if order < 500}) == pytest.approx(
            100 if limit == "results" else 200, abs=2
        )
        assert service.consumer.stalled_seconds() == pytest.approx(590, abs=5)
        await service.stop_at(800)
        assert sorted(order for order in shop.calls if order) == list(range(1, 800))

    play(story, timeout_s=700)


@pytest.mark.job("simulator")
@pytest.mark.parametrize(("refused", "retry_after"), [(40, None), (50, 1)])
def test_other_keys_go_on_until_refused_keys_have_all_slots(refused: int, retry_after: int | None) -> None:
    async def story(shop: Shop) -> None:
        done = set()

        async def call(order: int) -> None:
            await asyncio.sleep(0.2)
            if order < refused:
                raise RetriableError(retry_after=retry_after)
            done.add(order)

        await shop.order(range(460), keys=460)
        service = await shop.service("billing-1")
        service.start(call, concurrency=50)
        await asyncio.sleep(20)
        assert done == (set(range(refused, 460)) if refused < 50 else set())
        await service.stop_at(0)
        assert await shop.committed() == 0

    play(story)


@pytest.mark.parametrize("concurrency", [1, 50])
def test_a_record_waits_as_long_as_the_other_side_has_asked(concurrency: int) -> None:
    async def story(shop: Shop) -> None:
        times = []

        async def call(_: int) -> None:
            times.append(shop.world.loop.time())
            if len(times) == 1:
                raise RetriableError(retry_after=8)

        await shop.order([0])
        service = await shop.service("billing-1")
        service.start(call, concurrency=concurrency)
        await service.stop_at(1)
        assert times[1] - times[0] == pytest.approx(8, abs=0.2)

    play(story)


@pytest.mark.parametrize("is_committed", [True, False])
def test_a_commit_that_times_out_counts_once_and_repeats_no_call(
    is_committed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    end = TransactionManager._end

    async def time_out_once(manager: TransactionManager, *, commits: bool) -> None:
        monkeypatch.undo()
        if is_committed:
            await manager._coordinator.call("EndTransaction", commit_request_of(manager))
        raise KafkaTimeoutError

    def commit_request_of(manager: TransactionManager) -> pb.EndTransactionRequest:
        ids: dict[str, Any] = {"producer_id": manager.producer_id, "producer_epoch": manager.producer_epoch}
        return pb.EndTransactionRequest(transactional_id=manager.transactional_id, commits=True, **ids)

    async def story(shop: Shop) -> None:
        await shop.order(range(8), keys=8)
        service = await shop.service("billing-1")
        monkeypatch.setattr(TransactionManager, "_end", time_out_once)
        service.start(concurrency=50)
        await shop.world.until(lambda: TransactionManager._end is end, "the commit has timed out")
        await shop.order([8])
        await service.stop_at(9)
        assert shop.calls == await shop.invoices() == list(range(9))

    play(story)


@in_both_modes
def test_a_stop_closes_the_gaps(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(5))
        await shop.order(range(5, 100), keys=95)
        service = await shop.service(transactional_id)
        service.start(lambda _: asyncio.sleep(1), concurrency=10)
        await shop.world.until(lambda: 5 in shop.calls, "later orders overtake")
        await service.stop_at(0)
        assert sorted(shop.calls) == sorted(await shop.invoices()) == list(range(14))
        assert await shop.committed() == 14

    play(story)


@pytest.mark.parametrize("assignor", ["range", "cooperative-sticky"])
def test_only_a_partition_that_moves_repeats_its_work_behind_a_gap(assignor: str) -> None:
    async def story(shop: Shop) -> None:
        async def call(order: int) -> None:
            if order in (0, 10) and not is_back:
                raise RetriableError

        is_back = False
        await shop.order(range(10), partition=0, keys=10)
        await shop.order(range(10, 20), partition=1, keys=10)
        copies = []
        for name in ("billing-1", "billing-2"):
            copy = await shop.service(name, partition_assignment_strategy=assignor, max_poll_interval_ms=8000)
            copy.start(call, concurrency=10)
            copies.append(copy)
            await asyncio.sleep(3)
        await shop.world.until(lambda: bool(copies[1].consumer.assignment()), "a partition has moved")
        is_back = True
        for copy in copies:
            await copy.stop_at(20)
        assert sorted([shop.calls.count(5), shop.calls.count(15)]) == [1, 2]
        assert sorted(await shop.invoices()) == list(range(20))

    play(story)


def test_the_results_of_a_lost_partition_are_dropped_even_if_it_comes_back() -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(3), keys=3)
        service = await shop.service("billing-1", max_poll_interval_ms=1000)
        delays_s = {0: 2}
        service.start(lambda order: asyncio.sleep(delays_s.pop(order, 0)), concurrency=50)
        await service.stop_at(3)
        assert shop.calls == [0, 1, 2] * 2
        assert await shop.invoices() == [0, 1, 2]

    play(story)


def test_a_held_result_has_no_offset_and_a_send_outside_of_a_call_is_refused() -> None:
    async def story(shop: Shop) -> None:
        async def bill(record: ConsumerRecord) -> None:
            sent = await service.producer.send_and_wait("invoices", b"%d" % record.value)
            shop.calls.append(sent.offset)

        await shop.order([7])
        service = await shop.service("billing-1")
        service.run(bill, concurrency=50)
        await shop.world.until(lambda: bool(shop.calls), "the service works")
        with pytest.raises(IllegalStateError, match="which record"):
            await service.producer.send("invoices", b"8")
        await service.stop_at(1)
        assert shop.calls == [-1]
        assert await shop.invoices() == [7]

    play(story)


@in_both_modes
def test_a_result_that_spoils_its_batch_repeats_no_other_call(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        async def bill(record: ConsumerRecord) -> None:
            shop.calls.append(record.value)
            timestamp_ms = 10**14 if record.value == 5 else None
            await service.producer.send("invoices", b"%d" % record.value, timestamp_ms=timestamp_ms)

        await shop.order(range(8), keys=4)
        service = await shop.service(transactional_id)
        service.run(bill, concurrency=50, attempts=1)
        await service.stop_at(8)
        assert await shop.dead_offsets() == [5]
        assert (
            sorted(await shop.invoices())
            == sorted(order for order in shop.calls if order != 5)
            == [0, 1, 2, 3, 4, 6, 7]
        )

    play(story)


@in_both_modes
def test_an_outage_of_the_cluster_loses_nothing_and_does_not_prevent_a_stop(transactional_id: str | None) -> None:
    async def story(shop: Shop) -> None:
        await shop.order(range(40), keys=40)
        service = await shop.service(transactional_id)
        service.start(lambda _: asyncio.sleep(0.2), concurrency=4)
        await shop.world.until(lambda: 15 in shop.calls, "the service works")
        shop.world.brokers[1].kill()
        await asyncio.sleep(1)
        service.consumer.wakeup()
        await asyncio.wait_for(service.task, 11)
        shop.world.brokers[1].start()
        service.start(concurrency=4)
        await service.stop_at(40)
        invoices = await shop.invoices()
        assert sorted(invoices if transactional_id else set(invoices)) == list(range(40))

    play(story)


def test_a_result_that_is_sent_again_does_not_overtake_a_later_one_of_its_key() -> None:
    async def story(shop: Shop) -> None:
        async def bill(record: ConsumerRecord) -> None:
            if record.value == 0:
                await service.producer.send("invoices", b"0", timestamp_ms=10**14)
                return
            first = await service.producer.send("invoices", b"1", key=b"state")
            await first.settled()
            await service.producer.send("invoices", b"2", key=b"state")

        await shop.order(range(2), keys=2)
        service = await shop.service(None)
        await service.producer.partitions_for("invoices")
        service.run(bill, concurrency=50, attempts=1)
        await service.stop_at(2)
        assert await shop.dead_offsets() == [0]
        assert (await shop.invoices())[-2:] == [1, 2]

    play(story)


def test_it_commits_if_its_tasks_start_eagerly(monkeypatch: pytest.MonkeyPatch) -> None:
    create_task = asyncio.create_task

    async def finish(begun: object) -> object:
        return await begun if isinstance(begun, Started) else begun

    def create_eagerly(work: Any, **options: Any) -> asyncio.Task[Any]:
        """Imitates `asyncio.eager_task_factory`, which Python 3.11 does not have, for the loop's own tasks."""
        is_eager = work.__qualname__.startswith("WindowLoop.")
        return create_task(finish(start_eagerly(work)) if is_eager else work, **options)

    async def story(shop: Shop) -> None:
        await shop.order(range(4), keys=4)
        service = await shop.service(None)
        monkeypatch.setattr(asyncio, "create_task", create_eagerly)
        service.start(concurrency=50)
        await asyncio.sleep(5)
        assert await shop.committed() == 4
        await service.stop_at(4)

    play(story)


@pytest.mark.parametrize("concurrency", [1, 50])
def test_it_does_not_look_stuck_on_records_that_another_copy_has_committed(concurrency: int) -> None:
    async def story(shop: Shop) -> None:
        is_done = asyncio.Event()
        await shop.order([0])
        await shop.order([1], partition=1)
        slow = await shop.service("billing-1", max_poll_interval_ms=1000)
        slow.start(lambda _: is_done.wait(), concurrency=concurrency)
        await shop.world.until(lambda: bool(shop.calls), "the first copy is in its call")
        other = await shop.service("billing-2")
        other.start()
        await other.stop_at(2)
        await other.consumer.stop()
        assert slow.consumer.stalled_seconds() > 0
        is_done.set()
        await asyncio.sleep(10)
        assert len(slow.consumer.assignment()) == 2
        assert slow.consumer.stalled_seconds() == 0
        await slow.stop_at(2)

    play(story)
