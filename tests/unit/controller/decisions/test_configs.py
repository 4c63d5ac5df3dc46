"""Configuration changes, and the two keys that also change partitions."""

from dataclasses import replace
from typing import Any

import pytest
from harness.compared_logs import compare_logs
from harness.metadata_cluster import cluster_of, restore_note
from klamm.cluster.features import FIRST_METADATA_VERSION, KEPT_MARKS_VERSION
from klamm.cluster.group_settings import AUTHOR_KEYS, DEAD_LETTER_COPY, DEAD_LETTER_TOPIC, GroupSettings
from klamm.proto import command_pb2 as pb
from klamm.proto import metadata_pb2
from klamm.proto.delays import BINDING, PAUSED, REQUIRED_SETTINGS
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId
from klamm.proto.restores import id_floor

TOPIC = metadata_pb2.CONFIG_RESOURCE_TOPIC
BROKER = metadata_pb2.CONFIG_RESOURCE_BROKER


def test_replacing_all_settings_promotes_no_copy_and_no_internal_topic_is_one() -> None:
    cluster = cluster_of(1)
    cluster.create_topic("a", 1, 1, klamm_copy_of="source", klamm_topic_ids="b,a", retention_ms="1")
    cluster.run(
        incremental_alter_configs={"resources": [{"resource_type": TOPIC, "resource_name": "a", "replace": True}]}
    )
    assert dict(cluster.image.topic_overrides("a")) == {"klamm.copy.of": "source", "klamm.topic.ids": "b,a"}
    assert cluster.create_topic("__consumer_offsets", klamm_copy_of="source").error_code == ErrorCode.INVALID_CONFIG


@pytest.mark.parametrize("level", [FIRST_METADATA_VERSION, KEPT_MARKS_VERSION])
def test_replacing_keeps_the_marks_of_delays_only_once_all_controllers_do(level: int) -> None:
    cluster = cluster_of(1)
    cluster.state = replace(cluster.state, image=replace(cluster.image, metadata_version=level))
    cluster.create_topic("a", 1, 1, klamm_delays_paused="true")
    inbox_settings: dict[str, Any] = {**REQUIRED_SETTINGS, BINDING: str(cluster.image.topics["a"].topic_id)}
    assert not cluster.create_topic("a.delayed", 1, 1, **inbox_settings).error_code
    declared = [{"name": name, "value": value} for name, value in REQUIRED_SETTINGS.items()]
    resources = [
        {"resource_type": TOPIC, "resource_name": name, "configs": declared, "replace": True}
        for name in ("a", "a.delayed")
    ]

    response = cluster.run(incremental_alter_configs={"resources": resources}).response

    is_kept = level == KEPT_MARKS_VERSION
    errors = [outcome.error_code for outcome in response.incremental_alter_configs.resources]
    assert errors == [ErrorCode.NONE, ErrorCode.NONE if is_kept else ErrorCode.INVALID_CONFIG]
    assert (PAUSED in cluster.image.topic_overrides("a")) == is_kept


def test_replacing_keeps_the_mark_of_a_queue_which_old_levels_refuse() -> None:
    cluster = cluster_of(1)
    cluster.create_topic("a", 1, 1, klamm_keeps_jobs="true", retention_ms="1")
    cluster.run(
        incremental_alter_configs={"resources": [{"resource_type": TOPIC, "resource_name": "a", "replace": True}]}
    )
    assert dict(cluster.image.topic_overrides("a")) == {"klamm.keeps.jobs": "true"}

    cluster.state = replace(cluster.state, image=replace(cluster.image, metadata_version=KEPT_MARKS_VERSION))
    assert cluster.create_topic("b", 1, 1, klamm_keeps_jobs="true").error_code == ErrorCode.INVALID_CONFIG


def test_an_unknown_key_gets_the_message_that_earlier_controllers_remember() -> None:
    message = cluster_of(1).create_topic("a", 1, 1, xyz="1").error_message
    assert f"compression.type, {BINDING}, delete.retention.ms" in message


