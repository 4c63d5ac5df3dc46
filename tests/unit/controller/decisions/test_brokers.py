"""Registration, fencing and controlled shutdown of brokers, and how each changes partitions."""

from typing import Any

import pytest
from harness.compared_logs import compare_logs
from harness.metadata_cluster import CLUSTER_ID, MetadataCluster, cluster_of
from klamm.cluster.features import METADATA_VERSION
from klamm.proto import command_pb2 as pb
from klamm.proto import metadata_pb2
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId


def state_of(cluster: MetadataCluster, topic: str = "a", number: int = 0) -> tuple[object, list[int], list[int]]:
    """Leader, ISR and ELR."""
    partition = cluster.partition(topic, number)
    return partition.leader, list(partition.isr), list(partition.eligible_leader_replicas)


# --- registration --------------------------------------------------------------------------------------------------


def test_a_new_broker_is_fenced_and_its_epoch_is_the_offset_of_its_registration() -> None:
    cluster = cluster_of()
    response = cluster.register(1, rack="r1", port=9200)
    broker = cluster.image.brokers[BrokerId(1)]
    assert response.register_broker.broker_epoch == broker.broker_epoch == cluster.image.end_offset - 1
    assert response.register_broker.cluster_id == CLUSTER_ID
    assert broker.fenced and not broker.active
    assert str(broker.endpoints["GRPC"]) == "localhost:9200"
    assert broker.rack == "r1"


def test_each_start_grows_the_epoch() -> None:
    cluster = cluster_of()
    epochs = [cluster.register(1).register_broker.broker_epoch for _ in range(3)]
    assert epochs == sorted(set(epochs))


def test_the_same_incarnation_keeps_its_epoch_and_may_amend_its_endpoints() -> None:
    cluster = cluster_of()
    first = cluster.register(1, incarnation=5).register_broker.broker_epoch
    cluster.unfence(1)
    offset = cluster.image.end_offset
    assert cluster.register(1, incarnation=5, alive=True).register_broker.broker_epoch == first
    assert cluster.image.end_offset == offset
    assert cluster.register(1, incarnation=5, port=9999).register_broker.broker_epoch == first
    broker = cluster.image.brokers[BrokerId(1)]
    assert broker.endpoints["GRPC"].port == 9999
    assert broker.active


def test_a_broker_that_does_not_support_the_finalized_level_is_refused() -> None:
    cluster = cluster_of(1)
    assert cluster.register(2, metadata_version=METADATA_VERSION - 1).error_code == ErrorCode.UNSUPPORTED_VERSION
    assert not cluster.register(2, metadata_version=METADATA_VERSION + 1).error_code


def test_a_live_holder_of_the_id_is_not_replaced() -> None:
    cluster = cluster_of()
    cluster.register(1, incarnation=5)
    response = cluster.register(1, incarnation=6, alive=True)
    assert response.error_code == ErrorCode.DUPLICATE_BROKER_REGISTRATION
    assert "node.id" in response.error_message
    assert not cluster.register(1, incarnation=6, alive=False).error_code


def test_another_clusters_broker_is_refused() -> None:
    cluster = cluster_of()
    assert cluster.register(1, cluster_id="B" * 22).error_code == ErrorCode.INCONSISTENT_CLUSTER_ID
    assert not cluster.register(1, cluster_id=CLUSTER_ID).error_code


@pytest.mark.parametrize(
    "fields",
    [
        {"broker_id": -1},
        {"incarnation_id": b"short"},
        {"log_dir_id": b""},
        {"endpoints": []},
        {"endpoints": [metadata_pb2.Endpoint(name="GRPC", host="", port=1)]},
        {"endpoints": [metadata_pb2.Endpoint(name="GRPC", host="h", port=0)]},
        {"endpoints": [metadata_pb2.Endpoint(name="", host="h", port=1)]},
        {"endpoints": [metadata_pb2.Endpoint(name="GRPC", host="h", port=1)] * 2},
        {"rack": "r" * 300},
    ],
)
def test_a_malformed_registration_is_refused(fields: dict[str, Any]) -> None:
    cluster = cluster_of()
    values: dict[str, Any] = {
        "broker_id": 1,
        "incarnation_id": b"i" * 16,
        "log_dir_id": b"d" * 16,
        "endpoints": [metadata_pb2.Endpoint(name="GRPC", host="h", port=1)],
        "previous_broker_epoch": -1,
    }
    applied = cluster.run(register_broker=pb.RegisterBrokerCommand(**{**values, **fields}))
    assert applied.response.error_code == ErrorCode.INVALID_REQUEST
    assert applied.response.error_message
    assert not applied.records


