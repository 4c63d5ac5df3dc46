"""When a link counts as broken, and how long a probe may take."""

import pytest
from harness.link_tables import ScriptedTable
from klamm.node.links.link import MISSES_BEFORE_BREAK, PATIENCE_MS, LinkState, Size
from klamm.node.links.link_table import STALL_MS
from klamm.proto.links import broken_links_message

pytestmark = pytest.mark.rules("38")


@pytest.mark.parametrize("size", Size)
def test_a_link_is_broken_after_three_misses_while_its_target_runs(size: Size) -> None:
    script = ScriptedTable()
    states = []
    for _ in range(4):
        script.miss(2, size=size)
        states.append(script.link(2).state)
    assert states == [LinkState.SILENT, LinkState.SILENT, LinkState.BROKEN, LinkState.BROKEN]
    script.answer(2, size)
    assert (script.link(2).state, script.link(2).failure) == (LinkState.ANSWERING, None)


def test_misses_between_answers_do_not_add_up() -> None:
    script = ScriptedTable()
    for _ in range(5):
        script.miss(2, times=MISSES_BEFORE_BREAK - 1)
        assert script.link(2).state is LinkState.SILENT
        script.answer(2)


@pytest.mark.mutant("silence_taken_for_a_break")
@pytest.mark.parametrize("misses_before_the_stall", [0, 1])
def test_a_target_that_is_dead_or_stalled_is_only_silent(misses_before_the_stall: int) -> None:
    script = ScriptedTable()
    script.hear_of(2)
    script.miss(2, times=misses_before_the_stall)
    script.wait(1)
    script.miss(2, times=20, they_run=False)
    assert script.link(2).state is LinkState.SILENT


def test_a_report_that_arrives_during_an_attempt_leaves_time_for_another_one() -> None:
    """After a stall of the target, or an outage of all links, its report can arrive just before its answer."""
    script = ScriptedTable()
    script.hear_of(2)
    script.miss(2, times=4, they_run=False)
    script.miss(2)
    assert script.link(2).state is LinkState.SILENT
    script.miss(2)
    assert script.link(2).state is LinkState.BROKEN


def test_a_target_that_has_just_started_gets_three_attempts() -> None:
    script = ScriptedTable()
    script.miss(2, times=10, they_run=False)
    started_ms = script.now_ms
    link = script.link(2)
    states = []
    for _ in range(MISSES_BEFORE_BREAK):
        script.hear_of(2, running_ms=script.now_ms - started_ms)
        script.miss(2, they_run=False)
        states.append(link.state)
    assert states == [LinkState.SILENT, LinkState.SILENT, LinkState.BROKEN]


def test_a_break_is_found_even_if_reports_are_rare() -> None:
    script = ScriptedTable()
    for _ in range(2):
        script.miss(2, times=5, they_run=False)
        script.miss(2)
    assert script.link(2).state is LinkState.BROKEN


def test_a_link_that_returns_gives_the_others_their_time_again() -> None:
    script = ScriptedTable()
    script.miss(2, 3, times=MISSES_BEFORE_BREAK - 1)
    script.answer(3)
    script.miss(2, times=MISSES_BEFORE_BREAK - 1)
    assert script.link(2).state is LinkState.SILENT
    script.miss(2)
    assert script.link(2).state is LinkState.BROKEN


def test_an_attempt_from_before_the_return_of_another_link_does_not_count() -> None:
    script = ScriptedTable()
    script.miss(2, 3)
    script.table.attempt_began(script.link(2), Size.SMALL, script.now_ms)
    script.answer(3, took_ms=PATIENCE_MS - 1)
    script.table.missed(script.link(2), script.now_ms, wall_ms=7)
    script.miss(2, times=MISSES_BEFORE_BREAK - 1)
    assert script.link(2).state is LinkState.SILENT


def test_a_link_that_flaps_does_not_hide_the_break_of_another() -> None:
    script = ScriptedTable()
    for _ in range(MISSES_BEFORE_BREAK + 1):
        script.miss(2, 3)
        script.answer(3)
    assert script.link(2).state is LinkState.BROKEN


def test_a_break_lasts_until_its_own_link_answers() -> None:
    """Otherwise its broker could get its leaderships back for a few seconds."""
    script = ScriptedTable()
    script.miss(2, 3, times=MISSES_BEFORE_BREAK)
    script.answer(3)
    script.miss(2, times=20, they_run=False)
    assert script.link(2).state is LinkState.BROKEN


