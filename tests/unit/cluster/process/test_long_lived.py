"""When a broker excludes its long-lived objects from garbage collection (`gc.freeze`), and when it
includes them again.
"""

from __future__ import annotations

import asyncio
import gc
import weakref
from collections.abc import Iterator

import pytest
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.cluster.process.long_lived import FEWEST, QUIET_S, WAIT_S_MAX, LongLivedReplicas

pytestmark = pytest.mark.job("cluster")


class Replica:
    """Refers to itself, as a log and its parts refer to each other."""

    def __init__(self) -> None:
        self.itself = self


@pytest.fixture(autouse=True, scope="module")
def collector_as_before() -> Iterator[None]:
    yield
    gc.unfreeze()
    gc.collect()
    gc.freeze()


@pytest.fixture(autouse=True)
def nothing_is_passed_over() -> None:
    gc.unfreeze()


def test_collections_are_put_off_until_the_replicas_are_there() -> None:
    LongLivedReplicas().counted(0)
    usual = gc.get_threshold()
    replicas = LongLivedReplicas()
    assert gc.get_threshold()[0] > usual[0]
    replicas.counted(0)
    assert gc.get_threshold() == usual


def test_what_is_there_is_passed_over_and_again_when_there_is_much_more() -> None:
    replicas = LongLivedReplicas()
    replicas.counted(FEWEST - 1)
    assert gc.get_freeze_count() == 0
    replicas.counted(FEWEST)
    assert gc.get_freeze_count() > 0
    # That count also falls whenever a frozen object is freed, so look at these objects themselves.
    more = [Replica() for _ in range(1_000)]
    ids = set(map(id, more))
    replicas.counted(FEWEST + 1)
    assert ids.issubset(map(id, gc.get_objects()))
    replicas.counted(2 * FEWEST)
    assert ids.isdisjoint(map(id, gc.get_objects()))


def test_what_removed_replicas_leave_behind_is_collected_when_the_removals_are_over() -> None:
    async def main(_: VirtualLoop) -> None:
        replicas = LongLivedReplicas()
        replica = Replica()
        gone = weakref.ref(replica)
        replicas.counted(8 * FEWEST)
        del replica
        gc.collect()
        for left in (4 * FEWEST, 2 * FEWEST, FEWEST):
            replicas.counted(left)
            await asyncio.sleep(QUIET_S - 1)
            assert gone() is not None
        replicas.counted(FEWEST)  # other metadata do not put it off
        await asyncio.sleep(2)
        assert gone() is None

    run_virtual(main)


def test_removals_without_end_do_not_put_the_collection_off_forever() -> None:
    async def main(_: VirtualLoop) -> None:
        replicas = LongLivedReplicas()
        replica = Replica()
        gone = weakref.ref(replica)
        replicas.counted(8 * FEWEST)
        del replica
        for removed in range(int(WAIT_S_MAX) + 2):
            replicas.counted(FEWEST - removed)
            await asyncio.sleep(1)
        assert gone() is None

    run_virtual(main)
