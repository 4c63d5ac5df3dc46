"""Recorded journals of metadata.version 35 and 36: commands, each with a digest of how it was decided then.

    file      zlib of: journal*
    journal   (length u32, command, digest)* 0 u32        integers are big-endian

tests/unit/controller/decisions/test_old_journals.py applies them again. To record more commands, add them to `_play`,
and run this file with the Python of commit 334b51676, the last one whose newest level was 36:

    PYTHON -P tests/harness/old_journals.py tests/unit/controller/decisions/old_requests.bin
"""

import struct
import sys
import zlib
from collections.abc import Iterable, Iterator
from hashlib import sha256
from pathlib import Path
from typing import Final

from klamm.cluster.deleting_settings import DELETING_SETTINGS
from klamm.cluster.features import METADATA_VERSION
from klamm.cluster.group_settings import GROUP_CONFIG_KEYS
from klamm.cluster.topic_config import CLUSTER_CONFIG_KEYS, TOPIC_CONFIG_KEYS
from klamm.controller.decisions.state import Applied, ControllerState, apply
from klamm.node.settings.cluster_wide import OF_A_CONTROLLER
from klamm.node.settings.kafka_names import KAFKA_BROKER_SETTINGS
from klamm.proto.command_pb2 import ALTER_CONFIG_APPEND, ALTER_CONFIG_DELETE, ALTER_CONFIG_SUBTRACT, Command
from klamm.proto.metadata_pb2 import CONFIG_RESOURCE_BROKER, CONFIG_RESOURCE_GROUP, CONFIG_RESOURCE_TOPIC

DIGEST_SIZE: Final = 4
_LENGTH: Final = struct.Struct(">I")
_DAY_MS: Final = 86_400_000
_VALUES: Final = ("-3", "-2", "-1", "0", "1", "14", str(2**31), str(2**63), "true", "", "x")
"""They lie on both sides of most limits."""
_OWN_TOPICS: Final = ("__consumer_offsets", "__transaction_state", "__share_group_state", "_schemas")


def digest_of(applied: Applied) -> bytes:
    """The digest of a command's records and answer."""
    digest = sha256()
    for message in (*applied.records, applied.response):
        data = message.SerializeToString(deterministic=True)
        digest.update(_LENGTH.pack(len(data)) + data)
    return digest.digest()[:DIGEST_SIZE]


def read(path: Path) -> Iterator[list[tuple[bytes, bytes]]]:
    """Yields the journals: commands with their digests."""
    data, position = zlib.decompress(path.read_bytes()), 0
    journal: list[tuple[bytes, bytes]] = []
    while position < len(data):
        (length,) = _LENGTH.unpack_from(data, position)
        position += _LENGTH.size
        if not length:
            yield journal
            journal = []
            continue
        command, digest = data[position : position + length], data[position + length :][:DIGEST_SIZE]
        journal.append((command, digest))
        position += length + DIGEST_SIZE


def write(path: Path, journals: Iterable[list[tuple[bytes, bytes]]]) -> None:
    """Replaces the file."""
    data = bytearray()
    for journal in journals:
        for command, digest in journal:
            data += _LENGTH.pack(len(command)) + command + digest
        data += _LENGTH.pack(0)
    path.write_bytes(zlib.compress(bytes(data), 9))


class _Recorder:
    """Applies commands to a new cluster of one level, and keeps them."""

    def __init__(self, level):
        self.level = level
        self.state = ControllerState.empty()
        self.journal = []

    def run(self, **fields):
        number = len(self.journal) + 1
        stamps = {"request_id": number.to_bytes(16), "seed": number, "decision_version": self.level}
        command = Command(controller_epoch=1, **stamps | fields).SerializeToString(deterministic=True)
        applied = apply(self.state, command)
        self.journal.append((command, digest_of(applied)))
        self.state = applied.state

    def broker(self, broker_id):
        return {"broker_id": broker_id, "broker_epoch": self.state.image.brokers[broker_id].broker_epoch}

    def start_broker(self, broker_id):
        endpoints = [{"name": "GRPC", "host": "localhost", "port": 9190 + broker_id}]
        ids = {"broker_id": broker_id, "incarnation_id": broker_id.to_bytes(16), "log_dir_id": broker_id.to_bytes(16)}
        self.run(register_broker={**ids, "endpoints": endpoints, "previous_broker_epoch": -1, "metadata_version": 36})
        self.run(unfence_broker=self.broker(broker_id))

    def create(self, name, configs=None, replicas=-1):
        topic = {"name": name, "num_partitions": 1, "replication_factor": replicas, "configs": configs}
        self.run(create_topics={"topics": [topic]})

    def alter(self, kind, name, configs, operation=0, replace=False):
        changes = [{"name": key, "value": value, "operation": operation} for key, value in configs.items()]
        resource = {"resource_type": kind, "resource_name": name, "configs": changes, "replace": replace}
        self.run(incremental_alter_configs={"resources": [resource]}, principal="User:admin", client_host="::1")

    def publish(self, broker_id, settings):
        self.run(broker_file={**self.broker(broker_id), "settings": settings})


