"""The console says in words what has changed between two views of a cluster."""

from dataclasses import replace
from pathlib import Path

import pytest
from klamm.console.pages.learn import RULES
from klamm.console.watch.events import events_between
from klamm.console.watch.view import CUT_OFF, BrokerView, ClusterView, Event, PartitionView
from klamm.deploy.machine.node_process import ProcessState

BROKERS = tuple(BrokerView(number, f"127.0.0.1:{9191 + number}", fenced=False) for number in (1, 2, 3))


def partition(number: int = 0, **changes: object) -> PartitionView:
    return replace(PartitionView("orders", number, 1, 4, (1, 2, 3), (1, 2, 3)), **changes)  # type: ignore[arg-type]


def view(*partitions: PartitionView, **changes: object) -> ClusterView:
    return replace(ClusterView(0, 1, 1, BROKERS, partitions), **changes)  # type: ignore[arg-type]


def happened(old: ClusterView, new: ClusterView) -> Event:
    (event,) = events_between(old, new)
    return event


def test_nothing_happened() -> None:
    assert events_between(view(partition()), view(partition(high_watermark=7, log_ends={1: 8}), time_ms=9)) == []


@pytest.mark.parametrize(
    ("before", "after", "title", "kind"),
    [
        ({}, {"leader": 2, "leader_epoch": 5}, "orders-0: broker 2 leads now instead of broker 1", "good"),
        ({}, {"leader": None}, "orders-0: no leader", "bad"),
        ({"leader": None, "isr": (2,)}, {"leader": 2, "isr": (2,)}, "orders-0: broker 2 leads now", "good"),
        (
            {"leader": None, "isr": (), "eligible": (3,)},
            {"leader": 3, "isr": ()},
            "orders-0: broker 3 leads now",
            "good",
        ),
        (
            {"leader": None, "isr": (2,)},
            {"leader": 3, "isr": (2,), "leader_epoch": 5, "unclean_leader_epoch": 5},
            "orders-0: broker 3 leads after an unclean election",
            "bad",
        ),
        (
            {"leader": None, "isr": (2,)},
            {"leader": 3, "isr": (2,), "leader_epoch": 5, "unclean_leader_epoch": 2},
            "orders-0: broker 3 leads, because it has the best log",
            "good",
        ),
        ({"leader": 2}, {"leader": 1}, "orders-0: broker 1 leads again instead of broker 2", "info"),
        ({}, {"isr": (1, 2)}, "orders-0: broker 3 left the ISR", "bad"),
        ({}, {"isr": (1,)}, "orders-0: brokers 2 and 3 left the ISR", "bad"),
        ({"isr": (1,)}, {"isr": (1, 2)}, "orders-0: broker 2 joined the ISR", "good"),
        (
            {"replicas": (1, 3), "isr": (1, 3)},
            {"replicas": (1,), "isr": (1,)},
            "orders-0: now on broker 1 instead of brokers 1 and 3",
            "info",
        ),
    ],
)
def test_one_partition(before: dict[str, object], after: dict[str, object], title: str, kind: str) -> None:
    event = happened(view(partition(**before)), view(partition(**after)))
    assert (event.title, event.kind) == (title, kind)


def test_the_first_replica_that_takes_over_from_a_dead_leader_was_elected() -> None:
    """It is not "again the preferred leader": that is a move between two brokers that are both well."""
    brokers = (BROKERS[0], replace(BROKERS[1], fenced=True), BROKERS[2])
    fenced, elected = events_between(view(partition(leader=2)), view(partition(leader=1), brokers=brokers))
    assert fenced.title == "Broker 2 was fenced"
    assert elected.title == "orders-0: broker 1 leads now instead of broker 2"


def test_a_failure_is_one_event_however_many_partitions_it_hits() -> None:
    numbers = range(50)
    old = view(*(partition(number) for number in numbers))
    new = view(*(partition(number, isr=(1, 2)) for number in numbers))
    assert happened(old, new).title == "orders-0, orders-1 and 48 more partitions: broker 3 left the ISR"


@pytest.mark.parametrize(("epochs", "named"), [((5, 5), {5}), ((5, 9), set())])
def test_an_event_names_an_epoch_only_if_all_its_partitions_have_it(epochs: tuple[int, int], named: set[int]) -> None:
    old = view(*(partition(number, leader_epoch=epoch - 1) for number, epoch in enumerate(epochs)))
    new = view(*(partition(number, leader=2, leader_epoch=epoch) for number, epoch in enumerate(epochs)))
    why = happened(old, new).why
    assert {epoch for epoch in epochs if str(epoch) in why} == named


