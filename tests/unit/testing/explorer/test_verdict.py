"""Each excuse of the explorer, beside a loss that looks like it and must still fail."""

from typing import Any, get_args

import pytest
from klamm.faults.fault_rule import Action, FaultRule, Selector
from klamm.faults.seen_request import SeenPartition, SeenRequest
from klamm.testing.bad_record import BadRecord
from klamm.testing.explorer.trial import REFUSAL, Failure, FailureKind, Run
from klamm.testing.explorer.verdict import Norm, judged

REFUSED = FaultRule(Selector(api="Produce"), Action(kind="error", error=REFUSAL))
OUTAGE = FaultRule(Selector(api="Produce"), Action(kind="outage", seconds=12))
BAD = BadRecord("orders")


def request(api: str, *partitions: SeenPartition, **fields: Any) -> SeenRequest:
    given = {"client": "shop", "partitions": partitions, **fields}
    return SeenRequest(began=0, answered=0, broker=1, connection=1, api=api, version=1, **given)


def work(steps: str, inputs: int = 3) -> tuple[SeenRequest, ...]:
    """A letter is a request: w writes a record, x is a refused write, and a digit commits that offset."""
    requests = [request("Fetch", SeenPartition(topic="orders", offset=0, records=inputs))] if inputs else []
    for step in steps:
        error = REFUSAL if step == "x" else None
        if step.isdigit():
            requests.append(request("OffsetCommit", SeenPartition(topic="orders", offset=int(step))))
        else:
            requests.append(request("Produce", SeenPartition(topic="invoices", records=1, error=error), error=error))
    return tuple(requests)


def counts(cause: Any, kind: FailureKind, requests: Any, crash: Any = None, normal: Any = work("w1w2w3")) -> bool:  # noqa: B008
    run = Run(failure=Failure(kind, "failed"), fired=(cause,), requests=requests, crash=crash)
    return judged(run, Norm.of(Run(requests=normal))).has_failed


@pytest.mark.parametrize("kind", get_args(FailureKind))
@pytest.mark.parametrize("crash", ["down", None])
def test_a_program_that_stops_at_a_refusal_has_no_excuse(kind: FailureKind, crash: str | None) -> None:
    assert counts(REFUSED, kind, work("w1x"), crash)
    assert counts(REFUSED, kind, work("wx", inputs=0), crash, work("www", inputs=0))


@pytest.mark.parametrize("kind", get_args(FailureKind))
def test_extra_results_are_excused_only_if_the_kits_checks_found_nothing_else(kind: FailureKind) -> None:
    only_writes = work("www", inputs=0)
    assert counts(BAD, kind, work("w1w2w3w4")) == (kind != "surplus")
    assert counts(REFUSED, kind, work("wxwww", inputs=0), "restarted", only_writes) == (kind != "surplus")
    assert counts(REFUSED, kind, work("w1xw2w3"), "restarted")  # a consumer can resume


@pytest.mark.parametrize("kind", get_args(FailureKind))
@pytest.mark.parametrize("crash", ["restarted", "down", None])
def test_an_outage_excuses_only_extra_results_after_a_restart(kind: FailureKind, crash: str | None) -> None:
    assert counts(OUTAGE, kind, work("ww1w2w3"), crash) == ((kind, crash) != ("surplus", "restarted"))


def test_a_surplus_hides_no_later_failure() -> None:
    run = Run(failure=Failure("surplus", ""), later_failures=(Failure("assertion", "a mail"),), fired=(BAD,))
    assert judged(run, Norm.of(Run())).failure == Failure("assertion", "a mail")
