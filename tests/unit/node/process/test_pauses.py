"""The measurements of a node's pauses."""

from klamm.node.monitoring.metrics import text_of
from klamm.node.process.pauses import RECENT_PROBES, Pauses


def test_the_longest_pauses_are_recent_for_a_while_and_counted_for_good() -> None:
    pauses = Pauses()
    assert (pauses.longest_recent_lag_ms, pauses.longest_recent_collection_ms) == (None, None)
    pauses.collected(0.25, is_full=True)
    pauses.collected(0.001, is_full=False)
    pauses.probed(0.5)
    for _ in range(RECENT_PROBES - 1):
        pauses.probed(-0.001)
    assert [pauses.longest_recent_lag_ms, pauses.longest_recent_collection_ms] == [500, 250]
    pauses.probed(0.0)
    assert [pauses.longest_recent_lag_ms, pauses.longest_recent_collection_ms] == [0, 0]

    lines = "".join(piece for family in pauses.families() for piece in text_of(family)).splitlines()
    assert f'klamm_event_loop_lag_seconds_bucket{{le="0.25"}} {RECENT_PROBES}' in lines
    assert "klamm_event_loop_lag_seconds_sum 0.5" in lines
    assert 'klamm_garbage_collection_seconds_sum{kind="full"} 0.25' in lines
