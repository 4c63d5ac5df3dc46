"""`klamm backup` and `klamm restore` between two clusters."""

import asyncio
import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import ANY

import pytest
from harness.folder_contents import contents_of
from harness.klamm_command import run_klamm
from harness.waiting import wait_for
from klamm.client import (
    Admin,
    AsyncAdmin,
    AsyncConsumer,
    ConfigResource,
    ConfigResourceType,
    Consumer,
    KafkaConfigurationError,
    NewTopic,
    Producer,
    TopicPartition,
)
from klamm.client.admin.security import ClientQuota
from klamm.deploy.local import LocalCluster
from klamm.operations.archive import backup as backing_up
from klamm.operations.archive import reader
from klamm.operations.archive.archive import Archive
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.manifest import VERSION
from klamm.operations.archive.restore import restore
from klamm.operations.archive.topic_copier import TopicCopier
from klamm.operations.archive.topic_restore import TopicRestore
from klamm.proto.access_control import (
    CLUSTER_NAME,
    AccessControlEntry,
    AccessControlFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from klamm.proto.copies import TOPIC_IDS
from klamm.proto.errors import (
    ClusterAuthorizationFailedError,
    SaslAuthenticationFailedError,
)
from klamm.proto.restores import RESTORES

RULE = AccessControlEntry(
    ResourceType.TOPIC, PatternType.LITERAL, "orders", "User:ann", "*", Operation.READ, Permission.ALLOW
)
QUOTAS = [
    ClientQuota({"ip": "10.0.0.1"}, {"connection_creation_rate": 5.0}),
    ClientQuota({"client-id": None, "user": "ann"}, {"producer_byte_rate": 1e6, "request_percentage": 12.5}),
]
SETTINGS = {"retention.ms": "1000000000000", "cleanup.policy": "compact"}
PERMISSIONS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}


def new_cluster() -> LocalCluster:
    often = {"log.retention.check.interval.ms": "100"}
    return LocalCluster(
        brokers=1, controllers=1, combined=True, broker_config=PERMISSIONS | often, controller_config=PERMISSIONS
    )


@pytest.fixture(scope="module")
def source() -> Iterator[str]:
    """The address of a cluster with records, aborted and deleted ones among them."""
    with new_cluster() as cluster:
        servers = cluster.bootstrap_servers
        with Admin(bootstrap_servers=servers) as admin:
            throttled = {"leader.replication.throttled.replicas": "*"}
            admin.create_topics([NewTopic("orders", 2, 1, topic_configs=SETTINGS | throttled), NewTopic("empty", 1, 1)])
            rate = {"leader.replication.throttled.rate": "1", "log.retention.bytes": "1000000000"}
            admin.alter_configs([ConfigResource(ConfigResourceType.BROKER, "", rate)])
            admin.create_acls([RULE])
            admin.set_password("ann", "secret")
            admin.set_password("ann", "secret", "SCRAM-SHA-256")
            admin.alter_client_quotas(QUOTAS)
        write(servers, range(50))
        with Producer(bootstrap_servers=servers, transactional_id="t") as producer:
            producer.begin_transaction()
            producer.send("orders", b"never", key=b"x", partition=0).get()  # an abort would drop it unsent
            producer.abort_transaction()
        write(servers, range(50, 100))
        with Admin(bootstrap_servers=servers) as admin:
            admin.alter_consumer_group_offsets("billing", {("orders", 0): 40, ("orders", 1): 25})
        yield servers


def write(servers: str, numbers: range) -> None:
    with Producer(bootstrap_servers=servers) as producer:
        for number in numbers:
            producer.send(
                "orders",
                b"%d" % number if number % 10 else None,
                key=b"key %d" % number,
                headers=[("n", b"%d" % number)],
                partition=number % 2,
                timestamp_ms=1_000_000 + number,
            )


def content(servers: str) -> dict[int, list[tuple[Any, ...]]]:
    """All records of `orders` by partition."""
    found: dict[int, list[tuple[Any, ...]]] = {0: [], 1: []}
    with Consumer(bootstrap_servers=servers, isolation_level="read_committed") as consumer:
        partitions = [TopicPartition("orders", number) for number in found]
        consumer.assign(partitions)
        consumer.seek_to_beginning()
        ends = consumer.end_offsets(partitions)
        while any(consumer.position(partition) < ends[partition] for partition in partitions):
            for partition, records in consumer.poll(1000).items():
                found[partition.partition] += [(r.offset, r.timestamp, r.key, r.value, r.headers) for r in records]
    return found