def test_a_copied_log_folder_is_refused() -> None:
    cluster = cluster_of(1)
    command = pb.RegisterBrokerCommand.FromString(cluster.last_command.register_broker.SerializeToString())
    command = pb.RegisterBrokerCommand(
        broker_id=2,
        incarnation_id=b"i" * 16,
        log_dir_id=cluster.image.brokers[BrokerId(1)].log_dir_id,
        endpoints=[metadata_pb2.Endpoint(name="GRPC", host="h", port=1)],
    )
    response = cluster.run(register_broker=command).response
    assert response.error_code == ErrorCode.INVALID_REQUEST
    assert "copied" in response.error_message


# --- rule 19 -------------------------------------------------------------------------------------------------------


@pytest.mark.rules("19")
def test_an_unclean_start_takes_the_broker_out_of_every_isr_before_it_can_lead() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[[1, 2, 3], [2, 1, 3]])
    cluster.register(1)
    assert state_of(cluster, "a", 0) == (2, [2, 3], [])
    assert state_of(cluster, "a", 1) == (2, [2, 3], [])
    cluster.unfence(1)
    assert state_of(cluster, "a", 0) == (2, [2, 3], [])


@pytest.mark.rules("19")
def test_an_unclean_start_takes_it_out_of_the_elr_while_another_holds_the_data() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[[1, 2, 3]])
    cluster.fence(3)
    cluster.fence(1)
    assert state_of(cluster) == (2, [2], [1])
    cluster.fence(2)
    assert state_of(cluster) == (None, [], [1, 2])
    cluster.register(1)
    assert state_of(cluster) == (None, [], [2])
    cluster.unfence(1)
    assert state_of(cluster) == (None, [], [2])
    cluster.register(2)  # the only one left, and no better than the other until their logs are compared
    assert state_of(cluster) == (None, [], [])
    assert cluster.partition("a").evidence.last_known_elr == (1, 2)
    cluster.unfence(2)
    compare_logs(cluster, {1: 5, 2: 6})
    assert state_of(cluster) == (2, [2], [])


@pytest.mark.rules("19")
def test_a_clean_start_stays_eligible() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[[1, 2, 3]])
    for broker in (3, 1, 2):
        cluster.fence(broker)
    cluster.register(1, previous_epoch=cluster.epoch(1))
    cluster.unfence(1)
    compare_logs(cluster, {1: 5})
    assert state_of(cluster) == (1, [1], [2])


@pytest.mark.rules("19")
def test_after_kill_9_on_a_machine_that_went_on_it_stays_eligible_and_leaves_every_isr() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[[1, 2, 3]])
    cluster.register(1, killed_epoch=cluster.epoch(1))
    assert state_of(cluster) == (2, [2, 3], [])  # enough other replicas are in sync, so it may fall behind
    cluster.register(2, killed_epoch=cluster.epoch(2))
    assert state_of(cluster) == (3, [3], [2])
    cluster.unfence(2)
    assert state_of(cluster) == (3, [3], [2])
    cluster.fence(3)  # for good
    compare_logs(cluster, {2: 5})
    assert state_of(cluster) == (2, [2], [3])


@pytest.mark.rules("19")
def test_who_lost_power_is_not_elected_while_those_that_were_killed_hold_the_data() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[[1, 2, 3]])
    cluster.register(2, killed_epoch=cluster.epoch(2))
    cluster.register(3, killed_epoch=cluster.epoch(3))
    assert state_of(cluster) == (1, [1], [3])
    cluster.register(1)  # the last one to return, and its machine had lost power
    assert state_of(cluster) == (None, [], [3])
    cluster.unfence(1)
    assert state_of(cluster) == (None, [], [3])
    cluster.unfence(3)
    compare_logs(cluster, {1: 4, 3: 5})
    assert state_of(cluster) == (3, [3], [])


@pytest.mark.rules("19")
def test_a_process_killed_under_another_epoch_counts_as_unclean() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[[1, 2, 3]])
    for broker in (3, 1, 2):
        cluster.fence(broker)
    cluster.register(1, killed_epoch=cluster.epoch(1) - 1)
    assert state_of(cluster) == (None, [], [2])


@pytest.mark.rules("19")
def test_a_process_killed_on_another_disk_counts_as_unclean() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[[1, 2, 3]])
    for broker in (3, 1, 2):
        cluster.fence(broker)
    cluster.register(1, killed_epoch=cluster.epoch(1), log_dir=1)
    assert state_of(cluster) == (None, [], [2])


