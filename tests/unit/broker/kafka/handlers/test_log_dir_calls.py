"""AlterReplicaLogDirs and DescribeLogDirs on a broker with several log directories."""

import asyncio
import logging
from types import SimpleNamespace
from typing import Any

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.kafka_handlers import Handlers, versions_of
from harness.metadata_cluster import MetadataCluster
from harness.several_disks import filled, registered
from kio.schema.errors import ErrorCode
from klamm.broker.access.client import Client
from klamm.broker.rpc.admin import AdminCalls
from klamm.broker.security.identity import ClientIdentity
from klamm.proto.broker_pb2 import AlterReplicaLogDirsRequest


@pytest.mark.parametrize("version", versions_of("alter_replica_log_dirs"))
def test_a_move_is_answered_for_each_replica_and_shown_as_a_future_log(version: int) -> None:
    disk = FakeFileSystem()
    registered(disk, "/a", "/b", "/dead")
    disk.crash()
    disk.dead_folders.add("/dead")
    dirs = registered(disk, "/a", "/b", "/dead")
    filled(dirs, 3)
    replicas: Any = SimpleNamespace(partitions=SimpleNamespace(get=lambda *_: None))
    cluster = MetadataCluster()
    cluster.become_controller()
    cluster.start_brokers(1)
    cluster.create_topic("t", 4, 1)
    handlers = Handlers(cluster, log_dirs=dirs, replica_manager=replicas)
    wanted = {"/b": (0, 1, 4), "/none": (2,), "/dead": (3,)}
    asked = [{"path": path, "topics": [{"name": "t", "partitions": numbers}]} for path, numbers in wanted.items()]
    (topic,) = handlers.ask("alter_replica_log_dirs", version, dirs=asked).results
    assert [each.error_code for each in topic.partitions] == [
        ErrorCode.none,
        ErrorCode.replica_not_available,
        ErrorCode.unknown_topic_or_partition,
        ErrorCode.log_dir_not_found,
        ErrorCode.kafka_storage_error,
    ]
    missing = [{"path": "/b", "topics": [{"name": "missing", "partitions": (0,)}]}]
    (topic,) = handlers.ask("alter_replica_log_dirs", version, dirs=missing).results
    assert topic.partitions[0].error_code is ErrorCode.unknown_topic_or_partition
    source, target, dead = handlers.ask("describe_log_dirs", topics=None).results
    (current,), (future,) = source.topics[0].partitions, target.topics[0].partitions
    assert (current.is_future_key, future.is_future_key, future.partition_size, future.offset_lag) == (
        False,
        True,
        0,
        3,
    )
    assert (dead.log_dir, dead.error_code, dead.topics) == ("/dead", ErrorCode.kafka_storage_error, ())


def test_a_move_to_another_disk_leaves_a_line_at_both_listeners(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    dirs = registered(FakeFileSystem(), "/a", "/b")
    asked = [{"path": "/b", "topics": [{"name": "t", "partitions": (4,)}]}]
    Handlers(MetadataCluster(), log_dirs=dirs).ask("alter_replica_log_dirs", dirs=asked)
    authorizer: Any = None
    context: Any = None
    client = SimpleNamespace(
        allows=lambda *_: True, permissions=Client(ClientIdentity("User:ann", "10.0.0.7"), authorizer)
    )
    parts = SimpleNamespace(seen_by=lambda _: client, replica_manager=SimpleNamespace(log_dirs=dirs))
    calls: Any = SimpleNamespace(_parts=parts)
    request = AlterReplicaLogDirsRequest(replicas=[{"topic": "t", "partition": 4, "log_dir": "/b"}])
    asyncio.run(AdminCalls.AlterReplicaLogDirs(calls, request, context))
    kafka, grpc = (line for line in caplog.messages if line.startswith("changed"))
    what = "what=move_to_disk_requested topic='t' partition=4 log_dir='/b'"
    assert kafka.endswith(what) and grpc == f"changed principal='User:ann' host=10.0.0.7 {what}"