@pytest.mark.job("main-paths")
def test_everything_comes_back_and_nothing_twice(source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert asyncio.run(back_up(tmp_path, bootstrap_servers=source)).records == 100
    manifest = Archive(tmp_path).read()
    assert manifest is not None
    assert manifest.settings == {"log.retention.bytes": "1000000000"}  # a throttle is for moves that are in progress
    assert {topic.name: topic.settings for topic in manifest.topics} == {"orders": SETTINGS, "empty": {}}
    write(source, range(100, 110))
    assert asyncio.run(back_up(tmp_path, bootstrap_servers=source)).records == 10  # only what is new
    with new_cluster() as target:
        servers = target.bootstrap_servers
        fill = TopicRestore._fill

        async def fail_in_the_middle(*arguments: Any) -> int:
            if arguments[1].partition == 1:
                raise KeyboardInterrupt
            return await fill(*arguments)

        monkeypatch.setattr(TopicRestore, "_fill", fail_in_the_middle)
        with pytest.raises(KeyboardInterrupt):
            asyncio.run(restore(tmp_path, bootstrap_servers=servers))
        monkeypatch.undo()
        restored = asyncio.run(restore(tmp_path, bootstrap_servers=servers))
        assert (restored.records, restored.groups, restored.acls, restored.quotas) == (55, 1, 0, 2)
        assert restored.permissions_left_out == ["user 'ann'"], "the ACL came before the records"
        assert content(servers) == content(source)
        with Admin(bootstrap_servers=servers) as admin:
            offsets = {name: each.offset for name, each in admin.list_consumer_group_offsets("billing").items()}
            assert offsets == {TopicPartition("orders", 0): 40, TopicPartition("orders", 1): 25}
            assert admin.describe_acls() == [RULE]
            assert sorted(admin.describe_client_quotas(), key=len) == QUOTAS
            assert {topic.name: len(topic.partitions) for topic in admin.describe_topics()}["empty"] == 1
        assert asyncio.run(restore(tmp_path, bootstrap_servers=servers)).records == 0
        write(servers, range(1))
        with pytest.raises(KafkaConfigurationError, match="orders exists and has other records"):
            asyncio.run(restore(tmp_path, bootstrap_servers=servers))
        with pytest.raises(KafkaConfigurationError, match="backup of another cluster"):
            asyncio.run(back_up(tmp_path, bootstrap_servers=servers))


def test_a_deleted_topic_stays_in_the_backup(source: str, tmp_path: Path) -> None:
    def counted(topic: str) -> int:
        with Consumer(topic, bootstrap_servers=source, auto_offset_reset="earliest") as consumer:
            return len([record for _, record in zip(range(3), consumer, strict=False)])

    archive = tmp_path / "nightly"
    with Admin(bootstrap_servers=source) as admin, Producer(bootstrap_servers=source) as producer:
        admin.create_topics([NewTopic("customers", 1, 1), NewTopic("payments", 1, 1)])
        for topic in ("customers", "payments") * 3:
            producer.send(topic, b"one").get()
        admin.alter_consumer_group_offsets("care", {("customers", 0): 2, ("payments", 0): 1})
        asyncio.run(back_up(archive, bootstrap_servers=source))
        admin.delete_topics(["customers"])
        asyncio.run(back_up(archive, bootstrap_servers=source))  # the next night
        admin.alter_consumer_group_offsets("care", {("payments", 0): 3})  # goes on
        with pytest.raises(KafkaConfigurationError, match="choose another directory"):
            asyncio.run(back_up(archive, ["empty"], bootstrap_servers=source))
        with Consumer("customers", bootstrap_servers=source, group_id="care") as consumer:
            consumer.poll(timeout_ms=1000)
            with pytest.raises(KafkaConfigurationError, match="consumers of care are running"):
                asyncio.run(restore(archive, ["customers"], bootstrap_servers=source))
        assert "customers" not in {topic.name for topic in admin.describe_topics()}
        asyncio.run(restore(archive, ["customers", "payments"], bootstrap_servers=source))
        assert (counted("customers"), counted("payments")) == (3, 3)
        offsets = admin.list_consumer_group_offsets("care")
        assert (offsets["customers", 0].offset, offsets["payments", 0].offset) == (2, 3)
        manifest = Archive(archive).read()
        assert manifest is not None
        assert {"orders", "empty", "customers"} <= {topic.name for topic in manifest.topics}
        admin.delete_topics(["customers", "payments"])


def test_a_topic_that_was_created_again_leaves_the_old_one_in_the_backup(source: str, tmp_path: Path) -> None:
    def back_up_by_command() -> str:
        done = run_klamm("backup", str(tmp_path), "-t", "drafts", "-t", "empty", "--bootstrap-servers", source)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def archived(topic: str) -> list[bytes | None]:
        manifest = Archive(tmp_path).read()
        assert manifest is not None
        (folder,) = [each.folder for each in manifest.topics if each.name == topic]
        return [record.value for record in Archive(tmp_path).partition(folder, 0).records()]

    with Admin(bootstrap_servers=source) as admin, Producer(bootstrap_servers=source) as producer:
        for value in (b"first", b"second"):
            admin.create_topics([NewTopic("drafts", 1, 1)])
            producer.send("drafts", value).get()
            admin.alter_consumer_group_offsets(f"readers of the {value.decode()}", {("drafts", 0): 1})
            said = back_up_by_command()
            admin.delete_topics(["drafts"])
        (earlier,) = re.findall(r"drafts was created again, or has lost records.* as (drafts\.until-[-0-9]+)\.", said)
        assert (archived(earlier), archived("drafts")) == ([b"first"], [b"second"])
        asyncio.run(restore(tmp_path, [earlier, "drafts"], bootstrap_servers=source))
        assert list(admin.list_consumer_group_offsets("readers of the first")) == [TopicPartition(earlier, 0)]
        assert "created again" in back_up_by_command()  # a topic that was restored is a new one
        assert archived("drafts") == [b"second"]
        admin.delete_topics(["drafts", earlier])


def test_limits_of_a_topic_do_not_keep_its_records_from_coming_back(source: str, tmp_path: Path) -> None:
    large = b"x" * 3_000_000
    limits = {"max.message.bytes": "100000", "message.timestamp.before.max.ms": "1", "retention.ms": "1"}
    with Admin(bootstrap_servers=source) as admin:
        before = {"max.message.bytes": "4000000", "retention.ms": "-1"}
        admin.create_topics([NewTopic("strict", 1, 1, topic_configs=before)])
        with Producer(bootstrap_servers=source, max_request_size=4_000_000) as producer:
            producer.send("strict", large, timestamp_ms=1_000_000).get()
            producer.send("strict", b"small", timestamp_ms=1_000_000).get()
        asyncio.run(back_up(tmp_path, ["strict"], bootstrap_servers=source))
        admin.delete_topics(["strict"])
        manifest = Archive(tmp_path).read()
        assert manifest is not None
        (topic,) = manifest.topics  # limits are often changed later; and this cluster has one broker only
        Archive(tmp_path).write(replace(manifest, topics=[replace(topic, settings=limits, replication_factor=3)]))
        said: list[str] = []
        restoring = restore(
            tmp_path, ["strict"], said.append, fewer_replicas=True, allow_expiry=True, bootstrap_servers=source
        )
        assert asyncio.run(restoring).records == 2
        assert said[0] == "strict: the replication factor is 1, not 3: the cluster has no more brokers"
        resource = ConfigResource(ConfigResourceType.TOPIC, "strict")
        entries = admin.describe_configs([resource])[resource]
        assert {entry.name: entry.value for entry in entries if entry.source == "TOPIC"} == limits | {
            RESTORES: ANY,
            TOPIC_IDS: ANY,
        }
        with Consumer(bootstrap_servers=source) as consumer:
            partition = TopicPartition("strict", 0)
            while consumer.beginning_offsets([partition])[partition] < 2:  # until retention has deleted them
                time.sleep(0.05)
        assert asyncio.run(restore(tmp_path, ["strict"], bootstrap_servers=source)).records == 0  # none is missing
        admin.delete_topics(["strict"])


def test_an_interrupted_first_backup_can_be_restored_and_goes_on(
    source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def interrupt(*_: Any) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patched:
        patched.setattr(TopicCopier, "copy_all", interrupt)
        with pytest.raises(KeyboardInterrupt):
            asyncio.run(back_up(tmp_path, ["orders"], bootstrap_servers=source))
    manifest = Archive(tmp_path).read()
    assert manifest is not None
    assert [(topic.name, topic.is_complete) for topic in manifest.topics] == [("orders", False)]
    with new_cluster() as target:
        done = run_klamm("restore", str(tmp_path), "--bootstrap-servers", target.bootstrap_servers)
    assert done.returncode == 1
    assert "The last backup of orders was not finished" in " ".join(done.stdout.split())
    assert asyncio.run(back_up(tmp_path, ["orders"], bootstrap_servers=source)).records >= 100
    manifest = Archive(tmp_path).read()
    assert manifest is not None and manifest.topics[0].is_complete


def test_a_cluster_without_an_authorizer_gets_all_but_acls_on_request(source: str, tmp_path: Path) -> None:
    asyncio.run(back_up(tmp_path, ["orders"], bootstrap_servers=source))
    with LocalCluster(brokers=1, controllers=1, combined=True) as target:
        command = ("restore", str(tmp_path), "--bootstrap-servers", target.bootstrap_servers)
        refused = run_klamm(*command)
        assert refused.returncode != 0
        assert "--without-acls" in refused.stderr
        with Admin(bootstrap_servers=target.bootstrap_servers) as admin:
            assert admin.list_topics() == []
        done = run_klamm(*command, "--without-acls")
        assert done.returncode == 0
        assert "1 group, 0 ACLs, 2 quotas" in done.stdout
        assert "Left out 1 ACL," in done.stdout
        again = ("backup", str(tmp_path / "again"), "--with-credentials", "--bootstrap-servers")
        assert "No user has a password" in run_klamm(*again, target.bootstrap_servers).stdout


def test_two_backups_at_once_do_not_share_a_directory(
    source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    copy, describe = TopicCopier.copy_all, backing_up._describe

    async def begin_another_and_copy(*arguments: Any) -> Any:
        monkeypatch.setattr(TopicCopier, "copy_all", copy)
        with pytest.raises(KafkaConfigurationError, match="another backup is writing to"):
            await back_up(tmp_path, ["orders"], bootstrap_servers=source)
        return await copy(*arguments)

    async def finish_another_and_describe(*arguments: Any) -> Any:
        monkeypatch.setattr(backing_up, "_describe", describe)
        await back_up(tmp_path, ["orders", "empty"], bootstrap_servers=source)
        return await describe(*arguments)

    monkeypatch.setattr(TopicCopier, "copy_all", begin_another_and_copy)
    assert asyncio.run(back_up(tmp_path, ["orders"], bootstrap_servers=source)).records >= 100
    monkeypatch.setattr(backing_up, "_describe", finish_another_and_describe)
    with pytest.raises(KafkaConfigurationError, match="another backup has just written to"):
        asyncio.run(back_up(tmp_path, ["orders"], bootstrap_servers=source))


def test_a_backup_does_not_wait_for_records_that_cannot_come(
    source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    poll = AsyncConsumer.poll

    async def delete_and_poll(consumer: AsyncConsumer, *arguments: Any) -> Any:
        async with AsyncAdmin(bootstrap_servers=source) as admin:
            if "gone" in {topic.name for topic in await admin.describe_topics()}:
                await admin.delete_topics(["gone"])
        return await poll(consumer, *arguments)

    async def hear_nothing(*_: Any) -> dict[Any, Any]:
        return {}

    with Admin(bootstrap_servers=source) as admin, Producer(bootstrap_servers=source) as producer:
        admin.create_topics([NewTopic("gone", 1, 1)])
        producer.send("gone", b"record").get()
    monkeypatch.setattr(AsyncConsumer, "poll", delete_and_poll)
    copied = asyncio.run(back_up(tmp_path, ["gone", "orders"], bootstrap_servers=source))
    assert [reason.partition(":")[0] for reason in copied.skipped] == ["gone"]
    assert copied.records >= 100
    monkeypatch.setattr(AsyncConsumer, "poll", hear_nothing)
    monkeypatch.setattr(reader, "SILENT_S_MAX", 0)
    copied = asyncio.run(back_up(tmp_path / "silent", ["orders"], bootstrap_servers=source))
    assert sorted(copied.skipped) == [
        *(f"orders-{number}: its leader has sent nothing for 0 s" for number in (0, 1)),
        "the offsets of groups: they would be ahead of the records that are missing",
    ]


@pytest.mark.hole("19-restored-permissions")
def test_a_restore_brings_back_no_permissions_unasked(tmp_path: Path) -> None:
    with new_cluster() as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        servers = cluster.bootstrap_servers
        admin.create_acls([RULE])
        admin.set_password("ann", "secret")
        admin.alter_client_quotas(QUOTAS[:1])
        asyncio.run(back_up(tmp_path, with_credentials=True, bootstrap_servers=servers))
        admin.delete_acls([AccessControlFilter()])
        admin.delete_password("ann")
        lowered = ClientQuota(QUOTAS[0].entity, {"connection_creation_rate": 1.0})
        admin.alter_client_quotas([lowered])

        unasked = asyncio.run(restore(tmp_path, bootstrap_servers=servers))
        assert (admin.describe_acls(), admin.describe_user_scram_credentials()) == ([], [])
        assert admin.describe_client_quotas() == [lowered]
        asked = asyncio.run(restore(tmp_path, with_permissions=True, bootstrap_servers=servers))
        assert (admin.describe_acls(), admin.describe_client_quotas()) == ([RULE], QUOTAS[:1])
        assert asked.permissions_back == unasked.permissions_left_out == ["user 'ann'", f"ACL {str(RULE)!r}"]


def test_a_backup_in_another_format_is_refused_and_left_as_it_is(
    source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr("klamm.operations.archive.manifest.VERSION", VERSION + 1)
        asyncio.run(back_up(tmp_path, ["orders"], bootstrap_servers=source))
    before = contents_of(tmp_path)

    for operation in (back_up, restore):
        with pytest.raises(KafkaConfigurationError, match="another version"):
            asyncio.run(operation(tmp_path, bootstrap_servers=source))
    assert contents_of(tmp_path) == before


def test_users_log_in_with_their_old_passwords(source: str, tmp_path: Path) -> None:
    copied = asyncio.run(back_up(tmp_path, ["empty"], with_credentials=True, bootstrap_servers=source))
    assert copied.passwords == 1
    later = run_klamm("backup", str(tmp_path), "-t", "empty", "--bootstrap-servers", source)
    assert "credentials.json is from an earlier backup, and stays" in later.stdout
    with LocalCluster(brokers=1, controllers=1, combined=True, secure=True) as target:
        admin = target.client_settings("klamm", "admin")
        restored = asyncio.run(restore(tmp_path, with_permissions=True, **admin))
        assert (restored.passwords, restored.users) == (1, [])
        ann = admin | {"sasl_plain_username": "ann", "sasl_plain_password": "secret"}
        for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512"):
            with Admin(**ann | {"sasl_mechanism": mechanism}) as client:
                client.check_connection()
            with pytest.raises(SaslAuthenticationFailedError), Admin(**ann | {"sasl_plain_password": "x"}) as client:
                client.check_connection()
        with Admin(**ann) as client, pytest.raises(ClusterAuthorizationFailedError):
            client.export_scram_credentials(["ann"])
        with Admin(**admin) as client:
            client.set_password("ann", "newer")
        assert (
            asyncio.run(restore(tmp_path, with_permissions=True, **admin)).passwords == 0
        )  # a password that was changed stays
        with Admin(**ann | {"sasl_plain_password": "newer"}) as client:
            client.check_connection()
        manifest = Archive(tmp_path).read()
        assert manifest is not None
        Archive(tmp_path).write(replace(manifest, users=[]))  # ann was removed before the last backup
        with Admin(**admin) as client:
            for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512"):
                client.delete_password("ann", mechanism)
        assert asyncio.run(restore(tmp_path, with_permissions=True, **admin)).passwords == 0


def test_a_backup_without_some_permissions_says_what_it_lacks(tmp_path: Path) -> None:
    with LocalCluster(brokers=1, controllers=1, combined=True, secure=True) as cluster:
        app, settings = cluster.client_settings("klamm"), cluster.client_settings("klamm", "admin")
        with pytest.raises(
            ClusterAuthorizationFailedError, match=r"^User:\S+ needs .*needs the operations Describe and"
        ):
            asyncio.run(back_up(tmp_path, **app))
        assert not any(tmp_path.iterdir())
        with Admin(**settings) as admin, Producer(**settings) as producer:
            admin.create_topics([NewTopic("open", 1, 1), NewTopic("secret", 1, 1)])
            producer.send("open", b"record").get()
            producer.send("secret", b"record").get()
            permissions = {
                (ResourceType.CLUSTER, CLUSTER_NAME): (Operation.DESCRIBE, Operation.DESCRIBE_CONFIGS),
                (ResourceType.GROUP, "*"): (Operation.DESCRIBE,),
                (ResourceType.TOPIC, "*"): (Operation.DESCRIBE_CONFIGS,),
                (ResourceType.TOPIC, "open"): (Operation.READ,),
                (ResourceType.TOPIC, "secret"): (Operation.DESCRIBE,),
            }
            admin.create_acls(
                AccessControlEntry(kind, PatternType.LITERAL, name, "User:app", "*", operation, Permission.ALLOW)
                for (kind, name), operations in permissions.items()
                for operation in operations
            )
        copied = asyncio.run(back_up(tmp_path, **app))
        assert (copied.topics, copied.records) == (1, 1)
        assert [reason.partition(":")[0] for reason in copied.skipped] == ["secret"]
        with Admin(**settings) as admin:
            admin.create_topics([NewTopic("hidden", 1, 1)])
            admin.alter_consumer_group_offsets("hidden", {("open", 0): 1})
            admin.create_acls(
                AccessControlEntry(
                    kind, PatternType.LITERAL, "hidden", "User:app", "*", Operation.DESCRIBE, Permission.DENY
                )
                for kind in (ResourceType.TOPIC, ResourceType.GROUP)
            )
        copied = asyncio.run(back_up(tmp_path, **app))
        assert (copied.topics, copied.hidden_topics, copied.hidden_groups) == (1, 1, 1)
        assert asyncio.run(back_up(tmp_path / "chosen", ["open"], **app)).hidden_topics == 0


def test_a_damaged_backup_is_reported(source: str, tmp_path: Path) -> None:
    folder = tmp_path / "backup"
    asyncio.run(back_up(folder, ["orders"], bootstrap_servers=source))
    (path, *_) = Archive(folder).partition("orders", 0).files()
    data = bytearray(path.read_bytes())
    data[-5] ^= 1
    path.write_bytes(data)
    manifest = Archive(folder).read()
    assert manifest is not None
    assert [each.file for each in Archive(folder).damage(manifest.topics[0])] == [path.name]
    with pytest.raises(KafkaConfigurationError, match="has other files"):
        asyncio.run(back_up(folder / "topics", bootstrap_servers=source))
    with pytest.raises(KafkaConfigurationError, match="has no backup"):
        asyncio.run(restore(tmp_path, bootstrap_servers=source))


def own_settings(admin: Admin, topic: str) -> dict[str, str]:
    resource = ConfigResource(ConfigResourceType.TOPIC, topic)
    return {each.name: each.value for each in admin.describe_configs([resource])[resource] if each.source == "TOPIC"}


def test_a_topic_that_has_come_back_empty_gets_all_records(source: str, tmp_path: Path) -> None:
    """A client that asks for a deleted topic can create it again, with the usual limits."""
    limits = {"max.message.bytes": "4000000"}
    with Admin(bootstrap_servers=source) as admin:
        admin.create_topics([NewTopic("large", 1, 1, topic_configs=limits)])
        with Producer(bootstrap_servers=source, max_request_size=4_000_000) as producer:
            for value in (b"first", Random(0).randbytes(2_000_000), b"last"):
                producer.send("large", value).get()
        asyncio.run(back_up(tmp_path, ["large"], bootstrap_servers=source))
        admin.delete_topics(["large"])
        admin.create_topics([NewTopic("large", 1, 1, topic_configs={"retention.bytes": "1"})])
        assert asyncio.run(restore(tmp_path, ["large"], bootstrap_servers=source)).records == 3
        assert [note.ends for note in admin.describe_topics(["large"])[0].restores] == [(3,)]
        assert own_settings(admin, "large") == limits | {RESTORES: ANY, TOPIC_IDS: ANY}
        admin.delete_topics(["large"])


def test_a_topic_that_is_still_there_keeps_its_settings(source: str, tmp_path: Path) -> None:
    with Admin(bootstrap_servers=source) as admin:
        admin.create_topics([NewTopic("kept", 1, 1, topic_configs={"retention.ms": "3600000"})])
        with Producer(bootstrap_servers=source, transactional_id="marks") as producer, producer.transaction():
            producer.send("kept", b"record")
        wait_for(lambda: [each.offset for each in admin.list_offsets({("kept", 0): -1}).values() if each] == [2])
        asyncio.run(back_up(tmp_path, ["kept"], bootstrap_servers=source))
        admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, "kept", {"retention.ms": "7200000"})])
        assert asyncio.run(restore(tmp_path, ["kept"], bootstrap_servers=source)).records == 0
        assert own_settings(admin, "kept") == {"retention.ms": "7200000"}
        admin.delete_topics(["kept"])


@pytest.mark.parametrize("topics", [(), ("old",)], ids=["all", "one topic"])
def test_old_records_are_never_left_to_a_shorter_retention(
    topics: tuple[str, ...], source: str, tmp_path: Path
) -> None:
    """The topic had none of its own, but the cluster had one for all topics."""
    everywhere, old = ConfigResource(ConfigResourceType.BROKER, ""), ConfigResource(ConfigResourceType.TOPIC, "old")
    with Admin(bootstrap_servers=source) as admin:
        admin.create_topics([NewTopic("old", 1, 1)])
        asyncio.run(back_up(tmp_path, ["old"], bootstrap_servers=source))
        admin.delete_topics(["old"])
        manifest = Archive(tmp_path).read()
        assert manifest is not None
        (topic,) = manifest.topics
        kept = replace(topic, lifetime={**topic.lifetime, "retention.ms": "-1"})
        Archive(tmp_path).write(replace(manifest, topics=[kept], settings={"log.retention.ms": "-1"}))
        retentions = []

        def look(said: str) -> None:
            if said == "old: 0 records":
                entries = looking.submit(admin.describe_configs, [old]).result()[old]
                retentions.extend(each.value for each in entries if each.name == "retention.ms")

        with ThreadPoolExecutor() as looking:
            asyncio.run(restore(tmp_path, topics, look, bootstrap_servers=source))
        admin.alter_configs([ConfigResource(everywhere.resource_type, "", {"log.retention.ms": None})])
        admin.delete_topics(["old"])
    assert retentions == ["-1"]


@pytest.mark.parametrize("count_now", [3, 8], ids=["the log is shorter", "it has grown again"])
def test_a_log_that_was_truncated_is_copied_again(count_now: int, source: str, tmp_path: Path) -> None:
    """As after an unclean election: the same topic has other records at offsets that were copied."""
    with Admin(bootstrap_servers=source) as admin:
        for word, count in ((b"before", 5), (b"after", count_now)):
            admin.create_topics([NewTopic("cut", 1, 1)])
            with Producer(bootstrap_servers=source) as producer:
                for _ in range(count):
                    producer.send("cut", word)
            if (manifest := Archive(tmp_path).read()) is not None:
                same = replace(manifest.topics[0], topic_id=str(admin.describe_topics(["cut"])[0].topic_id))
                Archive(tmp_path).write(replace(manifest, topics=[same]))
            assert asyncio.run(back_up(tmp_path, ["cut"], bootstrap_servers=source)).records == count
            again = asyncio.run(back_up(tmp_path, ["cut"], bootstrap_servers=source))
            assert (again.records, again.renamed) == (0, {})
            admin.delete_topics(["cut"])
    manifest = Archive(tmp_path).read()
    assert manifest is not None
    values = [[each.value for each in Archive(tmp_path).partition(t.folder, 0).records()] for t in manifest.topics]
    assert values == [[b"after"] * count_now, [b"before"] * 5]
