"""The queues campaign notices jobs that are lost or delivered again."""

from __future__ import annotations

import pytest

from campaigns.queues.journal import events_of, violations

ACCEPTED = "1 delivered a 2\n2 done a 2\n3 accepted a 2\n"


@pytest.mark.parametrize(
    ("journal", "dead_letters", "violation"),
    [
        (ACCEPTED, "", None),
        ("1 delivered a 1\n", "a", None),
        ("1 delivered a 1\n2 done a", "", "neither done nor"),
        (ACCEPTED + "4 delivered a 3\n", "", "after an acknowledged accept"),
        (ACCEPTED + "4 delivered a 2\n5 accepted a 2\n", "", "after an acknowledged accept"),
        (ACCEPTED + f"{10**11} delivered a 1\n", "", "after an acknowledged accept"),
        (ACCEPTED + "4 delivered a 1\n", "", None),
    ],
)
def test_violations(journal: str, dead_letters: str, violation: str | None) -> None:
    found = list(violations(["a"], set(dead_letters), events_of("sdk", journal)))
    assert len(found) == (violation is not None) and all(str(violation) in each for each in found)
