"""What `klamm.time` takes, whom it counts as gone, and what it waits for."""

from datetime import timedelta
from typing import Any

import pytest
from klamm.testing.absent_clients import HEARTBEAT_MS_MAX, absent_members, closed_producers
from klamm.testing.moved_time import duration_ms_of, unfinished


def test_the_units_add_up() -> None:
    assert duration_ms_of(timedelta(seconds=1), seconds=0.5, minutes=1, hours=1, days=1) == 90_061_500


@pytest.mark.parametrize(
    ("duration", "seconds", "message"),
    [(46, 0, r"advance\(seconds=46\)"), (None, "46", "number"), (None, float("inf"), "finite"), (None, -1, "forward")],
)
def test_what_is_no_duration_is_refused(duration: Any, seconds: Any, message: str) -> None:
    with pytest.raises((TypeError, ValueError), match=message):
        duration_ms_of(duration, seconds=seconds)


@pytest.mark.parametrize(
    ("states", "quiet_ms", "is_connected", "expected"),
    [
        (["alive"], HEARTBEAT_MS_MAX, None, "alive"),
        (["closed", "alive"], 0, None, "alive"),  # the later request counts, at whichever broker
        (["alive", "held"], 0, None, "held"),
        (["closed"], 0, None, "closed"),
        (["moved"], 0, None, "unknown"),
        ([], 0, None, "unknown"),
        ([], HEARTBEAT_MS_MAX, None, "closed"),
        ([], 0, True, "alive"),
        ([], 0, False, "closed"),
    ],
)
def test_who_is_absent(states: list[str], quiet_ms: int, is_connected: bool | None, expected: str) -> None:
    looks: list[dict[str, Any]] = [{"members": [], "coordinated": [["g", "m", quiet_ms, is_connected]]}]
    looks += [{"members": [["g", "m", began, state]], "coordinated": []} for began, state in enumerate(states)]
    absent, unknown = absent_members(looks[::-1])
    assert ("unknown" if unknown else absent.get(("g", "m"), "alive")) == expected


def test_a_producer_is_gone_when_no_broker_has_its_connection() -> None:
    first = {"producers": [["dead", 0, 1, "closed"], ["restarted", 0, 1, "closed"], ["moving", 0, 1, "moved"]]}
    second = {"producers": [["restarted", 0, 2, "alive"], ["dead", 0, 0, "moved"]]}
    assert closed_producers([first, second]) == ["dead"]


def test_a_fenced_producer_that_is_still_connected_does_not_keep_its_dead_successor_alive() -> None:
    coordinator, old_leader = {"producers": [["shop", 5, 6, "closed"]]}, {"producers": [["shop", 0, 2, "alive"]]}
    assert closed_producers([coordinator, old_leader]) == ["shop"]


def test_a_broker_is_waited_for_until_it_is_fenced() -> None:
    current = {"metadata_offset": 9, "unfenced": [1, 2, 3], "waiting": []}
    behind = {"metadata_offset": 8, "unfenced": [1, 2, 3, 4], "waiting": ["busy"]}
    assert unfinished({1: current, 2: behind, 4: behind}) == [
        "broker 3 does not answer, and is not fenced",
        "broker 2: busy",
        "broker 2 lacks the newest metadata",
    ]
