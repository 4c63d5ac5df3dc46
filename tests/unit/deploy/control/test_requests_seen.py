"""How the requests seen are kept and shown."""

import json
from typing import Any

import pytest
from harness.seen_requests import seen
from klamm.deploy.control import request_log
from klamm.deploy.control.fault_table import FaultStatus
from klamm.deploy.control.timeline import line_of, timeline, why_not_hit
from klamm.faults.fault_rule import Action, FaultRule, Selector
from klamm.faults.messages import encode, request_of
from klamm.faults.seen_request import SeenPartition, SeenRequest


def at(topic: str, offset: int | None, records: int = 0, partition: int = 0) -> SeenPartition:
    return SeenPartition(topic=topic, partition=partition, offset=offset, records=records)


def produce(began: float, offset: int, **fields: Any) -> SeenRequest:
    return seen("Produce", began, partitions=(at("invoices", offset, 1),), **fields)


def test_a_request_arrives_as_it_was_sent() -> None:
    request = produce(1.5, 3, client="a\nb\udc80", acks=-1)
    assert encode("seen", request).count(b"\n") == 1
    assert request_of(json.loads(encode("seen", request))[1]) == request


def test_a_line_break_in_a_name_begins_no_line() -> None:
    request = seen("JoinGroup", client="a\nb", group="c\nd")
    assert line_of(request, request.began).split()[2:5] == [r"a\nb", "JoinGroup", r"group=c\nd"]
    assert len(timeline([request], 1).splitlines()) == 2


def test_idle_clients_push_nothing_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(request_log, "REQUESTS_MAX", 2)
    monkeypatch.setattr(request_log, "ROUTINE_REQUESTS_MAX", 1)
    log = request_log.RequestLog()
    for began, api in enumerate(("Produce", "Produce", "Produce", "Heartbeat", "Fetch", "Heartbeat")):
        log.add(seen(api, began))
    assert [each.began for each in log.all()] == [1, 2, 5]
    assert ([each.began for each in log.ended_after(4)], log.ended_after(6)) == ([4, 5], [])


def test_a_pending_request_is_replaced_interrupted_or_forgotten() -> None:
    log = request_log.RequestLog()
    for name in ("1.7.1", "1.7.2", "1.70.1"):
        assert not log.add(seen("JoinGroup", id=name, outcome="pending"))
    assert log.add(seen("JoinGroup", id="1.7.1"))
    assert len(log.all()) == 3
    assert [(each.id, each.outcome) for each in log.interrupted("1.7.")] == [("1.7.2", "unanswered")]
    log.forget()
    assert not log.add(seen("JoinGroup", id="1.70.1"))
    assert log.all() == []


STORY = [
    seen("ApiVersions", 10.0),
    seen("JoinGroup", 10.1, group="billing", error="MEMBER_ID_REQUIRED"),
    seen("JoinGroup", 10.2, group="billing", answered=13.2),
    seen("Fetch", 13.3, partitions=(at("orders", 0, 3), at("orders", 0, 0, partition=1))),
    produce(13.4, 0, fault="lose_response()", outcome="response_lost", answered=None),
    produce(13.5, 1),
    seen("Heartbeat", 13.55),
    produce(13.6, 2),
    seen("Fetch", 13.7, partitions=(at("orders", 3),)),
    seen("OffsetCommit", 13.8, group="billing", partitions=(at("orders", 3),), error="NOT_COORDINATOR"),
    seen("EndTxn", 13.9, transactional_id="t", committed=True, outcome="pending", answered=None),
]


def test_the_timeline_tells_what_happened() -> None:
    assert timeline(STORY, 30).splitlines() == [
        "seconds  broker  client  request",
        "  0.200       1  shop    JoinGroup group=billing -> took 3.0 s",
        "  3.300       1  shop    Fetch orders-0 3 records at 0",
        "  3.400       1  shop    Produce invoices-0 1 record at 0 -> response lost <== lose_response()",
        "  3.500       1  shop    Produce invoices-0 2 records at 1 (2 requests)",
        "  3.800       1  shop    OffsetCommit group=billing orders-0 at 3 -> NOT_COORDINATOR",
        "  3.900       1  shop    EndTxn id=t commit -> not answered yet",
        "Not shown: empty fetches, heartbeats and lookups: 4",
    ]
    assert timeline([], 30) == ""


def test_a_fault_stays_in_a_short_timeline() -> None:
    assert timeline(STORY, 1).splitlines()[1:] == [
        "  3.400       1  shop    Produce invoices-0 1 record at 0 -> response lost <== lose_response()",
        "...",
        "  3.900       1  shop    EndTxn id=t commit -> not answered yet",
        "Not shown: earlier requests: 5; empty fetches, heartbeats and lookups: 4",
    ]


@pytest.mark.parametrize(
    ("selector", "matched", "reason"),
    [
        (Selector(api="Produce", nth=5), 3, "3 requests matched, and none hit"),
        (Selector(api="Produce"), 0, "the matching requests came before the fault was added"),
        (Selector(api="TxnOffsetCommit"), 0, "no TxnOffsetCommit request came; there were Produce, JoinGroup, "),
        (Selector(api="Produce", client="shpo"), 0, "no Produce request had client='shpo'; they had 'shop'"),
        (Selector(topic="invoices", group="billing"), 0, "no request matched all parts"),
    ],
)
def test_why_a_fault_has_not_fired(selector: Selector, matched: int, reason: str) -> None:
    status = FaultStatus(1, FaultRule(selector, Action(kind="lose_request")), matched, 0, (), is_removed=False)
    assert why_not_hit(status, STORY).startswith(reason)


def test_a_fault_at_commits_is_pointed_to_those_of_a_transaction() -> None:
    rule = FaultRule(Selector(api="OffsetCommit"), Action(kind="lose_request"))
    reason = why_not_hit(FaultStatus(1, rule, 0, 0, (), is_removed=False), [seen("TxnOffsetCommit", 1.0)])
    assert "with TxnOffsetCommit, so aim at that" in reason
