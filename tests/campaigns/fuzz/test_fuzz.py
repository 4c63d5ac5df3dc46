"""A few thousand requests of each attacker; `python -m campaigns.fuzz` sends millions."""

from typing import Any

import pytest
from harness.kafka_listener import handlers
from harness.memory_limits import BOTH_MODES, limit_in_this_process

from campaigns.fuzz.campaign import attack
from campaigns.fuzz.plan import Who
from campaigns.fuzz.shrink import shortest

FRAMES = 2_000


@pytest.mark.parametrize("who", Who, ids=lambda who: who.name.lower())
@pytest.mark.parametrize("limit_mib", BOTH_MODES)
def test_no_request_harms_the_broker(who: Who, limit_mib: int | None) -> None:
    with limit_in_this_process(limit_mib):
        report = attack(who, FRAMES, seed=1, quick=True)
    assert not report.faults, "\n\n".join(fault.text for fault in report.faults.values())
    assert report.frames >= FRAMES


def test_a_fault_is_found_and_reported_with_the_shortest_request() -> None:
    def heartbeat(request: Any, _: Any) -> Any:
        raise ValueError(f"a bug with {request.group_id}")

    with handlers(heartbeat=heartbeat):
        report = attack(Who.USER, 1_000, seed=2, quick=True)
        [fault] = [fault for fault in report.faults.values() if "a bug with" in fault.text]
        [frame] = shortest(fault, Who.USER, seed=2)
    assert frame.startswith(b"\0\x0c")  # the API key of Heartbeat
