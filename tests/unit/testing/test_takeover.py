"""A wait counts as stalled only when the successors are at work and no records move."""

from klamm.faults.seen_request import SeenRequest
from klamm.testing.takeover import Takeover

SURVIVOR_PID = 1
SUCCESSOR_PORT = 5002
PORTS_BY_PID = {SURVIVOR_PID: {5001}, 2: {SUCCESSOR_PORT}}


def after_ten_seconds_of(api: str, *, is_rebalancing: bool = False, wait_from_s: int = 0) -> Takeover:
    takeover = Takeover({SURVIVOR_PID}, now_s=0)
    for now_s in range(11):
        request = SeenRequest(
            began=now_s, answered=now_s, broker=1, connection=SUCCESSOR_PORT, api=api, version=None, client="shop"
        )
        takeover.observe([request], PORTS_BY_PID, now_s, is_rebalancing=is_rebalancing)
        if now_s >= wait_from_s:
            takeover.note_poll(now_s)
    return takeover


def test_a_slow_start_and_a_rebalance_get_their_time() -> None:
    for takeover in (after_ten_seconds_of("Metadata"), after_ten_seconds_of("Fetch", is_rebalancing=True)):
        assert not takeover.is_complete
        assert not takeover.has_stalled_wait


def test_a_successor_that_writes_has_not_stalled() -> None:
    takeover = after_ten_seconds_of("Produce")
    assert takeover.is_complete
    assert not takeover.has_stalled_wait


def test_a_successor_that_gets_no_records_or_no_offsets_has_stalled() -> None:
    assert after_ten_seconds_of("Fetch").has_stalled_wait
    assert after_ten_seconds_of("OffsetFetch").has_stalled_wait


def test_the_time_before_a_wait_does_not_count() -> None:
    assert not after_ten_seconds_of("Fetch", wait_from_s=10).has_stalled_wait
