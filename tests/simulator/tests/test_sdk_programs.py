"""Ordinary programs lose no record and make progress. `make simulate WORLD=programs` runs many more histories."""

import pytest
from simulator.worlds.sdk_programs import play


@pytest.mark.rules("49")
@pytest.mark.parametrize("seed", range(2, 5))
def test_each_record_is_handled_or_reported_and_live_programs_make_progress(seed: int) -> None:
    history = play(seed)
    assert len(history.done) == sum(history.end_offsets.values())
