"""Which acknowledgements are joined."""

from typing import Any

import pytest
from klamm.broker.gateway.job_runs import runs_of
from klamm.proto.forwarding_pb2 import ForwardedAcknowledgement
from klamm.proto.records_pb2 import ACCEPT, REJECT, RELEASE, RENEW


def job(offset: int, **fields: Any) -> ForwardedAcknowledgement:
    return ForwardedAcknowledgement(offset=offset, **{"topic": "t", "outcome": ACCEPT, "claim": b"c", **fields})


def ranges_of(*asked: ForwardedAcknowledgement) -> list[tuple[int, int, list[int]]]:
    return [(*run.acknowledgement[:2], list(run.places)) for run in runs_of(asked)]


def test_neighbors_are_joined_in_whatever_order_they_have_finished() -> None:
    assert ranges_of(job(6), job(4), job(9), job(5)) == [(4, 6, [1, 3, 0]), (9, 9, [2])]


@pytest.mark.parametrize(
    "other", [{"topic": "u"}, {"partition": 1}, {"claim": b"d"}, {"outcome": REJECT}, {"reason": "why"}], ids=str
)
def test_neighbors_that_differ_stay_apart(other: dict[str, Any]) -> None:
    assert ranges_of(job(4), job(5, **other)) == [(4, 4, [0]), (5, 5, [1])]


def test_each_release_stays_alone() -> None:
    assert ranges_of(job(4, outcome=RELEASE), job(5, outcome=RELEASE)) == [(4, 4, [0]), (5, 5, [1])]


def test_acknowledgements_of_one_job_stay_apart_and_in_order() -> None:
    assert ranges_of(job(4, outcome=RENEW), job(4), job(4)) == [(4, 4, [0]), (4, 4, [1]), (4, 4, [2])]


def test_a_run_splits_into_its_jobs() -> None:
    (run,) = runs_of([job(5), job(4)])
    assert [(*single.acknowledgement[:2], single.places) for single in run.singles()] == [(4, 4, [1]), (5, 5, [0])]
