"""What the nodes report reaches the status: from the controller, or from the node itself."""

from dataclasses import replace

import pytest
from klamm.client.network.problems import problem_list
from klamm.client.structs import Problem, ProblemList
from klamm.operations.status.cluster_status import ClusterStatus
from klamm.operations.status.problems import SHOWN_MAX, fault_counts, fault_lines, note_lines
from klamm.proto import problems_pb2 as pb
from klamm.proto.broker_pb2 import DescribeClusterResponse
from klamm.proto.controller_pb2 import DescribeQuorumResponse
from klamm.proto.problems import declared_traits
from klamm.proto.severity import Severity

DAMAGED = Problem("damaged", "Offsets 5 to 9 are damaged.", "orders", 0, broker_id=2)


def status(reported: ProblemList) -> ClusterStatus:
    return ClusterStatus("c", "127.0.0.1:9192", 1, "controller-1", (), (), reported=reported)


def sent(message: str, *, broker_id: int = -1, controller_id: int = -1) -> pb.Problem:
    traits = declared_traits(pb.DAMAGED)
    return pb.Problem(kind=pb.DAMAGED, traits=traits, message=message, broker_id=broker_id, controller_id=controller_id)


@pytest.mark.rules("44")
def test_a_fault_makes_the_cluster_unhealthy_and_is_named() -> None:
    found = status(ProblemList(faults=(DAMAGED,)))
    assert not found.healthy
    assert found.problems == ["orders-0 on broker-2: Offsets 5 to 9 are damaged."]
    assert found.to_json()["reported"]["faults"][0]["kind"] == "damaged"


@pytest.mark.rules("44")
def test_what_is_not_known_is_not_healthy() -> None:
    assert "has not heard from broker-3 yet" in status(ProblemList(unheard_brokers=(3,))).problems[0]
    assert status(ProblemList(faults_left_out=2)).problems == ["and 2 more problems"]
    assert fault_counts("orders", ProblemList(faults_left_out=2)) == ["not known"]


def test_a_controller_that_is_gone_is_not_said_to_wait_for_brokers() -> None:
    """The last controller has no sessions, so it has heard from no broker."""
    report = pb.ProblemReport(unheard_brokers=[1, 2, 3])
    reported = problem_list(DescribeQuorumResponse(controller_id=1, active_controller_id=-1, problems=report))
    assert fault_lines(reported) == []
    assert replace(status(reported), active_controller=None).problems == ["there is no active controller"]


def test_a_long_list_is_truncated() -> None:
    faults = tuple(replace(DAMAGED, message=f"Offset {number} is damaged.") for number in range(SHOWN_MAX + 1))
    assert status(ProblemList(faults, faults_left_out=3)).problems[SHOWN_MAX:] == ["and 4 more problems"]


def test_the_same_message_is_shown_once() -> None:
    faults = tuple(Problem("clock_off", "Set it.", None, None, broker, each) for broker in range(7) for each in (1, 2))
    assert status(ProblemList(faults)).problems == [
        "broker-0, broker-1, broker-2, broker-3, broker-4 and 2 more: Set it."
    ]


def test_records_that_were_set_aside_and_repairs_are_only_notes() -> None:
    notice = Problem("set_aside", "They are kept.", "orders", 1, broker_id=1)
    events = (
        Problem("repaired", "Repaired.", "orders", 0, broker_id=2, time_ms=86_400_000),
        Problem("file_rebuilt", "Written again.", controller_id=3, time_ms=2**62),
    )
    found = status(ProblemList(notices=(notice,), events=events))
    assert found.healthy
    assert found.notes == [
        "orders-1 on broker-1: They are kept.",
        "1970-01-02 00:00:00 UTC, orders-0 on broker-2: Repaired.",
        "at an unknown time, controller-3: Written again.",
    ]


def test_what_a_node_says_itself_counts_instead_of_its_last_heartbeat() -> None:
    collected = [sent("over", broker_id=1), sent("of 2", broker_id=2), sent("clock", broker_id=1, controller_id=1)]
    active = DescribeQuorumResponse(
        controller_id=1, problems=pb.ProblemReport(problems=collected, unheard_brokers=[3, 4])
    )
    standby = DescribeQuorumResponse(
        controller_id=2, problems=pb.ProblemReport(problems=[sent("file", controller_id=2)])
    )
    brokers = [
        DescribeClusterResponse(broker_id=1, own_problems=pb.ProblemReport()),
        DescribeClusterResponse(broker_id=2),  # the user may not see its problems
        DescribeClusterResponse(broker_id=3, own_problems=pb.ProblemReport(problems=[sent("new", broker_id=3)])),
    ]
    found = problem_list(active, brokers, [active, standby])
    assert [fault.message for fault in found.faults] == ["file", "clock", "of 2", "new"]
    assert found.unheard_brokers == (4,)


def test_a_standby_counts_once_however_many_nodes_pass_its_report_on() -> None:
    reports = {number: pb.ProblemReport(problems=[sent(f"of {number}", controller_id=number)]) for number in (1, 2, 3)}
    active, standby = (DescribeQuorumResponse(controller_id=number, problems=reports[number]) for number in (1, 2))
    brokers = [DescribeClusterResponse(broker_id=number, standby_problems=reports) for number in (1, 2)]
    found = problem_list(active, brokers, [standby])
    assert [fault.message for fault in found.faults] == ["of 1", "of 2", "of 3"]


def received(problem: pb.Problem) -> ProblemList:
    return problem_list(DescribeQuorumResponse(problems=pb.ProblemReport(problems=[problem])))


@pytest.mark.rules("44")
@pytest.mark.parametrize(("number", "is_fault"), [(200, True), (31, False)])
def test_an_unknown_kind_is_shown_as_it_describes_itself(number: int, is_fault: bool) -> None:
    traits = pb.ProblemTraits(name="fan_broken", is_fault=is_fault, severity="critical", page="docs/fans.md")
    problem = pb.Problem(kind=pb.ProblemKind.ValueType(number), message="It is hot.", broker_id=2, traits=traits)
    found = status(received(problem))
    assert found.healthy is not is_fault
    assert [*found.faults, *found.notices] == [("broker-2: It is hot.", Severity.CRITICAL, "docs/fans.md")]
    assert found.to_json()["reported"]["faults" if is_fault else "notices"][0]["kind"] == "fan_broken"


def test_an_unknown_severity_counts_as_a_warning() -> None:
    (notice,) = received(pb.Problem(traits=pb.ProblemTraits(severity="dire"))).notices
    assert notice.severity is Severity.WARNING


def test_no_kind_and_no_group_takes_all_lines_of_the_status() -> None:
    flood = [Problem("jobs_expire", f"Lost {number}.", "a", number, group_id="loud") for number in range(2 * SHOWN_MAX)]
    other_group = Problem("jobs_expire", "Of another group.", "b", group_id="quiet")
    other_kind = Problem("open_to_nodes", "Of another kind.", broker_id=1, severity=Severity.INFO)
    for reported in (
        ProblemList(notices=(*flood, other_group, other_kind)),
        ProblemList(events=(other_group, other_kind, *flood)),
    ):
        text = " ".join(note_lines(reported, 0))
        assert other_group.message in text
        assert other_kind.message in text
