"""The timeline tells of damage, repair and waiting."""

from dataclasses import replace

import pytest
from klamm.client.network.problems import problem_list
from klamm.client.structs import Problem, ProblemList
from klamm.console.site import _pages
from klamm.console.watch.problem_events import problem_events, with_last_known
from klamm.console.watch.view import ClusterView
from klamm.proto import problems_pb2 as pb
from klamm.proto.controller_pb2 import DescribeQuorumResponse
from klamm.proto.problems import declared_traits, kind_name
from klamm.proto.problems_pb2 import ProblemKind
from klamm.proto.severity import Severity

NOTHING = ProblemList()
DAMAGED = Problem("damaged", "Offsets 5 to 9 are damaged.", "orders", 0, broker_id=2)
REPAIRED = replace(DAMAGED, kind="repaired", message="Offsets 5 to 9 were repaired.")
WAITS = Problem("election_waits", "Start broker 3.", "orders", 1, controller_id=1)


def titles(old: ProblemList, new: ProblemList) -> list[str]:
    return [event.title for event in problem_events(old, new)]


def test_damage_and_its_repair_are_one_event_each() -> None:
    damaged, repaired = ProblemList(faults=(DAMAGED,)), ProblemList(events=(REPAIRED,))
    (event,) = problem_events(NOTHING, damaged)
    assert (event.kind, event.title) == ("bad", "orders-0: broker 2 has found damaged records")
    assert event.why.endswith(DAMAGED.message)
    assert titles(damaged, ProblemList(faults=(replace(DAMAGED, message="More are damaged."),))) == []
    assert titles(damaged, repaired) == titles(NOTHING, repaired) == ["orders-0: broker 2 has repaired damaged records"]
    assert titles(repaired, repaired) == []


def test_many_partitions_that_wait_are_one_event_and_so_is_the_end() -> None:
    waiting = ProblemList(faults=tuple(replace(WAITS, partition=number) for number in range(50)))
    assert titles(NOTHING, waiting) == [
        "orders-0, orders-1 and 48 more partitions: the election of a leader is waiting"
    ]
    assert titles(waiting, NOTHING) == ["orders-0, orders-1 and 48 more partitions: the election is no longer waiting"]
    assert titles(waiting, ProblemList(faults_left_out=50)) == []


def test_a_message_that_is_about_only_one_partition_of_an_event_names_it() -> None:
    other = replace(DAMAGED, partition=1, message="Offsets 70 to 80 are damaged.")
    (event,) = problem_events(NOTHING, ProblemList(faults=(DAMAGED, other)))
    assert event.why.endswith(f"orders-0 on broker-2: {DAMAGED.message}")
    (event,) = problem_events(NOTHING, ProblemList(faults=(DAMAGED, replace(DAMAGED, partition=1))))
    assert "orders-0" not in event.why


def test_each_controller_with_a_broken_link_has_its_own_events() -> None:
    first, second = (Problem("link_broken", "It cannot reach another.", controller_id=number) for number in (1, 2))
    both = ProblemList(faults=(first, second))
    assert [title[:12] for title in titles(NOTHING, both)] == ["Controller 1", "Controller 2"]
    assert [title[:12] for title in titles(both, ProblemList(faults=(first,)))] == ["Controller 2"]


def test_the_silence_of_a_node_is_no_good_news() -> None:
    old = ProblemList(faults=(DAMAGED, WAITS), events=(REPAIRED,))
    assert with_last_known(old, NOTHING, lambda _: True) == old
    assert with_last_known(old, NOTHING, lambda node: node == 2) == replace(old, faults=(DAMAGED,))


def test_a_standby_that_stops_has_not_recovered() -> None:
    first, second = (Problem("disk_is_full", "Its disk is full.", controller_id=number) for number in (1, 2))
    of_cluster = Problem("single_controller", "Add controllers.", controller_id=2, is_of_cluster=True)
    old = ProblemList(faults=(first, second), notices=(of_cluster,))
    assert with_last_known(old, NOTHING, lambda _: False, silent_controllers={2}) == ProblemList(faults=(second,))


def test_the_page_gets_sentences() -> None:
    sent = ClusterView(
        0, 1, 1, (), (), reported=ProblemList(faults=(DAMAGED,), events=(replace(REPAIRED, severity=Severity.INFO),))
    ).to_json()
    assert (sent["faults"], sent["notes"]) == (["[warning] orders-0 on broker-2: Offsets 5 to 9 are damaged."], [])


@pytest.mark.parametrize("kind", [kind_name(kind) for kind in ProblemKind.values()])
def test_every_kind_is_explained(kind: str) -> None:
    page = _pages.loader.get_source(_pages, "learn.html")[0]  # type: ignore[union-attr]
    (event,) = problem_events(NOTHING, ProblemList(faults=(replace(DAMAGED, kind=kind),)))
    assert f'id="{event.lesson}"' in page


def from_controllers(kind: int, *controller_ids: int, traits: pb.ProblemTraits | None = None) -> ProblemList:
    traits = traits or declared_traits(kind)
    problems = [
        pb.Problem(kind=ProblemKind.ValueType(kind), message="Look.", broker_id=-1, controller_id=number, traits=traits)
        for number in controller_ids
    ]
    return problem_list(DescribeQuorumResponse(problems=pb.ProblemReport(problems=problems)))


def test_an_unknown_kind_is_shown_as_it_describes_itself() -> None:
    traits = pb.ProblemTraits(name="fan_broken", is_fault=True, severity="critical")
    one, both = from_controllers(200, 1, traits=traits), from_controllers(200, 1, 2, traits=traits)
    (begun,) = problem_events(one, both)
    assert (begun.kind, begun.title, begun.why) == ("bad", "Controller 2 reports fan_broken", "Look.")
    assert [event.kind for event in problem_events(both, one)] == ["good"]
    assert ClusterView(0, 1, 1, (), (), reported=one).to_json()["faults"] == ["[critical] controller-1: Look."]


@pytest.mark.parametrize(("kind", "count"), [(ProblemKind.DISK_IS_FULL, 1), (ProblemKind.ACCESS_CLOSED, 0)])
def test_a_second_controller_is_news_only_if_the_problem_is_its_own(kind: int, count: int) -> None:
    assert len(titles(from_controllers(kind, 1), from_controllers(kind, 1, 2))) == count


def test_the_stall_of_one_group_does_not_hide_that_of_another() -> None:
    first, second = (Problem("group_stalled", name, "orders", 0, broker_id=1, group_id=name) for name in "ab")
    events = problem_events(ProblemList(notices=(first,)), ProblemList(notices=(first, second)))
    assert [event.why for event in events] == ["b"]


def test_a_fault_that_now_names_another_group_is_no_good_news() -> None:
    first = Problem("delayed_records_wait", "They wait.", "orders", 0, broker_id=2, group_id="first")
    events = problem_events(ProblemList(faults=(first,)), ProblemList(faults=(replace(first, group_id="second"),)))
    assert "good" not in [event.kind for event in events]
