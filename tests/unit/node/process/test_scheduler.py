"""The scheduler, on a virtual event loop whose clock moves only when a test says that work has taken time."""

import asyncio
import gc
import weakref
from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial

import pytest
import uvloop
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.node.process.scheduler import TIME_SLICE_SECONDS as SLICE
from klamm.node.process.scheduler import running_scheduler, turn_seconds
from klamm.node.process.time_slice import TimeSlice, next_turn


class Node:
    """Counts the time that each kind of work takes."""

    def __init__(self, loop: VirtualLoop) -> None:
        self.loop = loop
        self.scheduler = running_scheduler()
        self.pieces: Counter[str] = Counter()
        self.tasks: list[asyncio.Task[None]] = []

    def work(self, kind: str, seconds: float) -> None:
        self.loop.now_s += seconds
        self.pieces[kind] += 1

    def commit(self) -> None:
        """Like a real request, it is cheap to begin, and does most of its work in later iterations."""
        self.work("decoded", SLICE / 20)
        self.loop.call_soon(self.loop.call_soon, self.work, "commit", SLICE / 2)

    def start_long_task(self, kind: str) -> None:
        async def run() -> None:
            time_slice = TimeSlice()
            await next_turn()
            while True:
                self.work(kind, SLICE / 10)
                await time_slice.pause()

        self.tasks.append(asyncio.create_task(run()))

    async def serve_records(self, seconds_each: float, iterations: int) -> list[float]:
        """Works in each iteration of the event loop, and returns how long other work has taken in between."""
        waits = []
        for _ in range(iterations):
            self.work("records", seconds_each)
            began = self.loop.now_s
            await asyncio.sleep(0)
            waits.append(self.loop.now_s - began)
        return waits


def run(test: Callable[[Node], Awaitable[None]]) -> None:
    async def main(loop: VirtualLoop) -> None:
        await test(Node(loop))

    run_virtual(main)


@pytest.mark.parametrize(
    ("share", "foreground", "turn"),
    [
        (1, 0, SLICE),
        (1, SLICE / 2, SLICE),
        (1, 50 * SLICE, 50 * SLICE),
        (0.25, 0, SLICE / 4),
        (0.25, 40 * SLICE, 10 * SLICE),
    ],
)
def test_a_turn_is_a_share_of_a_time_slice_or_of_the_foreground(share: float, foreground: float, turn: float) -> None:
    assert turn_seconds(share, foreground) == pytest.approx(turn)


def test_records_wait_for_only_a_few_of_many_requests() -> None:
    async def test(node: Node) -> None:
        for _ in range(500):
            node.scheduler.requests.call(node.commit)
        waits = await node.serve_records(SLICE / 10, 500)
        assert node.pieces["commit"] == 500
        assert max(waits) < 6 * SLICE
        assert sum(waits[:100]) < 150 * SLICE, "what a request leaves for later counts too"

    run(test)


def read_burst(node: Node, *, has_records: bool) -> None:
    """The event loop itself takes as long for each read as the connection does."""
    for _ in range(2_000):
        node.work("event loop", SLICE / 80)
        node.scheduler.begin_read(has_records=has_records)
        node.work("read", SLICE / 80)
        node.scheduler.requests.call(node.commit)
        if not has_records:
            node.scheduler.end_read()


def test_reading_a_burst_of_requests_earns_no_long_turn() -> None:
    async def test(node: Node) -> None:
        node.start_long_task("load")
        await node.serve_records(SLICE / 10, 3)
        read_burst(node, has_records=False)
        assert max(await node.serve_records(SLICE / 10, 10)) < 7 * SLICE
        assert sum(await node.serve_records(20 * SLICE, 5)) > 75 * SLICE, "the work on records still counts"

    run(test)


def test_records_that_are_read_between_other_requests_earn_a_long_turn() -> None:
    async def test(node: Node) -> None:
        node.start_long_task("load")
        await node.serve_records(SLICE / 10, 3)
        for has_records in (False, True, False):
            read_burst(node, has_records=has_records)
        assert max(await node.serve_records(SLICE / 10, 10)) > 40 * SLICE

    run(test)


def test_the_requests_that_began_at_once_earn_the_rest_of_their_burst_no_long_turn() -> None:
    async def test(node: Node) -> None:
        for _ in range(40):
            node.loop.call_soon(node.work, "commit", SLICE / 2)
        for _ in range(2_000):
            node.scheduler.requests.call(node.commit)
        await asyncio.sleep(0)
        assert max(await node.serve_records(SLICE / 10, 10)) < 7 * SLICE

    run(test)


def test_records_wait_for_only_one_of_many_handshakes() -> None:
    async def test(node: Node) -> None:
        async def shake_hands() -> None:
            await node.scheduler.logins.next_turn()
            node.loop.call_later(0, node.work, "handshake", SLICE)  # like a socket's callback, it is foreground

        node.tasks += [asyncio.create_task(shake_hands()) for _ in range(50)]
        waits = await node.serve_records(SLICE / 10, 60)
        assert node.pieces["handshake"] == 50
        assert max(waits) < 1.5 * SLICE

    run(test)


