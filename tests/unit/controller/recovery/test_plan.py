"""What a recovery makes of the folders that are left."""

from dataclasses import replace
from uuid import UUID

import pytest
from harness.metadata_cluster import MetadataCluster, check_round_trips, cluster_of
from klamm.cluster.features import METADATA_VERSION
from klamm.cluster.history import position_of
from klamm.cluster.image import MetadataImage
from klamm.cluster.recovery import KEEP_EVERYTHING
from klamm.cluster.security.acls import Operation, ResourceType
from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism
from klamm.controller.decisions.state import ControllerState
from klamm.controller.recovery.plan import RecoveryError, RecoveryPlan, plan_recovery
from klamm.controller.recovery.wording import describe_plan
from klamm.node.security.authorization import Authorization
from klamm.proto.command_pb2 import AlterableConfig, AlterConfigsResource, IncrementalAlterConfigsCommand
from klamm.proto.metadata_pb2 import CONFIG_RESOURCE_GROUP
from klamm.proto.recovery_pb2 import BrokerSurvey, ControllerSurvey, InternalTopic, LogSurvey, MetadataCopy, Survey

OFFSETS = InternalTopic(name="__consumer_offsets", partition_count=5, configs={"cleanup.policy": "compact"})


def _cluster() -> MetadataCluster:
    cluster = cluster_of(1, 2, 3, 4)
    cluster.create_topic("orders", assignments=[[1, 2, 3]])
    cluster.configure("orders", retention_ms="1000")
    return cluster


def _broker(state: ControllerState, broker_id: int, *, position: bool = True, copy: bool = True) -> BrokerSurvey:
    """A broker that has applied this state."""
    image = state.image
    seen = position_of(image, state.history.tenure_id_at(image.end_offset))
    seen.settings_offset = image.end_offset
    logs = [
        LogSurvey(
            topic=topic.name,
            topic_id=topic.topic_id.bytes,
            partition=each.partition,
            first_leader_epoch=each.first_leader_epoch,
            last_leader_epoch=each.leader_epoch,
        )
        for topic, each in image.partitions()
        if broker_id in each.replicas
    ]
    return BrokerSurvey(
        broker_id=broker_id,
        cluster_id=image.cluster_id or "",
        log_dir_id=bytes([broker_id]) * 16,
        position=seen if position else None,
        copy=MetadataCopy(position=seen, records=image.to_records()) if position and copy else None,
        logs=logs,
        internal_topics=[OFFSETS],
    )


def _brokers(cluster: MetadataCluster, *, position: bool = True, copy: bool = True) -> list[BrokerSurvey]:
    return [_broker(cluster.state, broker_id, position=position, copy=copy) for broker_id in (1, 2, 3, 4)]


def _plan(brokers: list[BrokerSurvey], *states: ControllerState) -> RecoveryPlan:
    controllers = [ControllerSurvey(controller_id=1, state=state.snapshot()) for state in states]
    survey = Survey(brokers=brokers, controllers=controllers)
    plan = plan_recovery(survey)
    check_round_trips(plan.state)
    for _, partition in plan.state.image.partitions():
        partition.check()
        assert partition.leader is None and not partition.isr and not partition.eligible_leader_replicas
    assert all(describe_plan(plan, survey, [1]))
    return plan


def _replicas(image: MetadataImage, name: str) -> list[set[int]]:
    return [set(partition.replicas) for partition in image.topics[name].partitions]


@pytest.mark.rules("43")
def test_epochs_and_ids_go_past_all_that_the_logs_know() -> None:
    cluster = _cluster()
    brokers = _brokers(cluster, copy=False)
    brokers[0].logs[0].last_leader_epoch, brokers[0].logs[0].last_producer_id = 70_000, 5 * 10**9
    brokers[1].logs[0].last_leader_epoch, brokers[1].logs[0].last_producer_id = 2**31 - 1, 2**63 - 1  # nonsense
    brokers[2].position.end_offset, brokers[2].position.controller_epoch = 3 * 10**9, 50_000
    plan = _plan(brokers, cluster.state)
    image = plan.state.image
    assert 70_000 < image.topics["orders"].partitions[0].leader_epoch < image.first_leader_epoch < 10**6
    assert 5 * 10**9 < image.next_producer_id < 10**10
    assert all(3 * 10**9 < each.broker_epoch < image.end_offset and each.fenced for each in image.brokers.values())
    assert plan.term > 50_000


def _continued_numbers(now_ms: int) -> tuple[int, int, int]:
    """Returns the offset, the producer id and the leader epoch at which a recovery at this time continues."""
    state = plan_recovery(Survey(brokers=_brokers(_cluster())), now_ms=now_ms).state
    check_round_trips(state)  # fails if a number does not fit into its field
    return state.image.recovery.offset, state.image.next_producer_id, state.image.first_leader_epoch


