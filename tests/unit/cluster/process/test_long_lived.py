"""When a broker excludes its long-lived objects from garbage collection (`gc.freeze`), and when it
includes them again.
"""

from __future__ import annotations

import gc
import weakref
from collections.abc import Iterator

import pytest
from klamm.cluster.process.long_lived import FEWEST, LongLivedReplicas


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
    before = gc.get_freeze_count()
    assert before > 0
    more = [Replica() for _ in range(1_000)]
    replicas.counted(FEWEST + 1)
    assert gc.get_freeze_count() <= before
    replicas.counted(2 * FEWEST)
    assert gc.get_freeze_count() >= before + len(more)


@pytest.mark.slow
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