def test_keys_are_set_changed_and_deleted() -> None:
    cluster = cluster_of(1)
    cluster.create_topic("a", 1, 1, retention_ms="1")
    assert cluster.configure("a", retention_ms="2", segment_bytes="1000").error_code == 0
    assert cluster.image.topic_overrides("a") == {"retention.ms": "2", "segment.bytes": "1000"}
    assert cluster.configure("a", retention_ms=None).error_code == 0
    assert cluster.image.topic_overrides("a") == {"segment.bytes": "1000"}
    offset = cluster.image.end_offset
    assert cluster.configure("a", segment_bytes="1000", retention_ms=None).error_code == 0
    assert cluster.image.end_offset == offset


@pytest.mark.parametrize(
    ("resource", "error", "words"),
    [
        ({"resource_type": TOPIC, "resource_name": "b"}, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "does not exist"),
        ({"resource_type": TOPIC, "resource_name": "a b"}, ErrorCode.INVALID_TOPIC_EXCEPTION, "only ASCII"),
        ({"resource_type": BROKER, "resource_name": "2"}, ErrorCode.BROKER_ID_NOT_REGISTERED, "No broker with id 2"),
        ({"resource_type": BROKER, "resource_name": "01"}, ErrorCode.INVALID_REQUEST, "must be an integer"),
        ({"resource_type": BROKER, "resource_name": "9" * 5000}, ErrorCode.INVALID_REQUEST, "must be an integer"),
        ({"resource_type": 0, "resource_name": "a"}, ErrorCode.INVALID_REQUEST, "resource type"),
        ({"resource_type": 9, "resource_name": "a"}, ErrorCode.INVALID_REQUEST, "resource type"),
    ],
)
def test_what_has_no_configuration(resource: dict[str, Any], error: ErrorCode, words: str) -> None:
    cluster = cluster_of(1)
    cluster.create_topic("a", 1, 1)
    command = pb.IncrementalAlterConfigsCommand(resources=[pb.AlterConfigsResource(**resource)])
    outcome = cluster.run(incremental_alter_configs=command).response.incremental_alter_configs.resources[0]
    assert ErrorCode.of(outcome.error_code) is error
    assert words in outcome.error_message


@pytest.mark.parametrize(
    ("configs", "error", "words"),
    [
        ([{"name": "retention.ms", "value": "soon"}], ErrorCode.INVALID_CONFIG, "whole number"),
        ([{"name": "retention.ms"}], ErrorCode.INVALID_REQUEST, "needs a value"),
        (
            [{"name": "min.compaction.lag.ms", "value": "2"}, {"name": "max.compaction.lag.ms", "value": "1"}],
            ErrorCode.INVALID_CONFIG,
            "conflict",
        ),
        ([{"name": "retention.msx", "value": "1"}], ErrorCode.INVALID_CONFIG, "did you mean retention.ms?"),
        ([{"name": "retention.msx", "operation": 1}], ErrorCode.NONE, ""),  # there is nothing to delete
        ([{"name": "retention.ms", "value": "1", "operation": 2}], ErrorCode.INVALID_CONFIG, "not a list"),
        ([{"name": "retention.ms", "value": "1", "operation": 9}], ErrorCode.INVALID_REQUEST, "operation 9"),
        ([{"name": "retention.ms", "value": "1"}] * 2, ErrorCode.INVALID_REQUEST, "more than once"),
        (
            [{"name": "segment.ms", "value": "1"}, {"name": "retention.ms", "value": "x"}],
            ErrorCode.INVALID_CONFIG,
            "retention.ms",
        ),
    ],
)
def test_a_resource_is_changed_completely_or_not_at_all(
    configs: list[dict[str, Any]], error: ErrorCode, words: str
) -> None:
    cluster = cluster_of(1)
    cluster.create_topic("a", 1, 1)
    entries = [pb.AlterableConfig(**config) for config in configs]
    resource = pb.AlterConfigsResource(resource_type=TOPIC, resource_name="a", configs=entries)
    applied = cluster.run(incremental_alter_configs=pb.IncrementalAlterConfigsCommand(resources=[resource]))
    outcome = applied.response.incremental_alter_configs.resources[0]
    assert ErrorCode.of(outcome.error_code) is error
    assert words in outcome.error_message
    assert applied.records == ()


