"""The queues campaign notices jobs that are lost, delivered again, early or stalled."""

import pytest

from campaigns.queues.journal import events_of, violations

ACCEPTED = "1 delivered a@0-0 2\n2 done a@0-0 2\n3 accepted a@0-0 2\n"
POSTPONED = "1 delivered a@0-0 1\n2 postponing a@0-0 1\n"


@pytest.mark.parametrize(
    ("journal", "dead_letters", "violation"),
    [
        (ACCEPTED, "", None),
        ("1 delivered a@0-0 1\n", "a", None),
        ("1 delivered a@0-0 1\n2 done a", "", "neither done nor"),
        (ACCEPTED + "4 delivered a@0-0 3\n", "", "after an acknowledged accept"),
        (ACCEPTED + "4 delivered a@0-0 2\n5 accepted a@0-0 2\n", "", "after an acknowledged accept"),
        (ACCEPTED + f"{10**11} delivered a@0-0 1\n", "", "after an acknowledged accept"),
        (ACCEPTED + "4 delivered a@0-0 1\n", "", None),
        (ACCEPTED + "4 delivered a@0-9 3\n", "", None),
        (ACCEPTED + f"{10**10} delivered later-{10**10}@0-1 1\n", "", None),
        (ACCEPTED + f"{9 * 10**9} delivered later-{10**10}@0-1 1\n", "", "early"),
        (ACCEPTED + f"{10**11} delivered later-{10**10}@0-1 1\n", "", "stalled"),
        (POSTPONED + f"{4 * 10**9} returned a@0-1 1\n", "a", None),
        (POSTPONED + f"{2 * 10**9} returned a@0-1 1\n", "a", "early"),
        (POSTPONED + f"{10**11} delivered a@0-1 1\n", "a", "stalled"),
        (POSTPONED, "", "neither done nor"),
    ],
)
def test_violations(journal: str, dead_letters: str, violation: str | None) -> None:
    found = list(violations(["a"], set(dead_letters), events_of("sdk", journal), {}))
    assert len(found) == (violation is not None) and all(str(violation) in each for each in found)


@pytest.mark.parametrize(
    ("steps", "is_early"), [({8 * 10**9: 10**9}, False), ({8 * 10**9: 10**8}, True), ({10**11: 10**9}, True)]
)
def test_only_a_step_of_the_clock_at_that_time_excuses_an_early_job(steps: dict[int, int], is_early: bool) -> None:
    events = events_of("sdk", f"{9 * 10**9} delivered later-{10**10}@0-1 1\n")
    assert bool(list(violations([], set(), events, steps))) == is_early