def test_new_leaders_are_reported_before_isr_changes() -> None:
    """Also if the broker led several partitions, and others take over."""
    old = view(partition(0), partition(1))
    new = view(partition(0, leader=2, isr=(2, 3)), partition(1, leader=3, isr=(2, 3)))
    assert [event.title for event in events_between(old, new)] == [
        "orders-0: broker 2 leads now instead of broker 1",
        "orders-1: broker 3 leads now instead of broker 1",
        "orders-0, orders-1: broker 1 left the ISR",
    ]


def test_nodes() -> None:
    old = view(controllers={1: "running"})
    assert happened(old, view(controllers={1: "paused"})).title == "Controller 1 was paused"
    assert happened(old, view(controllers={1: "running"}, controller_id=2)).title == "Controller 2 is now active"
    no_controller = happened(old, view(controllers={1: "running"}, controller_id=None))
    assert (no_controller.title, no_controller.rule) == ("There is no active controller", 10)
    stops = (replace(BROKERS[0], in_controlled_shutdown=True), *BROKERS[1:])
    assert happened(view(), view(brokers=stops)).title == "Broker 1 is shutting down"
    down = (replace(BROKERS[0], process="down"), *BROKERS[1:])
    running = (replace(BROKERS[0], process="running"), *BROKERS[1:])
    assert happened(view(brokers=running), view(brokers=down)).title == "Broker 1 was stopped or killed"
    old, new = ({"controllers": {1: state}, "combined": (1,)} for state in ("running", "down"))
    assert happened(view(brokers=running, **old), view(brokers=down, **new)).title == "Node 1 was stopped or killed"


def test_a_node_is_cut_off_and_comes_back() -> None:
    assert ProcessState.CUT_OFF.value == CUT_OFF
    running, apart = ((replace(BROKERS[0], process=state), *BROKERS[1:]) for state in ("running", CUT_OFF))
    gone = happened(view(brokers=running), view(brokers=apart))
    assert (gone.title, gone.lesson, gone.rule) == ("Broker 1 was cut off from the other nodes", "cut-off", 10)
    back = happened(view(brokers=apart), view(brokers=running))
    assert (back.title, back.lesson, back.rule) == ("Broker 1 reaches the other nodes again", "cut-off", 12)
    separate = happened(view(controllers={1: "running"}), view(controllers={1: CUT_OFF}))
    assert separate.title == "Controller 1 was cut off from the other nodes"


def test_topics_come_and_go_unless_some_are_not_shown() -> None:
    assert happened(view(), view(partition())).title == "Topic orders was created"
    assert happened(view(partition()), view()).title == "Topic orders was deleted"
    assert events_between(view(partition()), view(left_out=3)) == []


def test_each_event_has_a_section_on_the_page_that_explains_it() -> None:
    from klamm.console.site import _pages

    page = _pages.loader.get_source(_pages, "learn.html")[0]  # type: ignore[union-attr]
    worst = (replace(BROKERS[0], fenced=True, process="down"), *BROKERS[1:])
    running = (replace(BROKERS[0], process="running"), *BROKERS[1:])
    apart = (replace(BROKERS[0], process=CUT_OFF), *BROKERS[1:])
    events = [
        *events_between(view(partition(), brokers=running), view(partition(leader=2, isr=(2, 3)), brokers=worst)),
        *events_between(view(partition()), view(partition(leader=None), controller_id=None)),
        *events_between(view(), view(partition())),
        *events_between(view(brokers=running), view(brokers=apart)),
        *events_between(view(brokers=apart), view(brokers=running)),
    ]
    assert {event.lesson for event in events} >= {"fencing", "epoch", "isr", "leader", "controllers", "partitions"}
    for event in events:
        assert f'id="{event.lesson}"' in page
        assert event.rule is None or event.rule in RULES


def test_the_rules_are_those_of_the_documentation() -> None:
    documented = (Path(__file__).parents[3] / "docs" / "contributing" / "rules.md").read_text(encoding="utf-8")
    for number, rule in RULES.items():
        assert f"### Rule {number}\n\n**{rule.partition('.')[0]}.**" in documented
