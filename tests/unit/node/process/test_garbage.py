"""A node freezes the objects that live long, and scans them again only when a large heap has quadrupled."""

import asyncio
import gc
import sys
import weakref
from collections.abc import Awaitable, Callable

import pytest
from klamm.node.process import garbage
from klamm.node.process.garbage import GROWTH, SURVIVORS_MIN, GarbageCollector, all_objects
from klamm.node.process.pauses import Pauses

pytestmark = pytest.mark.job("cluster")

MANY = 100_000
"""Every supported Python collects its middle generation several times while this many objects are created."""


class Cycle:
    def __init__(self) -> None:
        self.itself = self


async def in_node(scenario: Callable[[GarbageCollector, Pauses], Awaitable[None]]) -> None:
    thresholds = gc.get_threshold()
    gc.set_threshold(2_000)  # the tests have a higher one than Python
    try:
        pauses = Pauses()
        collector = GarbageCollector(pauses)
        with collector.installed():
            collector.started()
            await scenario(collector, pauses)
    finally:
        gc.set_threshold(*thresholds)


async def grow(count: int) -> list[Cycle]:
    state: list[Cycle] = []
    while len(state) < count:
        state += [Cycle() for _ in range(500)]
        await asyncio.sleep(0)
    return state


def collections(pauses: Pauses, kind: str) -> float:
    _, family = pauses.families()
    return next(each.value for each in family.samples if (each.suffix, each.labels) == ("_count", f'kind="{kind}"'))


async def test_collections_are_put_off_during_the_start() -> None:
    usual = gc.get_threshold()
    collector = GarbageCollector(Pauses())
    with collector.installed():
        assert gc.get_threshold()[0] > usual[0]
        collector.started()
        assert gc.get_threshold() == usual


async def test_no_collection_scans_most_of_a_growing_state() -> None:
    scanned: list[int] = []

    def count(phase: str, _: object) -> None:
        if phase == "start":
            scanned.append(len(gc.get_objects()))

    async def scenario(_: GarbageCollector, pauses: Pauses) -> None:
        gc.callbacks.append(count)
        try:
            state = await grow(3 * MANY)
        finally:
            gc.callbacks.remove(count)
        assert max(scanned) < MANY
        assert collections(pauses, "partial") >= len(scanned)
        assert collections(pauses, "full") == 0
        assert id(state[0]) in map(id, all_objects())

    await in_node(scenario)


async def test_objects_that_replace_others_are_frozen_too() -> None:
    async def scenario(collector: GarbageCollector, _: Pauses) -> None:
        state: list[list[int]] = [[] for _ in range(MANY)]
        await grow(MANY)  # which freezes the state
        for index in range(MANY):
            state[index] = []
            if index % 1_000 == 0:
                collector.check_young_objects()
        assert len(gc.get_objects()) < MANY // 2

    await in_node(scenario)


async def test_garbage_is_not_frozen_with_a_growing_state() -> None:
    async def scenario(*_: object) -> None:
        state = []
        gone = []
        for _step in range(MANY // 500):
            state += [Cycle() for _ in range(500)]
            gone.append(weakref.ref(Cycle()))
            await asyncio.sleep(0)
        gc.collect()
        assert not any(cycle() for cycle in gone)

    await in_node(scenario)


async def test_a_steady_node_freezes_none_of_its_requests() -> None:
    async def scenario(*_: object) -> None:
        gone = []
        for _step in range(MANY // (SURVIVORS_MIN // 5)):
            requests = await grow(SURVIVORS_MIN // 5)
            gone.append(weakref.ref(requests[0]))
            del requests
        gc.collect()
        assert not any(request() for request in gone)

    await in_node(scenario)


@pytest.mark.parametrize("is_large", [True, False])
async def test_frozen_cycles_are_freed_when_a_large_heap_has_quadrupled(
    is_large: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    at_start = garbage.LARGE_HEAP_BLOCKS if is_large else garbage.LARGE_HEAP_BLOCKS // (2 * GROWTH)
    blocks = at_start
    monkeypatch.setattr(sys, "getallocatedblocks", lambda: blocks)

    async def scenario(_: GarbageCollector, pauses: Pauses) -> None:
        nonlocal blocks
        frozen = weakref.ref((await grow(MANY))[0])
        blocks = GROWTH * at_start - 1
        await grow(MANY)
        assert frozen() is not None
        blocks += 1
        await grow(2 * MANY)
        assert (frozen() is None) == is_large
        assert collections(pauses, "full") == int(is_large)

    await in_node(scenario)
