"""Each excuse of the explorer, beside a loss that looks like it and must still fail."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, get_args

import pytest
from klamm.faults.fault_rule import Action, FaultRule, Selector
from klamm.faults.seen_request import SeenPartition, SeenRequest
from klamm.testing.bad_record import BadRecord
from klamm.testing.explorer.trial import REFUSAL, Failure, FailureKind, Run
from klamm.testing.explorer.verdict import Norm, judged

REFUSED = FaultRule(Selector(api="Produce"), Action(kind="error", error=REFUSAL))
BAD = BadRecord("orders")


def request(api: str, *partitions: SeenPartition, **fields: Any) -> SeenRequest:
    given = {"client": "shop", "partitions": partitions, **fields}
    return SeenRequest(began=0, answered=0, broker=1, connection=1, api=api, version=1, **given)


def work(steps: str, topic: str = "invoices", inputs: int = 3) -> tuple[SeenRequest, ...]:
    """A letter is a request: w writes a record, x is a refused write, and a digit commits that offset."""
    requests = [request("Fetch", SeenPartition(topic="orders", offset=0, records=inputs))] if inputs else []
    for step in steps:
        error = REFUSAL if step == "x" else None
        if step.isdigit():
            requests.append(request("OffsetCommit", SeenPartition(topic="orders", offset=int(step))))
        else:
            requests.append(request("Produce", SeenPartition(topic=topic, records=1, error=error), error=error))
    return tuple(requests)


def counts(cause: Any, kind: FailureKind, requests: Any, crash: Any = None, normal: Any = work("w1w2w3")) -> bool:  # noqa: B008
    run = Run(failure=Failure(kind, "failed"), fired=(cause,), requests=requests, crash=crash)
    return judged(run, Norm.of(Run(requests=normal))).has_failed


@pytest.mark.parametrize(
    ("normal", "stopped", "lost"),
    [
        ("w1w2w3", "w1x", "w1x2"),
        ("w1w2w3", "x", "1x"),
        ("www", "wx1", "wxw2"),  # a later result does not replace the refused one
        ("w1w23", "w1x", "w1x2"),  # a filter, whose last record might still bring the missing result
        ("ww1ww2ww3", "ww1wx", "ww1wx2"),
    ],
)
@pytest.mark.parametrize(("kind", "crash"), [("timeout", "down"), ("assertion", "down"), ("crash", None)])
@pytest.mark.parametrize("topic", ["invoices", "a random name"])
def test_a_program_may_stop_at_a_refusal_unless_it_has_committed_past_it(
    normal: str, stopped: str, lost: str, kind: FailureKind, crash: str | None, topic: str
) -> None:
    assert not counts(REFUSED, kind, work(stopped, topic), crash, work(normal))
    assert counts(REFUSED, kind, work(lost, topic), crash, work(normal))


@pytest.mark.parametrize("how", ["accept", "release"])
def test_an_accepted_job_counts_as_committed(how: str) -> None:
    acknowledged = request("ShareAcknowledge", SeenPartition(topic="orders", acknowledged=((0, 0, how),)))
    assert counts(REFUSED, "crash", (*work("x"), acknowledged), "down") == (how == "accept")


def test_writes_of_an_aborted_transaction_hide_no_loss() -> None:
    aborted = (replace(work("w")[1], transactional_id="t"), request("EndTxn", transactional_id="t", committed=False))
    assert counts(REFUSED, "crash", (*aborted, *work("x1")), "down")


@pytest.mark.parametrize("kind", get_args(FailureKind))
def test_extra_results_are_excused_only_if_the_kits_checks_found_nothing_else(kind: FailureKind) -> None:
    only_writes = work("www", inputs=0)
    assert counts(BAD, kind, work("w1w2w3w4")) == (kind != "surplus")
    assert counts(REFUSED, kind, work("wxwww", inputs=0), "restarted", only_writes) == (kind != "surplus")
    assert counts(REFUSED, kind, work("w1xw2w3"), "restarted")  # a consumer can resume


def test_a_test_may_get_the_refusal_itself_but_not_miss_a_result() -> None:
    assert not counts(REFUSED, "client_error", work("wx"))
    assert counts(REFUSED, "assertion", work("wxw"))
    assert counts(REFUSED, "skip", work("wxw"))


def test_an_error_in_a_helper_of_the_test_is_no_sign_that_a_running_program_has_stopped() -> None:
    run = Run(failure=Failure("crash", "failed"), fired=(REFUSED,), requests=work("wxw"), program_names=("a",))
    assert judged(run, Norm.of(Run())).has_failed


def test_a_surplus_hides_no_later_failure() -> None:
    run = Run(failure=Failure("surplus", ""), later_failures=(Failure("assertion", "a mail"),), fired=(BAD,))
    assert judged(run, Norm.of(Run())).failure == Failure("assertion", "a mail")