@pytest.mark.rules("43")
def test_a_later_recovery_from_the_same_folders_continues_at_higher_numbers() -> None:
    first_ms = 1_800_000_000_000
    for first, second in zip(_continued_numbers(first_ms), _continued_numbers(first_ms + 60_000), strict=True):
        assert first + 60 <= second < 2**53


@pytest.mark.parametrize("now_ms", [-1, 1_672_531_201_000, 10**18])
def test_a_wrong_clock_neither_lowers_the_numbers_nor_overflows_them(now_ms: int) -> None:
    for without_clock, with_clock in zip(_continued_numbers(0), _continued_numbers(now_ms), strict=True):
        assert without_clock <= with_clock


def test_a_surviving_controller_that_has_all_loses_nothing_and_brings_no_deleted_topic_back() -> None:
    cluster = _cluster()
    cluster.create_topic("gone", assignments=[[1]])
    brokers = _brokers(cluster)
    cluster.delete_topic("gone")
    plan = _plan(brokers, cluster.state)
    assert plan.base.source == "the folder of controller 1"
    assert list(plan.state.image.topics) == ["orders"] and plan.topics.left_out == ["gone-0 on broker 1"]
    assert plan.state.image.configs == cluster.image.configs and not plan.state.image.recovery.unset_topics


@pytest.mark.parametrize("left", [1, 2, 4])
def test_the_plan_names_the_topics_that_have_too_few_replicas_left(left: int) -> None:
    cluster = _cluster()
    cluster.configure("orders", min_insync_replicas="2")
    cluster.create_topic("single", assignments=[[1]])
    lines = describe_plan(_plan(_brokers(cluster)[:left], cluster.state), Survey(), [1])
    assert any("min.insync.replicas of these topics: orders." in line for line in lines) == (left == 1)


def test_settings_of_groups_come_back_from_the_copy_of_a_broker() -> None:
    cluster = _cluster()
    timeout = AlterableConfig(name="consumer.session.timeout.ms", value="50000")
    group = AlterConfigsResource(resource_type=CONFIG_RESOURCE_GROUP, resource_name="g", configs=[timeout])
    cluster.run(incremental_alter_configs=IncrementalAlterConfigsCommand(resources=[group]))
    assert _plan(_brokers(cluster)).state.image.group_overrides("g") == {timeout.name: "50000"}


def test_the_copy_of_a_broker_is_better_than_an_old_controller_that_went_on() -> None:
    cluster, restored = _cluster(), _cluster()
    cluster.configure("orders", retention_ms="-1")
    restored.become_controller(2)
    restored.fence(1, 2, 3, 4)
    assert restored.image.end_offset > cluster.image.end_offset
    image = _plan(_brokers(cluster), restored.state).state.image
    assert image.topic_overrides("orders") == {"retention.ms": "-1"} and not image.recovery.unset_topics


@pytest.mark.rules("43")
@pytest.mark.parametrize("position", [True, False])
def test_what_was_made_or_moved_since_an_old_copy_is_adopted_and_deletes_nothing(position: bool) -> None:
    cluster = _cluster()
    cluster.create_topic("again", assignments=[[1, 2]], segment_ms="60000")
    old = cluster.state
    cluster.delete_topic("again")
    cluster.create_topic("again", assignments=[[3]])
    cluster.create_topic("later", assignments=[[2, 4], [1, 3]])
    cluster.add_partitions("orders", 2, {1: [2, 3, 4]})
    brokers = _brokers(cluster, position=position, copy=False)
    brokers[3].logs.append(brokers[0].logs.pop(0))  # orders-0 has moved from 1 to 4
    plan = _plan(brokers, old)
    image = plan.state.image
    assert image.topic_names == cluster.image.topic_names
    assert _replicas(image, "orders") == [{2, 3, 4}] * 2 and _replicas(image, "later") == [{2, 4}, {1, 3}]
    assert (plan.topics.adopted, plan.topics.grown, plan.topics.moved) == (
        ["again", "later"],
        ["orders-1"],
        ["orders-0"],
    )
    assert image.recovery.unset_topics == set(image.topics)
    assert all(image.topic_overrides(name) == KEEP_EVERYTHING for name in image.topics)


def test_a_damaged_topic_id_is_outvoted() -> None:
    cluster = _cluster()
    brokers = _brokers(cluster, position=False)
    brokers[0].logs[0].topic_id = UUID(int=5).bytes
    plan = _plan(brokers)
    assert plan.state.image.topic_names == cluster.image.topic_names and plan.topics.left_out == [
        "orders-0 on broker 1"
    ]


