"""The status of a cluster: what counts as a problem, and how to wait until there is none."""

import re
import time
from dataclasses import replace
from unittest.mock import Mock

import pytest
from harness.repository import ROOT
from harness.statuses import broker_status, controller_status, status_with
from klamm.client.structs import Problem, ProblemList
from klamm.operations.status import cluster_status as module
from klamm.operations.status import remote
from klamm.operations.status.cluster_status import (
    ClusterStatus,
    TopicStatus,
    cluster_status,
    newest_quorum,
    wait_until_healthy,
)
from klamm.proto.broker_pb2 import (
    BrokerDescription,
    DescribeClusterResponse,
    MetadataResponse,
    PartitionDescription,
    TopicDescription,
)
from klamm.proto.controller_pb2 import DescribeQuorumResponse, QuorumNode
from klamm.proto.errors import KafkaTimeoutError, NodeNotReadyError, RequestTimedOutError, SaslAuthenticationFailedError
from klamm.proto.links import LinkMap, Node, Report
from klamm.proto.severity import EVENT_IS_RECENT_MS, Severity


def test_healthy() -> None:
    assert status_with().healthy
    assert status_with().to_json()["healthy"] is True


@pytest.mark.parametrize(
    "status",
    [
        status_with(controller_status(process="down", pid=None), broker_status()),
        status_with(controller_status(), broker_status(process="paused")),
        status_with(controller_status(), broker_status(fenced=True)),
        status_with(controller_status(), broker_status(fenced=None)),
        status_with(controller_status(voter=False), broker_status()),
        status_with(controller_status(voter=None), broker_status()),
        status_with(active_controller=None),
        status_with(topics=None),
        status_with(topics=(TopicStatus("t", 3, (1,), ()),)),
        status_with(topics=(TopicStatus("t", 3, (), (2,)),)),
    ],
)
def test_not_healthy(status: ClusterStatus) -> None:
    assert not status.healthy


@pytest.mark.rules("44")
@pytest.mark.parametrize(("controllers_offset", "is_fenced"), [(11, True), (9, False)])
def test_the_newer_word_on_who_is_fenced_counts(controllers_offset: int, is_fenced: bool) -> None:
    broker = broker_status()
    quorum = DescribeQuorumResponse(metadata_end_offset=controllers_offset, fenced_brokers=[broker.node_id])
    response = DescribeClusterResponse(broker_id=broker.node_id, metadata_end_offset=10)
    assert broker.with_session(quorum, [response]).fenced is is_fenced


@pytest.mark.rules("44")
def test_a_broker_without_contact_is_a_problem_even_if_nobody_has_fenced_it() -> None:
    response = DescribeClusterResponse(broker_id=broker_status().node_id, has_lost_controller=True)
    nodes = controller_status(), broker_status().with_session(None, [response])
    (problem,) = status_with(*nodes).problems
    assert nodes[1].node in problem
    assert status_with(*nodes, active_controller=None).problems == ["there is no active controller"]


@pytest.mark.rules("44")
@pytest.mark.parametrize(
    ("is_reached", "known_leader", "is_healthy"), [(True, 9, True), (False, 9, False), (True, -1, False)]
)
def test_a_standby_must_be_in_touch_with_the_active_controller(
    is_reached: bool, known_leader: int, is_healthy: bool
) -> None:
    standby = controller_status()
    member = QuorumNode(controller_id=standby.node_id, reachable=is_reached)
    quorum = DescribeQuorumResponse(controller_id=9, active_controller_id=9, nodes=[member])
    own = DescribeQuorumResponse(controller_id=standby.node_id, active_controller_id=known_leader)
    assert status_with(standby.with_raft_contact(quorum, own), broker_status()).healthy is is_healthy


def test_the_quorum_is_described_by_the_controller_that_knows_most() -> None:
    deposed = DescribeQuorumResponse(controller_epoch=1, controller_id=1, active_controller_id=1)
    isolated = DescribeQuorumResponse(controller_epoch=2, controller_id=2, active_controller_id=-1)
    standby = DescribeQuorumResponse(controller_epoch=2, controller_id=3, active_controller_id=4)
    active = DescribeQuorumResponse(controller_epoch=2, controller_id=4, active_controller_id=4)
    assert newest_quorum([deposed, isolated, standby, active]) is active
    assert newest_quorum([deposed, isolated, standby]) is standby


def test_a_controller_that_waits_for_its_vote_is_a_problem() -> None:
    (problem,) = status_with(observers=(2,)).problems
    assert "klamm controller add 2" in problem


