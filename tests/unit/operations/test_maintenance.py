"""Whether a broker may stop, what it leads, and how it leaves the cluster."""

from unittest.mock import Mock

import pytest
from harness.fake_admin import broker_info, partition_info, topic_info
from klamm.client.structs import ClusterInfo, PartitionInfo, Problem, ProblemList, QuorumInfo, QuorumNodeInfo
from klamm.operations.brokers import unregister_with_workers
from klamm.operations.maintenance import partitions_led_by, reasons_not_to_stop
from klamm.proto.errors import BrokerIdNotRegisteredError

WORKER = 1001
"""A worker of broker 1."""
TOO_FEW = ["orders-0 would have 1 in-sync replicas, and needs 2"]


def admin_with(*partitions: PartitionInfo, reachable: tuple[bool, ...] = (True, True, True)) -> Mock:
    """Brokers 1 to 3 and a worker. min.insync.replicas is 2. Without controllers, none is active."""
    nodes = tuple(QuorumNodeInfo(n, "", 0, is_up, 0, 0, n == 1) for n, is_up in enumerate(reachable, start=1))
    quorum = QuorumInfo(1, 1, 1, 0, 0, "id", True, True, nodes) if nodes else None
    brokers = (*map(broker_info, (1, 2, 3)), broker_info(WORKER, worker_of=1))
    admin = Mock(describe_configs=lambda resources: {each: [Mock(value="2")] for each in resources})
    admin.describe_cluster.return_value = ClusterInfo("id", 1, brokers, quorum, 0)
    admin.describe_topics.return_value = [topic_info(*partitions)] if partitions else []
    return admin


@pytest.mark.parametrize(
    ("partition", "reasons"),
    [
        (partition_info(), []),
        (partition_info(isr=(1, 2)), TOO_FEW),
        (partition_info(isr=(2, 3)), []),
        (partition_info(replicas=(WORKER, 2, 3), isr=(WORKER, 2)), TOO_FEW),
        (partition_info(replicas=(1,), isr=(1,)), ["orders-0 would have 0 in-sync replicas, and needs 1"]),
    ],
)
def test_every_partition_must_keep_min_insync_replicas(partition: PartitionInfo, reasons: list[str]) -> None:
    assert reasons_not_to_stop(admin_with(partition), 1) == reasons


@pytest.mark.parametrize(
    ("reachable", "reasons"),
    [
        ((True, True, True), []),
        ((False, True, True), []),
        ((True, True, False), ["only 1 of 3 controllers would be left"]),
        ((True, True), ["only 1 of 2 controllers would be left"]),
        ((True,), []),
        ((), ["there is no active controller"]),
    ],
)
def test_the_controllers_must_keep_their_majority(reachable: tuple[bool, ...], reasons: list[str]) -> None:
    assert reasons_not_to_stop(admin_with(reachable=reachable), 1) == reasons


def faults(*found: tuple[str, int], topic: str | None = "orders") -> ProblemList:
    return ProblemList(tuple(Problem(kind, "", topic, None if topic is None else 0, broker) for kind, broker in found))


@pytest.mark.rules("44")
@pytest.mark.parametrize(
    ("reported", "reason"),
    [
        (faults(("damaged", 1)), None),
        (faults(("damaged", 2)), None),
        (faults(("conflict", 2)), None),
        (faults(("delayed_records_wait", 2), ("damaged", 3)), None),
        (faults(("bucket_damaged", 2), ("damaged", 3)), None),
        (ProblemList(unheard_brokers=(WORKER,)), None),
        (faults(("damaged", 2), ("unrepairable", 3)), "orders-0 would have only damaged replicas in sync"),
        (faults(("damaged", 1), ("damaged", 2), ("damaged", 3)), "orders-0 would have only damaged replicas in sync"),
        (faults(("conflict", WORKER)), "orders-0 on broker-1001 has committed records that its leader lacks"),
        (faults(("damaged", 2), topic=None), "a damaged replica of a topic that you may not describe"),
        (ProblemList(unheard_brokers=(2,)), "it is not known which other replicas are intact"),
        (ProblemList(faults_left_out=1), "it is not known which other replicas are intact"),
    ],
)
def test_the_last_intact_copy_must_not_stop(reported: ProblemList, reason: str | None) -> None:
    admin = admin_with(partition_info())
    admin.describe_cluster.return_value = admin.describe_cluster()._replace(problems=reported)
    assert [reason is not None and reason in each for each in reasons_not_to_stop(admin, 1)] == [True] * bool(reason)


def test_an_unknown_broker_is_an_error() -> None:
    with pytest.raises(BrokerIdNotRegisteredError, match="there is no broker-9"):
        reasons_not_to_stop(admin_with(), 9)


def test_a_broker_leads_what_its_workers_lead() -> None:
    admin = admin_with(*(partition_info(number, leader=leader) for number, leader in enumerate((1, 2, WORKER))))
    assert [each.partition for each in partitions_led_by(admin, 1)] == [0, 2]


def test_workers_are_unregistered_before_their_broker() -> None:
    admin, reported = admin_with(), list[int]()
    unregister_with_workers(admin, 1, reported.append)
    assert reported == [call.args[0] for call in admin.unregister_broker.call_args_list] == [WORKER, 1]