def test_validate_only_changes_nothing_and_a_resource_may_be_named_once() -> None:
    cluster = cluster_of(1)
    cluster.create_topic("a", 1, 1)
    cluster.create_topic("b", 1, 1)
    config = pb.AlterableConfig(name="retention.ms", value="1")
    a, b = (pb.AlterConfigsResource(resource_type=TOPIC, resource_name=name, configs=[config]) for name in "ab")
    command = pb.IncrementalAlterConfigsCommand(resources=[a, b, a], validate_only=True)
    applied = cluster.run(incremental_alter_configs=command)
    outcomes = applied.response.incremental_alter_configs.resources
    assert [outcome.error_code for outcome in outcomes] == [ErrorCode.INVALID_REQUEST, 0, ErrorCode.INVALID_REQUEST]
    assert applied.records == ()


def altered(cluster: Any, resource: dict[str, Any], *configs: dict[str, Any]) -> pb.AlterConfigsOutcome:
    entries = [pb.AlterableConfig(**config) for config in configs]
    command = pb.IncrementalAlterConfigsCommand(resources=[pb.AlterConfigsResource(configs=entries, **resource)])
    outcome: pb.AlterConfigsOutcome = cluster.run(
        incremental_alter_configs=command
    ).response.incremental_alter_configs.resources[0]
    return outcome


@pytest.mark.job("slow")
def test_a_list_of_very_many_words_is_refused_at_once() -> None:
    """Every controller parses the list, and does nothing else in that time."""
    cluster = cluster_of(1)
    cluster.create_topic("a", 1, 1)
    topic = {"resource_type": TOPIC, "resource_name": "a"}
    outcome = altered(
        cluster, topic, {"name": "cleanup.policy", "value": ",".join(map(str, range(150_000))), "operation": 2}
    )
    assert "longer than 1000 characters" in outcome.error_message


@pytest.mark.parametrize("scope", ["replicas", "rate"])
def test_throttles_are_set_and_removed(scope: str) -> None:
    """`kafka-reassign-partitions --verify` removes them when all partitions have moved, even if there were none."""
    cluster = cluster_of(1)
    cluster.create_topic("a", 1, 1)
    key, value = ((TOPIC, "a"), "0:1") if scope == "replicas" else ((BROKER, "1"), "1000")
    resource = {"resource_type": key[0], "resource_name": key[1]}
    for side in ("leader", "follower"):
        name = f"{side}.replication.throttled.{scope}"
        assert not altered(cluster, resource, {"name": name, "value": "", "operation": 1}).error_code
        assert altered(cluster, resource, {"name": name, "value": "x"}).error_code == ErrorCode.INVALID_CONFIG
        assert not altered(cluster, resource, {"name": name, "value": value}).error_code
        assert cluster.image.configs[key] == {name: value}
        assert not altered(cluster, resource, {"name": name, "value": "", "operation": 1}).error_code
        assert not cluster.image.configs


def test_a_resource_can_be_replaced_as_a_whole() -> None:
    cluster = cluster_of(1)
    cluster.create_topic("a", 1, 1, retention_ms="1", segment_bytes="1000")
    topic = {"resource_type": TOPIC, "resource_name": "a", "replace": True}
    assert not altered(cluster, topic, {"name": "retention.ms", "value": "2"}).error_code
    assert cluster.image.topic_overrides("a") == {"retention.ms": "2"}
    assert altered(cluster, topic, {"name": "retention.ms", "value": "x"}).error_code == ErrorCode.INVALID_CONFIG
    assert not altered(cluster, topic).error_code
    assert cluster.image.topic_overrides("a") == {}


def test_a_broker_has_settings_of_its_own_but_for_what_controllers_use() -> None:
    cluster = cluster_of(1, 2)
    cluster.create_topic("a", 1, 2)
    cluster.configure(None, log_roll_ms="3")
    broker = {"resource_type": BROKER, "resource_name": "2"}
    assert not altered(cluster, broker, {"name": "log.roll.ms", "value": "2"}).error_code
    segment_ms = [cluster.image.topic_config("a", None, BrokerId(number)).segment_ms for number in (1, 2)]
    assert segment_ms == [3, 2]
    outcome = altered(cluster, broker, {"name": "min.insync.replicas", "value": "2"})
    assert outcome.error_code == ErrorCode.INVALID_REQUEST
    assert "whole cluster" in outcome.error_message


