"""Which links are probed, how often, and with which sizes. Whole clusters are in tests/simulator/tests/."""

import math

import pytest
from harness.link_tables import CONTROLLER, ScriptedTable, broker
from klamm.node.links.link import MISSES_BEFORE_BREAK, Link, Size, Target
from klamm.node.links.link_table import DEMAND_MS, FAST_INTERVAL_MS, PROBES_PER_SECOND_MAX, SLOW_INTERVAL_MS

pytestmark = pytest.mark.rules("38")


def interval_ms(script: ScriptedTable, link: Link) -> float:
    script.table.attempt_began(link, Size.SMALL, script.now_ms)
    return script.table.wait_ms(link, script.now_ms)


def test_brokers_are_probed_more_often_than_controllers() -> None:
    script = ScriptedTable()
    assert interval_ms(script, script.link(2)) == FAST_INTERVAL_MS
    assert interval_ms(script, script.table.links[CONTROLLER]) == SLOW_INTERVAL_MS


def test_a_large_cluster_probes_rarely_unless_something_waits() -> None:
    script = ScriptedTable(range(2, 202))
    probes_per_second = sum(1000 / interval_ms(script, link) for link in script.table.links.values())
    assert probes_per_second == pytest.approx(PROBES_PER_SECOND_MAX, rel=0.1)
    woken: list[Link] = []
    script.table.on_demand = woken.append
    script.table.ask_soon(broker(77), script.now_ms)
    assert woken == [script.link(77)]
    assert interval_ms(script, script.link(77)) == FAST_INTERVAL_MS


def test_a_link_on_demand_is_probed_while_it_is_wanted_or_silent() -> None:
    script = ScriptedTable(is_regular=False)
    link = script.link(2)
    assert script.table.wait_ms(link, script.now_ms) == math.inf
    script.table.ask_soon(link.node, script.now_ms)
    assert script.table.wait_ms(link, script.now_ms) == 0
    script.miss(2)
    script.wait(DEMAND_MS)
    assert interval_ms(script, link) == SLOW_INTERVAL_MS
    script.answer(2)
    assert interval_ms(script, link) == math.inf


def test_a_large_cluster_probes_a_broken_link_often_although_nothing_waits_for_it() -> None:
    """Its broker may be fenced now. When it returns, the old break must not keep it from leading."""
    script = ScriptedTable(range(2, 202))
    script.miss(2, times=MISSES_BEFORE_BREAK)
    script.miss(3, times=MISSES_BEFORE_BREAK, they_run=False)
    assert interval_ms(script, script.link(2)) == SLOW_INTERVAL_MS
    assert interval_ms(script, script.link(3)) == interval_ms(script, script.link(4))


def test_only_a_suspected_link_gets_padded_probes() -> None:
    script = ScriptedTable()
    script.table.ask_soon(broker(2), script.now_ms)
    script.table.suspect(broker(3), script.now_ms)
    assert [script.table.needs_padded_probes(script.link(peer), script.now_ms) for peer in (2, 3)] == [False, True]
    assert script.table.own_report(script.now_ms).suspected_brokers == (3,)
    script.wait(DEMAND_MS)
    assert not script.table.needs_padded_probes(script.link(3), script.now_ms)
    assert script.table.own_report(script.now_ms).suspected_brokers == ()


def test_a_broker_that_is_suspected_checks_its_own_end_and_does_not_suspect_back() -> None:
    script = ScriptedTable(is_regular=False)
    script.hear_of(2, suspects=(3,))
    assert script.table.wait_ms(script.link(2), script.now_ms) == math.inf
    script.hear_of(2, suspects=(1, 3))
    assert script.table.wait_ms(script.link(2), script.now_ms) == 0
    assert script.table.needs_padded_probes(script.link(2), script.now_ms)
    assert script.table.own_report(script.now_ms).suspected_brokers == ()


@pytest.mark.parametrize(("took_ms", "pause_s"), [(2, 1), (300, 3), (40_000, 4)])
def test_large_probes_pause_longer_on_a_narrow_link(took_ms: int, pause_s: int) -> None:
    script = ScriptedTable()
    script.answer(2, Size.LARGE, took_ms=took_ms)
    needs = []
    for _ in range(pause_s):
        script.wait(1_000)
        script.table.suspect(broker(2), script.now_ms)
        needs.append(script.table.needs_padded_probes(script.link(2), script.now_ms))
    assert needs == [False] * (pause_s - 1) + [True]


def test_a_link_begins_again_at_a_new_address_and_ends_with_its_target() -> None:
    script = ScriptedTable()
    script.miss(2, 3, times=3)
    script.table.suspect(broker(3), script.now_ms)
    script.table.set_targets({broker(1): Target(("self:1",)), broker(2): Target(("moved:1",))})
    assert list(script.table.links) == [broker(2)]
    report = script.table.own_report(script.now_ms)
    assert (report.failures, report.suspected_brokers) == ((), ())