def test_an_internal_topic_gets_its_known_settings_and_size() -> None:
    cluster = _cluster()
    cluster.create_topic(OFFSETS.name, assignments=[[1], [4], [1], [4], [4]])
    image = _plan(_brokers(cluster, position=False)[:3]).state.image
    assert image.topic_overrides(OFFSETS.name) == dict(OFFSETS.configs)
    assert len(image.topics[OFFSETS.name].partitions) == 5 and image.recovery.unset_topics == {"orders"}


def test_a_topic_is_set_again_by_any_of_its_three_keys_or_by_its_deletion() -> None:
    cluster = _cluster()
    cluster.create_topic("other")
    cluster.state = _plan(_brokers(cluster, position=False)).state
    cluster.become_controller(cluster.image.controller_epoch + 1)
    cluster.configure("orders", segment_ms="60000")
    assert cluster.image.recovery.unset_topics == {"orders", "other"}
    cluster.configure("orders", retention_ms="-1")
    cluster.delete_topic("other")
    assert not cluster.image.recovery.unset_topics


def test_a_partition_waits_if_only_brokers_that_were_not_read_were_in_sync() -> None:
    cluster = _cluster()
    assert not _plan([_broker(cluster.state, 3)], cluster.state).topics.waiting
    cluster.fence(3)
    plan = _plan([_broker(cluster.state, 3)], cluster.state)
    assert plan.topics.waiting == ["orders-0"] and plan.missing_brokers == (1, 2, 4)


def test_a_partition_without_a_log_waits_for_the_disk_that_was_not_read_and_the_plan_names_that() -> None:
    cluster = _cluster()
    cluster.create_topic("single", assignments=[[1], [4], [1]])
    brokers = _brokers(cluster, position=False)
    brokers[3].lacks_log_dir = True
    del brokers[3].logs[:]
    plan = _plan(brokers)
    assert _replicas(plan.state.image, "single") == [{1}, {4}, {1}] and plan.topics.waiting == ["single-1"]
    lines = describe_plan(plan, Survey(brokers=brokers), [1])
    assert any(line.startswith("NOT read: a log directory of the brokers 4.") for line in lines)


def _holders(plan: RecoveryPlan) -> set[int]:
    return set(plan.state.image.topics["orders"].partitions[0].last_holders)


def test_a_replica_that_is_known_to_be_out_of_sync_does_not_count_as_one_with_all_records() -> None:
    cluster = _cluster()
    away = _broker(cluster.state, 3)
    cluster.fence(3)
    first, second = _broker(cluster.state, 1), _broker(cluster.state, 2)
    assert _holders(_plan([first, second, away])) == {1, 2}
    assert _holders(_plan([first, away])) == {1}
    del first.logs[:]
    assert _holders(_plan([first, away])) == {3}  # no better log is left


def test_old_metadata_do_not_tell_which_replicas_were_in_sync() -> None:
    cluster = _cluster()
    cluster.fence(3)
    old = cluster.state
    cluster.fence(1)
    assert _holders(_plan(_brokers(cluster, copy=False), old)) == {1, 2, 3}


@pytest.mark.rules("43")
@pytest.mark.parametrize("is_in_doubt", [True, False])
def test_acls_in_doubt_deny_everything(is_in_doubt: bool) -> None:
    brokers = _brokers(_cluster(), copy=not is_in_doubt)
    brokers[0].checks_acls = True
    admin = ScramCredential.of_password("admin", ScramMechanism.SCRAM_SHA_256, "secret", b"salt", 4096)
    image = plan_recovery(Survey(brokers=brokers), users_if_lost=[admin], secret=b"s" * 32).state.image
    permissions = Authorization(True, frozenset({"User:admin"}), allows_without_entries=True)
    assert (
        permissions.allows(image.access_rules, "User:app", "", Operation.READ, ResourceType.TOPIC, "orders")
        != is_in_doubt
    )
    assert list(image.scram_credentials.values()) == [admin] and image.secret


def test_folders_that_do_not_belong_together_are_refused() -> None:
    first, second, *_ = _brokers(_cluster())
    second.cluster_id = "another"
    for brokers, message in (([], "no data folder"), ([first, first], "named twice"), ([first, second], "another")):
        with pytest.raises(RecoveryError, match=message):
            plan_recovery(Survey(brokers=brokers))


def test_metadata_of_a_later_release_are_refused() -> None:
    state = _cluster().state
    later = replace(state, image=replace(state.image, metadata_version=METADATA_VERSION + 1))
    with pytest.raises(RecoveryError, match=r"broker 2 .* newer version of Klamm"):
        plan_recovery(Survey(brokers=[_broker(state, 1), _broker(later, 2)]))