def test_cluster_wide_defaults() -> None:
    cluster = cluster_of(1)
    cluster.create_topic("a", 1, 1)
    assert cluster.configure(None, log_retention_ms="77").error_code == 0
    assert cluster.image.topic_config("a").retention_ms == 77
    outcome = cluster.configure(None, retention_ms="77")
    assert outcome.error_code == ErrorCode.INVALID_CONFIG
    assert "log.retention.ms" in outcome.error_message


@pytest.mark.rules("6")
@pytest.mark.parametrize("cluster_wide", [False, True])
def test_another_min_isr_clears_who_was_eligible_before_the_new_value_is_seen(cluster_wide: bool) -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[[1, 2, 3], [2, 3, 1]])
    cluster.fence(2, 3)
    assert cluster.partition("a").eligible_leader_replicas == (2, 3)
    cluster.configure(None if cluster_wide else "a", min_insync_replicas="1")
    assert cluster.partition("a").eligible_leader_replicas == ()
    # The leader may commit alone from now on, so the record that allows it comes last.
    assert [record.WhichOneof("record") for record in cluster.last_records] == ["partition", "partition", "config"]


def test_who_is_eligible_stays_so_where_there_is_no_leader() -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", assignments=[[1, 2, 3]])
    cluster.fence(1, 2, 3)
    offset = cluster.image.end_offset
    cluster.configure("a", min_insync_replicas="1")
    assert cluster.image.end_offset == offset + 1
    assert cluster.partition("a").eligible_leader_replicas == (1, 2, 3)


def test_unclean_election_enabled_brings_partitions_back() -> None:
    cluster = cluster_of(1, 2)
    cluster.create_topic("a", assignments=[[1, 2]])
    cluster.create_topic("b", assignments=[[1, 2]])
    for name in ("a", "b"):
        cluster.alter_isr(name, 0, [1])
    cluster.fence(1)
    assert cluster.partition("a").leader is None
    cluster.configure("a", unclean_leader_election_enable="true")
    compare_logs(cluster, {2: 5})
    assert (cluster.partition("a").leader, cluster.partition("b").leader) == (2, None)
    cluster.configure(None, unclean_leader_election_enable="true")
    compare_logs(cluster, {2: 5})
    assert cluster.partition("b").leader == 2
    assert cluster.partition("b").recovering


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("segment.jitter.ms", "60000"),
        ("preallocate", "true"),
        ("compression.zstd.level", "6"),
        ("local.retention.ms", "1000"),
        ("remote.copy.lag.ms", "5"),
        ("errors.deadletterqueue.group.enable", "true"),
    ],
)
def test_settings_that_only_tune_are_stored(key: str, value: str) -> None:
    cluster = cluster_of(1)
    cluster.create_topic("a", 1, 1)
    assert cluster.configure("a", **{key: value}).error_code == 0
    assert cluster.image.topic_overrides("a") == {key: value}


@pytest.mark.hole("41-forged-author")
def test_who_has_set_up_dead_letters_is_stored_and_cannot_be_forged() -> None:
    cluster = cluster_of(1)

    def authors_after(user: str, changes: dict[str, str | None], *, replace: bool = False) -> tuple[str, str]:
        configs = [
            {"name": name, "value": value, "operation": pb.ALTER_CONFIG_SET if value else pb.ALTER_CONFIG_DELETE}
            for name, value in changes.items()
        ]
        group = {"resource_type": metadata_pb2.CONFIG_RESOURCE_GROUP, "resource_name": "g", "replace": replace}
        cluster.run(principal=user, incremental_alter_configs={"resources": [group | {"configs": configs}]})
        settings = GroupSettings.resolve(cluster.image.group_overrides("g"), {})
        return (
            settings.errors_deadletterqueue_topic_name_author.principal,
            settings.errors_deadletterqueue_copy_record_enable_author.principal,
        )

    ann, bob, key = "User:CN=Ann Lee", "User:bob", AUTHOR_KEYS[DEAD_LETTER_TOPIC]
    assert authors_after(ann, {DEAD_LETTER_TOPIC: "dlq.g"}) == (ann, "")
    assert authors_after(bob, {DEAD_LETTER_COPY: "true", "share.delivery.count.limit": "3"}) == (ann, bob)
    assert authors_after(bob, {key: None}) == authors_after(bob, {key: " User:admin"}) == (ann, bob)
    assert authors_after(bob, {DEAD_LETTER_TOPIC: "dlq.g", key: None}) == (bob, bob)
    assert authors_after(ann, {DEAD_LETTER_TOPIC: "dlq.g"}, replace=True) == (ann, "")
    authors_after(ann, {DEAD_LETTER_TOPIC: None})
    assert not cluster.image.group_overrides("g")