@pytest.mark.parametrize(("entries", "votes"), [(0, False), (7, True), (-1, True)])
def test_a_readmitted_controller_that_clients_cannot_ask_is_not_taken_for_a_voter(entries: int, votes: bool) -> None:
    node = QuorumNode(controller_id=2, reachable=True, log_end_index=entries)
    assert remote._controller(node, None).voter is votes


@pytest.mark.parametrize(
    ("kafka_host", "fenced", "process"),
    [("kafka-2", False, "running"), ("kafka-2", True, "unreachable"), ("localhost", False, "unreachable")],
)
def test_a_broker_that_is_closed_to_other_machines_is_as_the_controllers_see_it(
    kafka_host: str, fenced: bool, process: str
) -> None:
    broker = BrokerDescription(broker_id=2, host="127.0.0.1", port=9192, fenced=fenced)
    broker.endpoints.add(name="CLIENTS", host=kafka_host, port=9092)
    assert remote._broker(broker, is_responding=False).process == process


def test_the_page_for_operators_explains_each_problem_of_a_cluster_on_several_machines() -> None:
    page = (ROOT / "docs" / "operations" / "troubleshooting.md").read_text(encoding="utf-8")
    section = page.partition("## What the status says")[2].partition("\n## ")[0]
    rows = [
        re.escape(row).replace(r"\.\.\.", ".+") for row in re.findall(r"^\| (?!`|-)(.+?) \| ", section, re.MULTILINE)
    ]
    found = status_with(
        controller_status(process="unreachable"),
        controller_status(voter=False, data_folder=None),
        broker_status(fenced=True),
        broker_status(process="shutting down"),
        active_controller=None,
        topics=(TopicStatus("t", 3, (1,), (2,)),),
    ).problems
    assert len(found) == 7
    for problem in [*found, *status_with(topics=None).problems]:
        assert any(re.match(row, problem) for row in rows), problem


def test_the_command_that_readmits_a_controller_is_the_one_for_this_cluster() -> None:
    assert "`klamm controller readmit`" in status_with(controller_status(voter=False)).problems[0]
    elsewhere = status_with(controller_status(voter=False, data_folder=None)).problems[0]
    assert "`klamm node format readmit --help`" in elsewhere


@pytest.mark.parametrize(("broker_process", "names_data"), [("running", True), ("unreachable", False)])
def test_a_silent_controller_beside_a_running_broker_may_have_lost_its_data(
    broker_process: str, names_data: bool
) -> None:
    status = status_with(controller_status(process="unreachable"), broker_status(process=broker_process))
    assert ("lost its data" in status.problems[0]) is names_data
    assert ("readmit" in status.problems[0]) is names_data
    assert ("refused to start" in status.problems[0]) is names_data  # readmitting such a controller would harm it


def test_state_in_words() -> None:
    assert [controller_status().state, controller_status(is_leader=False).state] == ["running, leader", "running"]
    assert [broker_status().state, broker_status(fenced=True).state, broker_status(process="down").state] == [
        "running",
        "running, fenced",
        "down",
    ]
    assert broker_status(in_maintenance=True).state == "running, in maintenance"


def test_the_state_of_a_broker_names_its_disk() -> None:
    nearly, full = broker_status(disk="nearly full"), broker_status(node="broker-2", disk="full")
    assert [nearly.state, full.state, broker_status(disk="ok").state] == [
        "running, disk nearly full",
        "running, disk full",
        "running",
    ]


def test_the_status_is_built_from_the_responses() -> None:
    metadata = MetadataResponse()
    second = metadata.topics.add(name="b")
    second.partitions.add(partition=0, leader_id=-1, replicas=[1], isr=[1])
    second.partitions.add(partition=1, leader_id=1, replicas=[1, 2], isr=[1])
    metadata.topics.add(name="a").partitions.add(partition=0, leader_id=1, replicas=[1], isr=[1])
    names = {"cluster_id": "", "bootstrap_servers": "a:1", "kafka_bootstrap_servers": ""}
    status = cluster_status((), DescribeQuorumResponse(active_controller_id=2, controller_epoch=7), metadata, **names)
    assert (status.cluster_id, status.active_controller, status.controller_epoch) == (None, "controller-2", 7)
    assert status.topics == (TopicStatus("a", 1, (), ()), TopicStatus("b", 2, (1,), (0,)))
    for quorum in (None, DescribeQuorumResponse(active_controller_id=-1)):
        problems = cluster_status((), quorum, None, **names).problems
        assert problems == ["there is no active controller", "no broker responds"]


