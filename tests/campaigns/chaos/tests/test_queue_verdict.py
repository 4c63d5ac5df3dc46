"""The check of `make queue-chaos` finds what it is meant to find."""

from __future__ import annotations

import pytest
from campaigns.chaos.queues.verdict import breaches, events_of

ACCEPTED = "1 delivered a 2\n2 done a 2\n3 accepted a 2\n"


@pytest.mark.parametrize(
    ("journal", "dead_letters", "breach"),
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
def test_breaches(journal: str, dead_letters: str, breach: str | None) -> None:
    found = list(breaches(["a"], set(dead_letters), events_of("sdk", journal)))
    assert len(found) == (breach is not None) and all(str(breach) in each for each in found)
