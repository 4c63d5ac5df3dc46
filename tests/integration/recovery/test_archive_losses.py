"""What can keep records from a backup or a restore: retention, compaction, elections, lost files. None is silent."""

import asyncio
import shutil
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import ANY

import kafka
import pytest
from harness.klamm_command import run_klamm
from klamm.client import Admin, AsyncConsumer, ConfigResource, ConfigResourceType, NewTopic, Producer, TopicPartition
from klamm.deploy.local import LocalCluster
from klamm.operations.archive.archive import Archive
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.manifest import Manifest
from klamm.operations.archive.restore import restore
from klamm.proto.access_control import AccessControlEntry, Operation, PatternType, Permission, ResourceType
from klamm.proto.copies import TOPIC_IDS
from klamm.proto.restores import RESTORES

EVERYWHERE = ConfigResource(ConfigResourceType.BROKER, "")


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    settings = {
        "log.retention.check.interval.ms": "50",
        "log.cleaner.backoff.ms": "50",
        "transaction.state.log.num.partitions": "1",
        "transaction.state.log.min.isr": "1",
    }
    with LocalCluster(brokers=2, controllers=1, broker_config=settings) as running:
        yield running


@pytest.fixture
def servers(cluster: LocalCluster) -> str:
    return cluster.bootstrap_servers


@pytest.fixture
def admin(servers: str) -> Iterator[Admin]:
    with Admin(bootstrap_servers=servers) as opened:
        yield opened


def write(servers: str, topic: str, values: list[bytes | None], **fields: Any) -> None:
    """Each record is a batch of its own."""
    with Producer(bootstrap_servers=servers) as producer:
        for value in values:
            producer.send(topic, value, **fields).get()


def delete_records(cluster: LocalCluster, topic: str, before: int) -> None:
    with closing(kafka.KafkaAdminClient(bootstrap_servers=cluster.kafka_bootstrap_servers.split(","))) as admin:
        admin.delete_records({kafka.TopicPartition(topic, 0): before})


def archived(folder: Path) -> list[list[bytes | None]]:
    """The values of each topic."""
    manifest = Archive(folder).read()
    assert manifest is not None
    return [[each.value for each in Archive(folder).partition(topic.folder, 0).records()] for topic in manifest.topics]


def settings_of(admin: Admin, resource: ConfigResource) -> dict[str, str]:
    return {entry.name: entry.value for entry in admin.describe_configs([resource])[resource]}


def said_by(*arguments: str, servers: str, exit_code: int = 0) -> str:
    done = run_klamm(*arguments, "--bootstrap-servers", servers)
    assert done.returncode == exit_code, done.stderr
    return " ".join(done.stdout.split())


def test_a_backup_that_retention_overtakes_copies_the_rest_and_counts_the_gap(
    cluster: LocalCluster, servers: str, admin: Admin, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    admin.create_topics([NewTopic("overtaken", 1, 1)])
    values: list[bytes | None] = [b"%d" % number for number in range(10)]
    write(servers, "overtaken", values)
    beginning_offsets = AsyncConsumer.beginning_offsets

    async def delete_afterwards(consumer: AsyncConsumer, partitions: Any) -> Any:
        starts = await beginning_offsets(consumer, partitions)
        delete_records(cluster, "overtaken", 4)
        return starts

    monkeypatch.setattr(AsyncConsumer, "beginning_offsets", delete_afterwards)
    copied = asyncio.run(back_up(tmp_path, ["overtaken"], bootstrap_servers=servers))
    assert (archived(tmp_path), copied.missed, copied.skipped) == ([values[4:]], 4, [])


def test_a_restore_leaves_the_retention_of_other_topics_alone(servers: str, admin: Admin, tmp_path: Path) -> None:
    admin.create_topics([NewTopic("short", 1, 1), NewTopic("ledger", 1, 1)])
    asyncio.run(back_up(tmp_path, ["short"], bootstrap_servers=servers))
    admin.delete_topics(["short"])
    manifest, before = Archive(tmp_path).read(), settings_of(admin, EVERYWHERE)
    assert manifest is not None
    Archive(tmp_path).write(replace(manifest, settings={"log.retention.ms": "60000"}))  # set after the topic was gone
    said = said_by("restore", str(tmp_path), servers=servers)
    assert settings_of(admin, EVERYWHERE) == before
    assert settings_of(admin, ConfigResource(ConfigResourceType.TOPIC, "short"))["retention.ms"] == "-1"
    assert f"klamm configs alter --bootstrap-servers {servers} log.retention.ms=60000" in said


def test_a_restore_does_not_take_a_cluster_for_empty_if_acls_may_hide_its_topics(tmp_path: Path) -> None:
    archive = Archive(tmp_path)
    archive.write(Manifest("another", "2026-01-01T00:00:00+00:00", settings={"log.retention.ms": "60000"}))
    permissions = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found": "true",
    }
    with LocalCluster(1, 1, combined=True, broker_config=permissions, controller_config=permissions) as target:
        with Admin(bootstrap_servers=target.bootstrap_servers) as admin:
            rule = AccessControlEntry(
                ResourceType.TOPIC, PatternType.PREFIXED, "team-", "User:ann", "*", Operation.ALL, Permission.ALLOW
            )
            admin.create_acls([rule])
        restored = asyncio.run(restore(tmp_path, bootstrap_servers=target.bootstrap_servers))
    assert restored.settings_left_out == {"log.retention.ms": "60000"}