def test_the_time_slices_of_many_tasks_do_not_add_up() -> None:
    async def test(node: Node) -> None:
        for number in range(50):
            node.start_long_task(f"task-{number}")
        waits = await node.serve_records(SLICE / 10, 200)
        assert max(waits) < 1.5 * SLICE
        assert min(node.pieces[f"task-{number}"] for number in range(50)) > 10

    run(test)


@pytest.mark.parametrize("iteration_slices", [10, 100])
def test_each_queue_gets_its_share_of_a_saturated_broker(iteration_slices: int) -> None:
    async def test(node: Node) -> None:
        node.start_long_task("load")
        for _ in range(50 * iteration_slices):
            node.scheduler.requests.call(node.commit)
            node.scheduler.logins.call(partial(node.work, "login", SLICE / 4))
        await node.serve_records(iteration_slices * SLICE, 24)
        foreground = 24 * iteration_slices
        assert node.pieces["load"] / 10 / foreground == pytest.approx(1, abs=0.25)
        assert node.pieces["commit"] / 2 / foreground == pytest.approx(1, abs=0.35)
        assert node.pieces["login"] / 4 / foreground == pytest.approx(0.25, abs=0.05)

    run(test)


def test_a_heartbeat_waits_for_no_task_and_no_login() -> None:
    async def test(node: Node) -> None:
        for _ in range(100):
            node.start_long_task("load")
            node.scheduler.logins.call(partial(node.work, "login", 10 * SLICE))
        await node.serve_records(20 * SLICE, 5)
        node.scheduler.requests.call(partial(node.work, "heartbeat", 0))
        await node.serve_records(20 * SLICE, 1)
        assert node.pieces["heartbeat"] == 1

    run(test)


def test_a_flood_of_requests_does_not_starve_a_task() -> None:
    async def test(node: Node) -> None:
        for _ in range(5000):
            node.scheduler.requests.call(node.commit)
        node.start_long_task("metadata")
        await node.serve_records(0, 100)
        assert node.pieces["metadata"] / 10 > 0.7 * node.pieces["commit"] / 2 > 0

    run(test)


def test_work_begins_in_its_order_and_urgent_work_first() -> None:
    async def test(node: Node) -> None:
        order: list[int] = []
        for number in range(6):
            node.scheduler.logins.call(partial(order.append, number), is_urgent=number in (3, 5))
        await node.scheduler.logins.next_turn()
        assert order == [3, 5, 0, 1, 2, 4]

    run(test)


def test_work_skips_an_empty_queue_for_one_time_slice() -> None:
    async def test(node: Node) -> None:
        requests = node.scheduler.requests
        requests.charge(SLICE / 2)
        assert requests.is_free()
        requests.charge(SLICE / 2)
        assert not requests.is_free()
        await asyncio.sleep(0)
        assert requests.is_free()
        requests.call(node.commit)
        assert not requests.is_free(), "nothing overtakes waiting work"

    run(test)


def test_only_two_requests_that_start_a_task_skip_the_queue() -> None:
    async def test(node: Node) -> None:
        requests = node.scheduler.requests
        requests.charge(SLICE / 100, goes_on=True)
        assert requests.is_free()
        requests.charge(SLICE / 100, goes_on=True)
        assert not requests.is_free()

    run(test)


def test_a_failure_or_a_cancellation_does_not_stop_the_queue() -> None:
    async def test(node: Node) -> None:
        errors: list[BaseException] = []
        node.loop.set_exception_handler(lambda _, context: errors.append(context["exception"]))

        def fail() -> None:
            raise RuntimeError

        node.scheduler.tasks.call(fail)
        next_turn().cancel()
        await next_turn()
        assert [type(error) for error in errors] == [RuntimeError]
        await asyncio.sleep(1)  # virtual time passes only if the scheduler has stopped

    run(test)


def test_work_with_records_pauses_in_no_queue() -> None:
    async def test(node: Node) -> None:
        turns = [next_turn() for _ in range(100)]
        time_slice = TimeSlice(has_records=True)
        assert not await time_slice.pause()
        node.work("records", 2 * SLICE)
        assert await time_slice.pause()
        assert not turns[-1].done()

    run(test)


@pytest.mark.parametrize("new_loop", [asyncio.SelectorEventLoop, uvloop.new_event_loop])
def test_a_scheduler_ends_with_its_loop(new_loop: Callable[[], asyncio.AbstractEventLoop]) -> None:
    async def main() -> weakref.ref[object]:
        scheduler = running_scheduler()
        await next_turn()
        assert running_scheduler() is scheduler
        return weakref.ref(scheduler)

    loop = new_loop()
    scheduler = loop.run_until_complete(main())
    loop.close()
    del loop
    gc.collect()
    assert scheduler() is None
