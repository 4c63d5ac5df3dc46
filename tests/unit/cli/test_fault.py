"""A fault that is printed as a command is read back as the same fault."""

from typing import Any, get_args

import pytest
from klamm.cli.fault import parse_fault
from klamm.faults.fault_rule import Action, ActionKind, FaultRule, Selector
from klamm.testing.fault_command import as_command

VALUES: dict[str, dict[str, Any]] = {
    "error": {"error": "CORRUPT_MESSAGE", "after_work": True, "whole_response": True},
    "delay": {"seconds": 0},
    "outage": {"seconds": 12},
    "late": {"seconds": 2},
    "throttle": {"seconds": 0.25},
    "kill": {"seconds": 0.5, "after_work": True},
    "bad_record": {"record": "null"},
}


@pytest.mark.parametrize("kind", get_args(ActionKind))
def test_every_action(kind: Any) -> None:
    rule = FaultRule(Selector(api="Produce"), Action(kind=kind, **VALUES.get(kind, {})))
    assert parse_fault(as_command(rule)) == rule


def test_every_selector() -> None:
    names = {"topic": "orders", "group": "it's", "transactional_id": "a b", "client": "", "user": "-app"}
    selector = Selector(**names, partition=0, broker=2, nth=3, times=None, rate=0.5, seed=7)
    rule = FaultRule(selector, Action(kind="hold"))
    assert parse_fault(as_command(rule)) == rule


def test_defaults_are_left_out() -> None:
    rule = FaultRule(Selector(api="Produce", topic="invoices", nth=2), Action(kind="lose_response"))
    assert as_command(rule) == "klamm fault add Produce --topic invoices --nth 2 --lose-response"
