"""Denials are in the log, and nobody can fill a disk with them or write lines of his own."""

import logging

import pytest
from klamm.cluster.security.acls import Operation, ResourceType
from klamm.node.security import audit_trail
from klamm.node.security.audit_trail import QUIET_MS, AuditTrail, Question


@pytest.fixture(autouse=True)
def _log(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)


def question(name: str = "orders", principal: str = "User:ann") -> Question:
    return Question(principal, "10.0.0.1", Operation.READ, ResourceType.TOPIC, name)


def test_a_client_that_asks_for_ever_new_names_gets_a_limited_number_of_lines(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(audit_trail, "LINES_MAX", 5)
    trail = AuditTrail()
    for number in range(20):
        trail.denied(question(f"t{number}"), now_ms=1_000)
    assert len(caplog.messages) == 5
    caplog.clear()
    trail.denied(question(), now_ms=1_000 + QUIET_MS)
    assert caplog.messages[0] == "access_denials_not_logged count=15"
    assert len(caplog.messages) == 2


def test_a_name_cannot_look_like_another_field_or_fill_the_line(caplog: pytest.LogCaptureFixture) -> None:
    trail = AuditTrail()
    trail.denied(question("x' host=1.2.3.4\naccess_denied", principal="User:" + "a" * 100_000), now_ms=0)
    [line] = caplog.messages
    assert len(line) < 600 and "\n" not in line
    assert line.endswith("""name="x' host=1.2.3.4\\naccess_denied\"""")


def test_what_is_allowed_is_logged_only_for_those_who_look_for_a_mistake(caplog: pytest.LogCaptureFixture) -> None:
    trail = AuditTrail()
    trail.allowed(question())
    assert not caplog.messages
    caplog.set_level(logging.DEBUG)
    trail.allowed(question())
    assert caplog.messages == [
        "access_allowed principal='User:ann' host=10.0.0.1 operation=READ resource=TOPIC name='orders'"
    ]