def test_waiting_reports_each_change_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "_POLL_SECONDS", 0)
    fenced = status_with(broker_status(fenced=True))
    reported: list[list[str]] = []
    read = Mock(side_effect=[NodeNotReadyError("no broker responds"), fenced, fenced, status_with()])
    assert wait_until_healthy(read, 3600, reported.append).healthy
    assert reported == [["no broker responds"], ["broker-1 is fenced"]]


def test_waiting_outlasts_a_timeout_but_not_a_refused_login(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "_POLL_SECONDS", 0)
    slow = Mock(side_effect=[KafkaTimeoutError("no answer"), RequestTimedOutError("too late"), status_with()])
    assert wait_until_healthy(slow, 3600, Mock()).healthy
    with pytest.raises(SaslAuthenticationFailedError):
        wait_until_healthy(Mock(side_effect=[SaslAuthenticationFailedError("wrong password")]), 3600, Mock())


def test_the_status_is_critical_only_if_clients_fail() -> None:
    def severity(partition: PartitionDescription, *, active: int = 1, under_min_isr=()) -> Severity | None:
        topic = TopicDescription(name="orders", partitions=[partition], under_min_isr=under_min_isr)
        metadata = MetadataResponse(topics=[topic])
        quorum = DescribeQuorumResponse(active_controller_id=active)
        status = cluster_status((), quorum, metadata, cluster_id="", bootstrap_servers="", kafka_bootstrap_servers="")
        return status.severity

    replicas = [1, 2, 3]
    complete = PartitionDescription(leader_id=1, replicas=replicas, isr=replicas)
    assert severity(complete) is None
    assert severity(PartitionDescription(leader_id=1, replicas=replicas, isr=[1, 2])) is Severity.WARNING
    too_few = PartitionDescription(leader_id=1, replicas=replicas, isr=[1], eligible_leader_replicas=[2])
    assert severity(too_few, under_min_isr=[0]) is Severity.CRITICAL
    assert severity(PartitionDescription(leader_id=-1, replicas=replicas)) is Severity.CRITICAL
    assert severity(complete, active=-1) is Severity.CRITICAL


def test_a_broker_that_has_told_why_it_does_not_answer_is_not_just_unreachable() -> None:
    reported = ProblemList(notices=(Problem("node_stalls", "It stalls.", broker_id=1),))
    nodes = (broker_status(process="unreachable"), broker_status(node="broker-2", process="unreachable"))
    assert status_with(*nodes, reported=reported).problems == [
        "broker-1 is unreachable, because it stalls",
        "broker-2 is unreachable",
    ]


def test_an_event_needs_a_person_for_an_hour_and_no_later_ones_hide_it() -> None:
    def severity(age_ms: int) -> Severity | None:
        now_ms = time.time_ns() // 1_000_000
        lost = Problem("unclean_election", "Lost.", time_ms=now_ms - age_ms, severity=Severity.CRITICAL)
        harmless = Problem("file_rebuilt", "Rebuilt.", time_ms=now_ms, severity=Severity.INFO)
        status = status_with(reported=ProblemList(events=(lost, *[harmless] * 10)))
        assert status.healthy
        assert status.to_json()["findings"][0]["severity"] == status.severity
        return status.severity

    assert severity(EVENT_IS_RECENT_MS // 2) is Severity.CRITICAL
    assert severity(EVENT_IS_RECENT_MS) is Severity.INFO


def test_waiting_ends_with_the_last_status_or_error() -> None:
    fenced = status_with(broker_status(fenced=True))
    assert wait_until_healthy(lambda: fenced, 0, Mock()) is fenced
    with pytest.raises(NodeNotReadyError):
        wait_until_healthy(Mock(side_effect=NodeNotReadyError("no broker responds")), 0, Mock())


def test_nodes_are_named_with_their_versions_only_if_those_differ() -> None:
    links = LinkMap()
    controller, broker = controller_status(), broker_status()
    assert module.version_line([controller.with_version(links)]) is None

    links.merge([Report(Node(True, 1), 0, 0, version="0.1.0").to_message(0)], 0)
    links.merge([Report(Node(False, 1), 0, 0, version="0.2.0").to_message(0)], 0)
    assert module.version_line([controller.with_version(links)]) == "0.1.0"
    nodes = [controller.with_version(links), broker.with_version(links)]
    assert module.version_line(nodes) == "0.1.0 on controller-1; 0.2.0 on broker-1"


def test_a_node_that_cannot_be_asked_does_not_look_like_another_version() -> None:
    nodes = [controller_status(), replace(broker_status(), version="0.1.0")]
    assert module.version_line(nodes) == "0.1.0 (not known for controller-1)"