@pytest.mark.rules("51")
def test_a_partition_without_a_leader_gets_the_epoch_of_a_restore_at_its_election() -> None:
    restored_ms = 1_800_000_000_000
    cluster = cluster_of(1)
    cluster.create_topic("a", 1, 1)
    cluster.fence(1)
    leaderless = cluster.partition("a")
    assert cluster.configure("a", klamm_restores=f"{restored_ms}:0").error_code == 0
    assert cluster.partition("a") == leaderless
    cluster.unfence(1)
    assert cluster.partition("a").leader_epoch > id_floor(restored_ms)


@pytest.mark.rules("7", "51")
@pytest.mark.parametrize("replicas", [[1, 2], [2, 1]], ids=["follower", "leader"])
def test_the_note_of_a_restore_changes_nothing_until_a_stopping_broker_has_left_the_isr(
    replicas: list[int], caplog: pytest.LogCaptureFixture
) -> None:
    restored_ms = 1_800_000_000_000
    cluster = cluster_of(1, 2)
    cluster.create_topic("first", assignments=[[2, 1]])
    cluster.create_topic("restored", assignments=[replicas])
    cluster.shut_down(2, partitions_max=1)
    before = cluster.state
    note = restore_note("restored", restored_ms)
    assert cluster.run(incremental_alter_configs=note).response.error_code == ErrorCode.BROKER_NOT_AVAILABLE
    assert cluster.state is before, "controllers of level 35 change nothing either"
    assert not caplog.records
    command = cluster.last_command
    cluster.shut_down(2)
    assert not cluster.send(command).response.error_code
    assert cluster.partition("restored").leader_epoch > id_floor(restored_ms)


@pytest.mark.parametrize("name", ["__consumer_offsets", "__transaction_state", "_schemas"])
def test_the_clusters_own_topics_stay_compacted(name: str) -> None:
    cluster = cluster_of(1)
    cluster.create_topic(name, 1, 1, cleanup_policy="compact", retention_ms="-1", segment_bytes="2000000")
    for policy in ("delete", "compact,delete", None):
        assert cluster.configure(name, cleanup_policy=policy).error_code == ErrorCode.INVALID_CONFIG
    resource = {"resource_type": TOPIC, "resource_name": name, "replace": True}
    cluster.run(incremental_alter_configs={"resources": [resource]})
    assert cluster.image.topic_overrides(name) == {"cleanup.policy": "compact", "retention.ms": "-1"}


@pytest.mark.parametrize("name", ["__consumer_offsets", "_schemas"])
def test_a_policy_that_was_changed_at_an_earlier_level_can_be_set_back(name: str) -> None:
    cluster = cluster_of(1)
    newest = cluster.image.metadata_version
    cluster.state = replace(cluster.state, image=replace(cluster.image, metadata_version=KEPT_MARKS_VERSION))
    cluster.create_topic(name, 1, 1, cleanup_policy="compact")
    assert cluster.configure(name, cleanup_policy="delete").error_code == ErrorCode.NONE
    cluster.state = replace(cluster.state, image=replace(cluster.image, metadata_version=newest))
    assert cluster.configure(name, retention_ms="-1").error_code == ErrorCode.NONE
    assert cluster.configure(name, cleanup_policy="compact").error_code == ErrorCode.NONE