def _play(level):
    """Returns a journal with accepted and refused commands of the kinds that users and the nodes' files cause."""
    cluster = _Recorder(level)
    cluster.run(become_controller={"controller_epoch": 1, "proposed_cluster_id": "A" * 22})
    cluster.start_broker(1)
    cluster.create("early")
    cluster.create("too-early", replicas=3)
    cluster.start_broker(2)
    cluster.start_broker(3)
    for part in (_every_setting, _lifetimes, _tiering, _files, _access, _operations):
        part(cluster)
    return cluster.journal


def _every_setting(cluster):
    of_brokers = sorted(
        {*CLUSTER_CONFIG_KEYS, *KAFKA_BROKER_SETTINGS, "group.share.auto.offset.reset", "group.share.isolation.level"}
    )
    for kind, name, keys, values in (
        (CONFIG_RESOURCE_TOPIC, "early", [*TOPIC_CONFIG_KEYS, "retention.m", "klamm.queue", "zzz"], _VALUES),
        (
            CONFIG_RESOURCE_GROUP,
            "billing",
            [*GROUP_CONFIG_KEYS, "share.x", "zzz"],
            (*_VALUES, "earliest", "read_committed"),
        ),
        (CONFIG_RESOURCE_BROKER, "", CLUSTER_CONFIG_KEYS, _VALUES),
        (CONFIG_RESOURCE_BROKER, "1", of_brokers, ("1",)),
    ):
        for key in keys:
            for value in values:
                cluster.alter(kind, name, {key: value})
            if key in cluster.state.image.configs.get((kind, name), {}):
                cluster.alter(kind, name, {key: None}, ALTER_CONFIG_DELETE)


def _lifetimes(cluster):
    for name in (*_OWN_TOPICS, "customers"):
        cluster.create(name, {"cleanup.policy": "compact"})
        cluster.run(create_partitions={"topics": [{"name": name, "count": 2}]})
        cluster.run(create_partitions={"topics": [{"name": name, "count": 1}]})
        cluster.alter(CONFIG_RESOURCE_TOPIC, name, {"cleanup.policy": "delete"}, ALTER_CONFIG_APPEND)
        cluster.alter(CONFIG_RESOURCE_TOPIC, name, {"cleanup.policy": "compact"}, ALTER_CONFIG_SUBTRACT)
        cluster.alter(CONFIG_RESOURCE_TOPIC, name, {"cleanup.policy": "compact"})
        cluster.alter(CONFIG_RESOURCE_TOPIC, name, {"cleanup.policy": "delete", "retention.ms": "1"})
        cluster.alter(CONFIG_RESOURCE_TOPIC, name, {"cleanup.policy": "compact"})
        cluster.alter(CONFIG_RESOURCE_TOPIC, name, {"segment.ms": "1000"}, replace=True)
        cluster.alter(CONFIG_RESOURCE_TOPIC, name, {"cleanup.policy": "compact"})
        cluster.alter(CONFIG_RESOURCE_TOPIC, name, {"cleanup.policy": None}, ALTER_CONFIG_DELETE)
        cluster.run(delete_topics={"topics": [{"name": name}]})
        cluster.run(delete_topics={"topics": [{"name": name}]})
        cluster.create(name, {"cleanup.policy": "delete"})
    cluster.create("late", {"min.compaction.lag.ms": str(30 * _DAY_MS)})
    cluster.create("conflict", {"min.compaction.lag.ms": "6", "max.compaction.lag.ms": "5"})
    cluster.create("unknown", {"klamm.queue": "true"})
    cluster.alter(CONFIG_RESOURCE_TOPIC, "late", {"max.compaction.lag.ms": str(7 * _DAY_MS)})
    cluster.alter(CONFIG_RESOURCE_TOPIC, "late", {"klamm.delays.paused": "true"})
    cluster.alter(CONFIG_RESOURCE_TOPIC, "late", {}, replace=True)