@pytest.mark.rules("19")
def test_a_wiped_disk_is_never_elected() -> None:
    cluster = cluster_of(1, 2)
    cluster.create_topic("a", assignments=[[1]])
    cluster.create_topic("b", assignments=[[1, 2]])
    cluster.register(1, previous_epoch=cluster.epoch(1), log_dir=1, log_dir_lost=True)
    cluster.unfence(1)
    assert state_of(cluster, "a") == (None, [], [])
    assert state_of(cluster, "b") == (2, [2], [])
    assert cluster.elect("a", unclean=True) is ErrorCode.NONE
    assert cluster.partition("a").recovering


@pytest.mark.rules("19")
def test_the_last_copy_is_not_given_up_for_a_disk_that_is_not_mounted() -> None:
    cluster = cluster_of(1, 2)
    cluster.create_topic("a", assignments=[[1]])
    cluster.create_topic("b", assignments=[[1, 2]])
    cluster.fence(1)
    before = state_of(cluster, "a")
    refused = cluster.register(1, log_dir=1)
    assert refused.error_code == ErrorCode.INVALID_REQUEST
    assert "last copy of a-0. Mount that disk" in refused.error_message
    assert state_of(cluster, "a") == before == (None, [], [1])
    assert not cluster.register(1).error_code  # the right folder is back
    cluster.unfence(1)
    assert state_of(cluster, "a") == (1, [1], [])


def test_a_new_disk_is_taken_where_others_hold_the_data() -> None:
    cluster = cluster_of(1, 2)
    cluster.create_topic("b", assignments=[[1, 2]])
    assert not cluster.register(1, log_dir=1).error_code


@pytest.mark.rules("19")
def test_a_wiped_disk_is_no_last_known_leader() -> None:
    cluster = cluster_of(1, 2)
    cluster.create_topic("a", assignments=[[2, 1]])
    cluster.fence(1)
    cluster.fence(2)
    assert cluster.partition("a").last_known_leader == 2
    cluster.register(2, log_dir=1, log_dir_lost=True)
    assert cluster.partition("a").last_known_leader is None


def test_a_lone_replica_leads_again_after_kill_9() -> None:
    cluster = cluster_of(1, 2)
    cluster.create_topic("a", assignments=[[1]])
    epoch = cluster.partition("a").leader_epoch
    cluster.register(1)  # before its session ended
    assert state_of(cluster) == (None, [], [1])
    cluster.unfence(1)
    assert state_of(cluster) == (1, [1], [])
    assert cluster.partition("a").leader_epoch == epoch + 2


# --- fencing -------------------------------------------------------------------------------------------------------


@pytest.mark.rules("7")
def test_fencing_takes_a_broker_out_of_every_isr() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[[1, 2, 3], [2, 3, 1], [3, 1, 2]])
    applied = cluster.fence(1)
    assert [state_of(cluster, "a", number) for number in range(3)] == [
        (2, [2, 3], []),
        (2, [2, 3], []),
        (3, [3, 2], []),
    ]
    assert [cluster.partition("a", number).leader_epoch for number in range(3)] == [1, 0, 0]
    assert [cluster.partition("a", number).partition_epoch for number in range(3)] == [1, 1, 1]
    assert len(applied.records) == 4
    assert applied.records[-1].HasField("broker_registration_change")


def test_the_last_one_in_the_isr_stays_eligible_and_leads_when_it_is_back() -> None:
    cluster = cluster_of(1, 2)
    cluster.create_topic("a", assignments=[[1, 2]])
    cluster.fence(2)
    assert state_of(cluster) == (1, [1], [])  # min.insync.replicas is 1: broker 2 may fall behind
    cluster.fence(1)
    partition = cluster.partition("a")
    assert state_of(cluster) == (None, [], [1])
    assert (partition.leader_epoch, partition.last_known_leader) == (1, 1)
    cluster.unfence(2)
    assert state_of(cluster) == (None, [], [1])
    cluster.unfence(1)
    partition = cluster.partition("a")
    assert state_of(cluster) == (1, [1], [])
    assert (partition.leader_epoch, partition.last_known_leader) == (2, None)


def test_fencing_two_at_once_changes_each_partition_once() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[[1, 2, 3]])
    applied = cluster.fence(1, 2, 1)
    assert state_of(cluster) == (3, [3], [1, 2])
    assert cluster.partition("a").partition_epoch == 1
    assert len(applied.records) == 3