@pytest.mark.parametrize(
    ("size", "small_took_ms", "state"),
    [
        pytest.param(Size.SMALL, None, LinkState.SILENT, id="no probe passes"),
        pytest.param(Size.LARGE, None, LinkState.SILENT, id="a full link takes no new connection"),
        pytest.param(Size.LARGE, 3_000, LinkState.SILENT, id="a full link drops packets of large probes"),
        pytest.param(Size.LARGE, 2, LinkState.BROKEN, id="a fast link loses large probes"),
    ],
)
def test_arriving_records_excuse_misses_unless_small_probes_are_fast(
    size: Size, small_took_ms: int | None, state: LinkState
) -> None:
    script = ScriptedTable()
    link = script.link(2)
    for _ in range(10):
        script.table.attempt_began(link, size, script.now_ms)
        script.wait(max(PATIENCE_MS, small_took_ms or 0))
        if small_took_ms is not None:
            link.measured(Size.SMALL, script.now_ms - small_took_ms, script.now_ms)
        script.hear_of(2)
        script.table.missed(link, script.now_ms, wall_ms=7)
        assert link.state is not LinkState.BROKEN or state is LinkState.BROKEN
        link.records_arrived()
    assert link.state is state


def test_arriving_records_end_a_break_but_not_the_failure_of_the_probes() -> None:
    script = ScriptedTable()
    script.miss(2, times=MISSES_BEFORE_BREAK)
    link = script.link(2)
    link.records_arrived()
    assert (link.state, link.broken_ms, link.failure is None) == (LinkState.SILENT, None, False)


@pytest.mark.parametrize("bytes_per_s", [500, 5_000, 125_000])
def test_a_narrow_link_has_time_for_each_size(bytes_per_s: int) -> None:
    script = ScriptedTable()
    link = script.link(2)
    script.answer(2, took_ms=1000 * 300 // bytes_per_s)
    for size in (Size.MEDIUM, Size.LARGE):
        needed_ms = 1000 * (2 * size + 300) // bytes_per_s
        script.table.attempt_began(link, size, script.now_ms)
        assert link.patience_ms() > needed_ms
        script.answer(2, size, took_ms=needed_ms)


def test_the_patience_follows_the_queue_of_a_link() -> None:
    script = ScriptedTable()
    script.answer(2, took_ms=3_000)
    assert script.link(2).patience_ms() > 2 * 3_000
    script.answer(2)
    assert script.link(2).patience_ms() == PATIENCE_MS


def test_a_node_that_has_stalled_blames_no_link() -> None:
    script = ScriptedTable()
    script.miss(2, times=MISSES_BEFORE_BREAK - 1)
    link = script.link(2)
    script.table.attempt_began(link, Size.SMALL, script.now_ms)
    script.now_ms += STALL_MS + 1
    script.table.missed(link, script.now_ms, wall_ms=7)
    assert link.state is LinkState.SILENT
    assert not script.table.own_report(script.now_ms).failures
    script.table.node_ran(script.now_ms)
    assert link.failure is None


def test_a_break_outlasts_a_stall_of_this_node() -> None:
    script = ScriptedTable()
    script.miss(2, times=MISSES_BEFORE_BREAK)
    script.now_ms += STALL_MS + 1
    script.table.node_ran(script.now_ms)
    assert script.link(2).state is LinkState.BROKEN


@pytest.mark.rules("44")
@pytest.mark.parametrize(
    ("size", "passes_small", "names_mtu"),
    [(Size.SMALL, False, False), (Size.LARGE, True, True), (Size.LARGE, False, False)],
)
def test_the_status_shows_a_lasting_break_with_its_likely_cause(
    size: Size, passes_small: bool, names_mtu: bool
) -> None:
    script = ScriptedTable()
    script.answer(2)
    script.miss(2, size=size, times=MISSES_BEFORE_BREAK)
    assert not script.table.broken_links(script.now_ms)
    for _ in range(MISSES_BEFORE_BREAK):
        if passes_small:
            script.link(2).measured(Size.SMALL, script.now_ms, script.now_ms)
        script.miss(2, size=size)
    message = broken_links_message(script.table.broken_links(script.now_ms))
    assert ("broker-2:9192" in message, "MTU" in message) == (True, names_mtu)