def _tiering(cluster):
    """These decisions depend on the default of retention.ms."""
    tiered = {"remote.storage.enable": "true"}
    cluster.create("no-bucket", tiered)
    cluster.publish(1, {"remote.log.storage.system.enable": "true"})
    for number, configs in enumerate(
        [
            {},
            {"retention.ms": "-1"},
            {"retention.ms": "-1", "remote.copy.lag.ms": str(8 * _DAY_MS)},
            {"retention.ms": "-1", "remote.log.copy.disable": "true"},
            {"local.retention.ms": "-1"},
            {"local.retention.ms": str(7 * _DAY_MS)},
            {"local.retention.ms": str(8 * _DAY_MS)},
            {"remote.copy.lag.ms": str(8 * _DAY_MS)},
            {"remote.log.copy.disable": "true"},
            {"remote.log.copy.disable": "true", "local.retention.ms": str(7 * _DAY_MS)},
            {"cleanup.policy": "compact"},
        ]
    ):
        cluster.create(f"tiered-{number}", tiered | configs)
        cluster.alter(CONFIG_RESOURCE_TOPIC, "tiered-0", tiered | configs, replace=True)
    for key in ("first", "second"):
        cluster.run(set_bucket_marker={**cluster.broker(1), "key": key})


def _files(cluster):
    """Broker 3 has replicas and publishes last, so until then the values for an unknown file are in force."""
    new = ("log.cleaner.max.compaction.lag.ms", "group.share.auto.offset.reset", "offsets.topic.replication.factor")
    for broker_id in (2, 3):
        for key in (*DELETING_SETTINGS, *OF_A_CONTROLLER.keys, *new):
            for value in _VALUES:
                cluster.publish(broker_id, {key: value})
                if broker_id == 3:
                    cluster.run(controller_file={"settings": {key: value}})
        cluster.publish(broker_id, {"offsets.retention.minutes": "10080", "protection:acls": "true"})


def _access(cluster):
    entry = {"resource_type": 2, "pattern_type": 3, "resource_name": "early", "principal": "User:alice", "host": "*"}
    allow, deny = entry | {"operation": 2, "permission": 3}, entry | {"operation": 4, "permission": 2}
    cluster.run(create_acls={"entries": [allow, deny, allow | {"principal": "User:bob"}]})
    cluster.run(create_acls={"entries": [allow | {"principal": "alice"}, allow | {"operation": 1}]})
    user = {"user": "alice", "mechanism": 1}
    keys = {"salt": b"s", "stored_key": b"k" * 32, "server_key": b"v" * 32}
    for iterations in (1, 4096):
        upsertion = user | keys | {"iterations": iterations}
        cluster.run(alter_scram_credentials={"upsertions": [upsertion], "proposed_secret": b"a" * 32})
    for secret in (b"b" * 32, b""):
        cluster.run(replace_secret={"secret": secret})
    for _ in range(2):
        cluster.run(alter_scram_credentials={"deletions": [user], "proposed_secret": b"c" * 32})
    everything = {"resource_type": 1, "pattern_type": 1, "operation": 1, "permission": 1}
    for wanted in ({}, everything | {"principal": "User:alice"}, everything):
        cluster.run(delete_acls={"filters": [wanted]})


def _operations(cluster):
    for broker_id in (3, 9):
        cluster.run(set_broker_maintenance={"broker_id": broker_id, "in_maintenance": True})
    cluster.run(fence_brokers={"brokers": [cluster.broker(3)]})
    for broker_id in (3, 9):
        cluster.run(unregister_broker={"broker_id": broker_id})
    for _ in range(2):
        cluster.run(update_features={"metadata_version": 36}, decision_version=36)


if __name__ == "__main__":
    assert METADATA_VERSION == 36, "only a build that has written such journals can record them"
    write(Path(sys.argv[1]), [_play(35), _play(36)])