def test_fencing_under_an_old_epoch_or_twice_does_nothing() -> None:
    cluster = cluster_of(1)
    epoch = cluster.epoch(1)
    cluster.register(1)
    cluster.unfence(1)
    command = pb.FenceBrokersCommand(
        brokers=[pb.FencedBroker(broker_id=1, broker_epoch=epoch), pb.FencedBroker(broker_id=9, broker_epoch=1)]
    )
    assert cluster.run(fence_brokers=command).records == ()
    assert cluster.image.brokers[BrokerId(1)].active
    assert len(cluster.fence(1).records) == 1
    assert cluster.fence(1).records == ()


def test_an_unclean_topic_elects_whoever_is_there() -> None:
    cluster = cluster_of(1, 2)
    cluster.create_topic("a", assignments=[[1, 2]], unclean_leader_election_enable="true")
    cluster.alter_isr("a", 0, [1])
    cluster.fence(1)
    compare_logs(cluster, {2: 5})
    partition = cluster.partition("a")
    assert state_of(cluster) == (2, [2], [])
    assert partition.recovering


# --- unfencing -----------------------------------------------------------------------------------------------------


def test_unfencing_is_refused_for_the_unknown_the_stale_and_the_leaving() -> None:
    cluster = cluster_of(1)

    def unfence(broker_id: int, epoch: int) -> int:
        command = pb.UnfenceBrokerCommand(broker_id=broker_id, broker_epoch=epoch)
        return cluster.run(unfence_broker=command).response.error_code

    assert unfence(2, 1) == ErrorCode.BROKER_ID_NOT_REGISTERED
    assert unfence(1, 999) == ErrorCode.STALE_BROKER_EPOCH
    assert unfence(1, cluster.epoch(1)) == ErrorCode.NONE
    cluster.shut_down(1)
    assert unfence(1, cluster.epoch(1)) == ErrorCode.INVALID_REQUEST


# --- controlled shutdown -------------------------------------------------------------------------------------------


@pytest.mark.rules("26")
def test_controlled_shutdown_moves_leaderships_and_leaves_the_isr() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[[1, 2, 3], [2, 1, 3]])
    response = cluster.shut_down(1)
    assert response.controlled_shutdown.remaining_leaderships == 0
    assert state_of(cluster, "a", 0) == (2, [2, 3], [])
    assert state_of(cluster, "a", 1) == (2, [2, 3], [])
    broker = cluster.image.brokers[BrokerId(1)]
    assert broker.in_controlled_shutdown and not broker.fenced and not broker.active
    offset = cluster.image.end_offset
    assert cluster.shut_down(1).controlled_shutdown.remaining_leaderships == 0
    assert cluster.image.end_offset == offset


@pytest.mark.rules("26")
def test_a_sole_leader_leads_on_and_is_informed() -> None:
    cluster = cluster_of(1, 2)
    cluster.create_topic("a", assignments=[[1, 2]])
    cluster.create_topic("b", assignments=[[1]])
    cluster.alter_isr("a", 0, [1])
    assert cluster.shut_down(1).controlled_shutdown.remaining_leaderships == 2
    assert state_of(cluster, "a") == (1, [1], [])
    assert cluster.elect("a") is ErrorCode.ELECTION_NOT_NEEDED


@pytest.mark.rules("26")
def test_a_replica_that_catches_up_takes_over_from_a_leader_that_is_leaving() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[[1, 2, 3]])
    cluster.fence(2, 3)
    assert state_of(cluster) == (1, [1], [2, 3])
    cluster.shut_down(1)
    assert state_of(cluster) == (1, [1], [2, 3])
    cluster.register(2)
    cluster.unfence(2)
    assert cluster.alter_isr("a", 0, [1, 2]).error_code == ErrorCode.NEW_LEADER_ELECTED
    assert state_of(cluster) == (2, [2], [1, 3])
    assert cluster.shut_down(1).controlled_shutdown.remaining_leaderships == 0


@pytest.mark.rules("26")
def test_an_eligible_replica_takes_over() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[[1, 2, 3]])
    cluster.fence(2, 3)
    cluster.unfence(3)  # it was only slow, and has everything that was committed
    assert state_of(cluster) == (1, [1], [2, 3])
    assert cluster.shut_down(1).controlled_shutdown.remaining_leaderships == 0
    assert state_of(cluster) == (3, [3], [1, 2])


