"""When a broker excludes its long-lived objects from garbage collection (`gc.freeze`), and when it
includes them again.
"""

from __future__ import annotations

import gc
import weakref
from collections.abc import Iterator

import pytest
from klamm.cluster.process.long_lived import FEWEST, LongLivedReplicas

pytestmark = pytest.mark.job("slow")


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


def test_what_replicas_that_went_leave_behind_is_collected() -> None:
    replicas = LongLivedReplicas()
    replica = Replica()
    gone = weakref.ref(replica)
    replicas.counted(4 * FEWEST)
    del replica
    gc.collect()
    assert gone() is not None
    replicas.counted(2 * FEWEST)
    assert gone() is None
