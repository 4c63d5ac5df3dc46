"""What a follower makes of streams that open and then break."""

from __future__ import annotations

import pytest
from klamm.broker.membership.suspects import ProbeResult, Suspects
from klamm.proto.identifiers import BrokerId

pytestmark = pytest.mark.rules("38")
LEADER = BrokerId(1)
OTHER = BrokerId(3)
ACTIVE = {LEADER, OTHER}


def test_a_leader_is_probed_once_for_each_stream_after_the_first() -> None:
    suspects = Suspects()
    streams = [None, 1, 1, 1, 1, 2, 2, None, 3, 3]
    probed = [stream for stream in streams if suspects.look({LEADER: stream}, ACTIVE)]
    assert probed == [2, 3]
    assert suspects.look({LEADER: 4}, {OTHER}) == set()


@pytest.mark.parametrize("result", [ProbeResult.ANSWERED, ProbeResult.SILENT])
def test_a_new_stream_and_one_missed_probe_are_not_reported(result: ProbeResult) -> None:
    suspects = Suspects()
    assert suspects.look({LEADER: 2}, ACTIVE) == {LEADER}
    suspects.probed({LEADER: result, OTHER: ProbeResult.ANSWERED})
    assert (suspects.reachable, suspects.unreachable) == ([], [])


def test_a_leader_that_loses_large_messages_is_reported_until_one_gets_through() -> None:
    suspects = Suspects()
    assert suspects.look({LEADER: 2}, ACTIVE) == {LEADER}
    for result in (ProbeResult.LOSES_LARGE_MESSAGES, ProbeResult.SILENT):
        suspects.probed({LEADER: result, OTHER: ProbeResult.ANSWERED})
        assert (suspects.reachable, suspects.unreachable) == ([OTHER], [LEADER])
        assert suspects.look({OTHER: 1}, ACTIVE) == {LEADER}  # though another broker leads now
    suspects.probed({LEADER: ProbeResult.ANSWERED, OTHER: ProbeResult.ANSWERED})
    assert suspects.unreachable == []
    assert suspects.look({OTHER: 1}, ACTIVE) == set()
