"""Only the current leader replaces the record of a partition's objects, and only the record that it has seen."""

from typing import Any

import pytest
from harness.metadata_cluster import MetadataCluster
from klamm.cluster.remote_log import SYSTEM_ENABLE, tiering_error
from klamm.cluster.topic_config import TopicConfig
from klamm.controller.decisions.state import ControllerState
from klamm.proto.bucket_pb2 import RemoteBlock, RemoteLogRecord, RemoteObject
from klamm.proto.command_pb2 import BrokerFileCommand, CommitRemoteLogCommand
from klamm.proto.errors import ErrorCode

ON = {"remote.storage.enable": "true"}


def commit(
    cluster: MetadataCluster, command: dict[str, int] | None = None, *, end: int = 10, **fields: Any
) -> ErrorCode:
    partition = cluster.partition("t")
    generation = cluster.image.remote_log(partition.topic_id_partition).generation
    record = {
        "topic_id": partition.topic_id.bytes,
        "generation": generation + 1,
        "is_tiered": True,
        "end_offset": end,
        "newest": [RemoteObject(key="k", blocks=[RemoteBlock(end_offset=end)])],
    }
    assert partition.leader is not None
    sender = {"broker_id": partition.leader, "broker_epoch": cluster.epoch(partition.leader)}
    arguments: Any = {**sender, "leader_epoch": partition.leader_epoch, "replaces_generation": generation}
    sent = CommitRemoteLogCommand(**(arguments | (command or {})), record=RemoteLogRecord(**(record | fields)))
    return ErrorCode.of(cluster.run(commit_remote_log=sent).response.error_code)


@pytest.fixture
def cluster() -> MetadataCluster:
    made = MetadataCluster()
    made.become_controller()
    made.start_brokers(1, 2)
    made.run(broker_file=BrokerFileCommand(broker_id=1, broker_epoch=made.epoch(1), settings={SYSTEM_ENABLE: "true"}))
    made.create_topic("t", assignments=[[1, 2]])
    assert not made.configure("t", remote_storage_enable="true").error_code
    assert commit(made, start_offset=2) is ErrorCode.NONE
    return made


@pytest.mark.parametrize(
    ("command", "record", "error"),
    [
        ({"leader_epoch": 7}, {}, ErrorCode.FENCED_LEADER_EPOCH),
        ({"broker_epoch": 0}, {}, ErrorCode.STALE_BROKER_EPOCH),
        ({"replaces_generation": 0}, {}, ErrorCode.INVALID_UPDATE_VERSION),
        ({}, {"generation": 1}, ErrorCode.INVALID_UPDATE_VERSION),
        ({}, {"topic_id": b"short"}, ErrorCode.UNKNOWN_TOPIC_ID),
        ({}, {"start_offset": 1}, ErrorCode.INVALID_REQUEST),
        ({}, {"end": 9}, ErrorCode.INVALID_REQUEST),
        ({}, {"is_tiered": False}, ErrorCode.INVALID_REQUEST),
        ({}, {"newest": []}, ErrorCode.INVALID_REQUEST),
        ({}, {"end_offset": 11}, ErrorCode.INVALID_REQUEST),
    ],
)
def test_a_refused_commit_changes_nothing(
    cluster: MetadataCluster, command: dict[str, int], record: dict[str, Any], error: ErrorCode
) -> None:
    before = cluster.image.remote_logs
    assert commit(cluster, command, **{"start_offset": 2, **record}) is error and cluster.image.remote_logs is before


def test_turning_tiering_off_voids_the_commits_under_way(cluster: MetadataCluster) -> None:
    assert not cluster.configure("t", remote_storage_enable="false", remote_log_delete_on_disable="true").error_code
    [record] = cluster.image.remote_logs.values()
    assert (record.is_tiered, record.generation) == (False, 2)
    assert commit(cluster, start_offset=2) is ErrorCode.INVALID_UPDATE_VERSION


def test_the_record_is_in_snapshots_until_its_topic_is_deleted(cluster: MetadataCluster) -> None:
    assert ControllerState.restore(cluster.state.snapshot()).image.remote_logs == cluster.image.remote_logs != {}
    cluster.delete_topic("t")
    assert cluster.image.remote_logs == {}


@pytest.mark.parametrize(
    ("before", "after", "is_valid"),
    [
        ({}, {**ON, "local.retention.ms": "5", "local.retention.bytes": "-1"}, True),
        ({}, {**ON, "cleanup.policy": ""}, True),
        ({}, {"local.retention.ms": "9", "retention.ms": "5"}, True),
        ({}, {**ON, "local.retention.ms": "9", "retention.ms": "5"}, False),
        ({}, {**ON, "local.retention.bytes": "-1", "retention.bytes": "5"}, False),
        ({}, {**ON, "cleanup.policy": "compact,delete"}, False),
        ({}, {**ON, "remote.log.copy.disable": "true"}, True),
        ({}, {**ON, "remote.log.copy.disable": "true", "local.retention.ms": "5"}, False),
        ({}, {**ON, "remote.copy.lag.ms": "6", "local.retention.ms": "5"}, False),
        (ON, {}, False),
        (ON, {"remote.log.delete.on.disable": "true"}, True),
    ],
)
def test_the_settings_follow_kafka(before: dict[str, str], after: dict[str, str], is_valid: bool) -> None:
    assert (tiering_error("t", before, after, {SYSTEM_ENABLE: "true"}) is None) == is_valid


def test_tiering_needs_a_bucket_and_a_topic_of_users() -> None:
    assert "remote.log.storage.url" in str(tiering_error("t", {}, ON, {}))
    assert tiering_error("__consumer_offsets", {}, ON, {SYSTEM_ENABLE: "true"}) is not None


def test_a_default_of_compaction_keeps_a_topic_from_being_tiered_but_does_not_reach_one_that_is() -> None:
    defaults = {SYSTEM_ENABLE: "true", "log.cleanup.policy": "compact,delete"}
    assert tiering_error("t", {}, ON, defaults) is not None and tiering_error("t", ON, ON, defaults) is None
    assert TopicConfig.resolve(ON, defaults).cleanup_policy == "delete"


def test_a_copy_can_be_tiered(cluster: MetadataCluster) -> None:
    assert not cluster.create_topic("copy", 1, 1, klamm_copy_of="source", remote_storage_enable="true").error_code
    assert cluster.image.topic_config("copy").tiered