def test_a_topic_keeps_its_cleanup_policy_in_a_cluster_with_another_default(
    servers: str, admin: Admin, tmp_path: Path
) -> None:
    topic = ConfigResource(ConfigResourceType.TOPIC, "events")
    admin.create_topics([NewTopic("events", 1, 1)])
    asyncio.run(back_up(tmp_path, ["events"], bootstrap_servers=servers))
    defaults = {"log.cleanup.policy": "compact", "log.retention.hours": "1"}
    with LocalCluster(brokers=1, controllers=1, combined=True, broker_config=defaults) as target:
        asyncio.run(restore(tmp_path, bootstrap_servers=target.bootstrap_servers))
        with Admin(bootstrap_servers=target.bootstrap_servers) as other:
            own = {each.name: each.value for each in other.describe_configs([topic])[topic] if each.source == "TOPIC"}
    assert own == {"cleanup.policy": "delete", "retention.ms": "-1", RESTORES: ANY, TOPIC_IDS: ANY}


def test_records_that_came_and_went_between_two_backups_are_counted_once(
    cluster: LocalCluster, servers: str, admin: Admin, tmp_path: Path
) -> None:
    admin.create_topics([NewTopic("fleeting", 1, 1)])
    asyncio.run(back_up(tmp_path, ["fleeting"], bootstrap_servers=servers))
    write(servers, "fleeting", [b"gone"] * 3)
    delete_records(cluster, "fleeting", 3)
    assert [asyncio.run(back_up(tmp_path, ["fleeting"], bootstrap_servers=servers)).missed for _ in range(2)] == [3, 0]


@pytest.mark.parametrize(("topic", "exit_code"), [("clicks", 1), ("counter-by-user-repartition", 0)])
def test_only_the_backup_that_finds_a_gap_fails(
    cluster: LocalCluster, servers: str, admin: Admin, tmp_path: Path, topic: str, exit_code: int
) -> None:
    command = ("backup", str(tmp_path / "nightly"), "--topic", topic, "--bootstrap-servers", servers)
    admin.create_topics([NewTopic(topic, 1, 1)])
    assert run_klamm(*command).returncode == 0
    write(servers, topic, [b"gone"] * 3)
    delete_records(cluster, topic, 3)

    with_gap = run_klamm(*command)
    assert with_gap.returncode == exit_code
    assert (f"{topic}: 3 offsets" in with_gap.stderr) == bool(exit_code)
    assert run_klamm(*command).returncode == 0


def test_records_that_retention_deletes_again_are_named_and_can_be_kept(
    servers: str, admin: Admin, tmp_path: Path
) -> None:
    topic, partition = ConfigResource(ConfigResourceType.TOPIC, "aged"), TopicPartition("aged", 0)
    admin.create_topics([NewTopic("aged", 1, 1, topic_configs={"retention.ms": "-1"})])
    write(servers, "aged", [b"old"], timestamp_ms=1_000_000)
    asyncio.run(back_up(tmp_path, ["aged"], bootstrap_servers=servers))
    admin.delete_topics(["aged"])
    manifest = Archive(tmp_path).read()
    assert manifest is not None
    Archive(tmp_path).write(replace(manifest, topics=[replace(manifest.topics[0], settings={"retention.ms": "1"})]))
    refused = run_klamm("restore", str(tmp_path), "-t", "aged", "--bootstrap-servers", servers)
    assert (refused.returncode, "--keep-records" in refused.stderr, "aged" in admin.list_topics()) == (2, True, False)
    assert "aged: 1 of 1 record" in said_by("restore", str(tmp_path), "-t", "aged", "--allow-expiry", servers=servers)
    while [each.offset for each in admin.list_offsets({partition: -2}).values() if each] == [0]:
        time.sleep(0.02)
    admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, "aged", {"retention.ms": "-1"})])
    said = said_by("restore", str(tmp_path), "-t", "aged", servers=servers, exit_code=1)
    assert "delete the topic, and restore it with" in said
    admin.delete_topics(["aged"])
    said = said_by("restore", str(tmp_path), "-t", "aged", "--keep-records", servers=servers)
    assert "retention" not in said.lower()
    assert settings_of(admin, topic)["retention.ms"] == "-1"