def test_controlled_shutdown_needs_the_current_epoch_and_is_trivial_when_fenced() -> None:
    cluster = cluster_of(1)
    command = pb.ControlledShutdownCommand(broker_id=1, broker_epoch=999)
    assert cluster.run(controlled_shutdown=command).response.error_code == ErrorCode.STALE_BROKER_EPOCH
    cluster.fence(1)
    assert cluster.shut_down(1).controlled_shutdown.remaining_leaderships == 0
    assert not cluster.image.brokers[BrokerId(1)].in_controlled_shutdown


# --- unregistering -------------------------------------------------------------------------------------------------


def test_only_a_fenced_broker_can_be_forgotten() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[[1, 2, 3]])
    assert cluster.unregister(1).error_code == ErrorCode.INVALID_REQUEST
    cluster.fence(3)
    cluster.fence(1)
    assert state_of(cluster) == (2, [2], [1])
    assert not cluster.unregister(1).error_code
    assert BrokerId(1) not in cluster.image.brokers
    assert state_of(cluster) == (2, [2], [])
    assert cluster.unregister(1).error_code == ErrorCode.BROKER_ID_NOT_REGISTERED


def test_the_last_copy_is_not_given_up_with_a_broker_that_may_come_back() -> None:
    cluster = cluster_of(1, 2)
    cluster.create_topic("a", assignments=[[1, 2]])
    cluster.create_topic("b", assignments=[[1]])
    cluster.fence(2)
    cluster.fence(1)
    refused = cluster.unregister(1)
    assert refused.error_code == ErrorCode.INVALID_REQUEST
    assert "last copy of a-0 and 1 more. Start it again" in refused.error_message
    cluster.unfence(1)
    assert (state_of(cluster, "a"), state_of(cluster, "b")) == ((1, [1], []), (1, [1], []))


def test_who_accepts_the_loss_can_replace_a_broker_that_is_gone_with_the_last_copies() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("moved", assignments=[[1]])
    cluster.create_topic("deleted", assignments=[[1]])
    cluster.fence(1)
    assert not cluster.reassign("moved", 0, [3]).error_code
    assert cluster.elect("moved", unclean=True) is ErrorCode.NONE
    cluster.report_intact("moved", 0, 3)
    assert "last copy of deleted-0. " in cluster.unregister(1).error_message
    cluster.delete_topic("deleted")
    assert not cluster.unregister(1).error_code
    partition = cluster.partition("moved")
    assert (partition.leader, partition.replicas, partition.reassigning) == (3, (3,), False)


@pytest.mark.rules("26")
def test_a_shutdown_in_steps_moves_the_leaderships_first() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[[2, 1], [2, 1], [1, 2], [1, 3], [1, 2]])
    cluster.create_topic("alone", assignments=[[1]])

    def isrs() -> list[list[int]]:
        return [state_of(cluster, "a", number)[1] for number in range(5)]

    assert cluster.shut_down(1, partitions_max=2).controlled_shutdown.remaining_leaderships == 2
    assert isrs() == [[2, 1], [2, 1], [2], [3], [1, 2]]
    assert cluster.shut_down(1, partitions_max=2).controlled_shutdown.remaining_leaderships == 1
    assert isrs() == [[2], [2, 1], [2], [3], [2]]
    cluster.shut_down(1, partitions_max=2)
    assert isrs() == [[2], [2], [2], [3], [2]]
    assert state_of(cluster, "alone") == (1, [1], [])


@pytest.mark.rules("7")
@pytest.mark.parametrize(
    ("replicas", "expected"),
    [
        ([2, 1, 3], (3, [3], [2, 1])),
        ([1, 2, 3], (3, [3], [1, 2])),
        ([1, 2], (1, [1], [2])),
        ([2, 1], (None, [], [2, 1])),
    ],
)
def test_a_fence_between_the_steps_of_a_shutdown_elects_no_stopping_broker(
    replicas: list[int], expected: tuple[object, list[int], list[int]]
) -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("first", assignments=[[1, 3]])
    cluster.create_topic("a", assignments=[replicas], min_insync_replicas="2")
    cluster.shut_down(1, partitions_max=1)
    assert state_of(cluster)[1] == replicas

    assert not cluster.fence(2).response.error_code
    assert state_of(cluster) == expected


@pytest.mark.rules("7", "26")
def test_two_brokers_stop_in_steps_and_one_leads_to_the_end() -> None:
    cluster = cluster_of(1, 2)
    cluster.create_topic("a", assignments=[[1, 2], [2, 1], [1, 2], [2, 1]])
    for broker_id in (1, 2) * 4:
        assert not cluster.shut_down(broker_id, partitions_max=1).error_code
    for number in range(4):
        leader, isr, _ = state_of(cluster, "a", number)
        assert isr == [leader]