@pytest.mark.parametrize(("kept_ms", "is_missed"), [("1", True), ("86400000", False)])
def test_a_backup_copies_a_partition_afresh_only_if_it_has_missed_a_tombstone(
    kept_ms: str, is_missed: bool, servers: str, admin: Admin, tmp_path: Path
) -> None:
    name = f"keys-{kept_ms}"
    nightly = ("backup", str(tmp_path / "nightly"), "--topic", name)
    eager = {"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"}
    admin.create_topics([NewTopic(name, 1, 1, topic_configs={**eager, "delete.retention.ms": kept_ms})])
    write(servers, name, [b"secret"], key=b"ann")
    assert "afresh" not in said_by(*nightly, servers=servers)
    write(servers, name, [b"newer", None], key=b"ann")
    for number in range(1_000):  # until compaction has been there
        write(servers, name, [b"other"], key=b"bob")
        asyncio.run(back_up(tmp_path / str(number), [name], bootstrap_servers=servers))
        values = archived(tmp_path / str(number))[0]
        if b"newer" not in values and not (is_missed and None in values):
            break

    said = said_by(*nightly, servers=servers)

    assert (f"removed tombstones: {name}-0" in said) == is_missed
    assert "has lost records" not in said  # compaction truncates no log
    (values,) = archived(tmp_path / "nightly")
    assert [value for value in values if value != b"other"] == ([] if is_missed else [b"secret", None])
    admin.delete_topics([name])
    assert "deleted keys" not in said_by("restore", *nightly[1:], servers=servers)


def test_a_lost_file_is_noticed_by_both_commands(
    cluster: LocalCluster, servers: str, admin: Admin, tmp_path: Path
) -> None:
    admin.create_topics([NewTopic("filed", 1, 1)])
    for value in (b"first", b"second"):
        write(servers, "filed", [value])
        asyncio.run(back_up(tmp_path, ["filed"], bootstrap_servers=servers))
    Archive(tmp_path).partition("filed", 0).files()[0].write_bytes(b"")
    write(servers, "filed", [b"third"])
    shutil.copytree(tmp_path, unrepaired := tmp_path.with_name(f"{tmp_path.name}-unrepaired"))
    delete_records(cluster, "filed", 1)
    copied = asyncio.run(back_up(tmp_path, ["filed"], bootstrap_servers=servers))
    lost = f"filed-0: offsets 0 to 0 (file {0:020d}.log)"
    assert (copied.lost, copied.records) == ([lost], 1)
    admin.delete_topics(["filed"])
    assert "has lost files of filed" in said_by("restore", str(unrepaired), "-t", "filed", servers=servers, exit_code=1)
    admin.delete_topics(["filed"])
    assert lost in said_by("restore", str(tmp_path), "-t", "filed", servers=servers, exit_code=1)


def test_offsets_of_groups_without_a_coordinator_stay_in_the_backup(tmp_path: Path) -> None:
    settings = {"offsets.topic.replication.factor": "1", "offsets.topic.num.partitions": "2"}
    with LocalCluster(brokers=2, controllers=1, broker_config=settings) as cluster:
        servers = cluster.bootstrap_servers
        with Admin(bootstrap_servers=servers) as admin:
            admin.create_topics([NewTopic("read", replica_assignments={0: [1]})])
            for group_id in "ab":  # one in each partition
                admin.alter_consumer_group_offsets(group_id, {("read", 0): 0})
        asyncio.run(back_up(tmp_path, bootstrap_servers=servers))
        cluster.stop_node(2)
        write(servers, "read", [b"new"])
        copied = asyncio.run(back_up(tmp_path, bootstrap_servers=servers, request_timeout_ms=4_000))
    manifest = Archive(tmp_path).read()
    assert manifest is not None
    assert (sorted(manifest.groups), manifest.topics[0].has_old_offsets) == (["a", "b"], True)
    assert copied.skipped[0].startswith("the offsets of groups") and "no broker serves" in copied.skipped[0]


def test_an_unclean_election_is_noticed_if_a_marker_has_taken_the_place_of_the_last_record(
    cluster: LocalCluster, servers: str, admin: Admin, tmp_path: Path
) -> None:
    partition = TopicPartition("elected", 0)
    admin.create_topics([NewTopic("elected", 1, 2, topic_configs={"min.insync.replicas": "1"})])
    leader = cluster.leader_of("elected")
    assert leader is not None
    cluster.stop_node(3 - leader)
    write(servers, "elected", [b"lost", b"lost, too"])
    asyncio.run(back_up(tmp_path, ["elected"], bootstrap_servers=servers))
    cluster.kill(leader)
    cluster.start_node(3 - leader)
    cluster.wait_until(lambda *_: cluster.leader_of("elected") is None)
    admin.elect_leaders([partition], unclean=True)
    cluster.start_node(leader)
    with Producer(bootstrap_servers=servers, transactional_id="after") as producer, producer.transaction():
        producer.send("elected", b"committed")
    while [each.offset for each in admin.list_offsets({partition: -1}).values() if each] != [2]:  # with the marker
        time.sleep(0.02)
    write(servers, "elected", [b"plain"])
    copied = asyncio.run(back_up(tmp_path, ["elected"], bootstrap_servers=servers))
    assert list(copied.renamed) == ["elected"]
    assert archived(tmp_path) == [[b"committed", b"plain"], [b"lost", b"lost, too"]]
