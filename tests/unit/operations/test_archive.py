"""What a backup keeps of passwords: for its owner only, and only as long as users have them."""

import asyncio
import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from harness.fake_broker import FakeCluster
from klamm.client import AsyncAdmin, AsyncConsumer, AsyncProducer, NewTopic
from klamm.client.admin.security import StoredCredential
from klamm.operations.archive.archive import CREDENTIALS, Archive
from klamm.operations.archive.copied import Copied
from klamm.operations.archive.manifest import ArchivedTopic, Damage, Manifest
from klamm.operations.archive.reader import Reader
from klamm.operations.archive.topic_copier import TopicCopier
from klamm.operations.archive.topic_watch import TopicWatch
from klamm.proto.errors import KafkaConfigurationError

NOW = "2030-01-31T12:00:00+00:00"
ANN = StoredCredential("ann", "SCRAM-SHA-256", 4096, b"salt", b"stored" * 5, b"server" * 5)


def test_only_the_owner_can_read_what_is_stored_of_passwords(tmp_path: Path) -> None:
    archive = Archive(tmp_path / "backup")
    archive.create()
    older = tmp_path / "backup" / f"{CREDENTIALS}.part"  # of a backup that was killed
    older.touch(mode=0o666)
    archive.write_credentials([ANN])
    archive.write(Manifest("id", NOW, users=["ann"]))
    assert archive.read_credentials() == [ANN]
    modes = {path.name: path.stat().st_mode & 0o777 for path in (tmp_path / "backup").iterdir()}
    assert modes == {CREDENTIALS: 0o600, "cluster.json": 0o600}
    assert "stored" not in repr(ANN)


def test_credentials_are_removed_when_nobody_has_any(tmp_path: Path) -> None:
    archive = Archive(tmp_path)
    archive.write_credentials([ANN])
    archive.write_credentials([])
    assert archive.read_credentials() == []
    assert list(tmp_path.iterdir()) == []


async def test_partitions_without_a_leader_hold_up_no_backup(tmp_path: Path) -> None:
    await asyncio.to_thread(tmp_path.chmod, 0o755)  # it was there before
    copied = Copied()
    async with FakeCluster() as cluster:
        servers = {"bootstrap_servers": cluster.bootstrap_servers}
        async with AsyncAdmin(**servers) as admin, AsyncProducer(**servers) as producer:
            await admin.create_topics([NewTopic("orders", 2)])
            await producer.send_and_wait("orders", b"record", partition=1)
            cluster.topics["orders"][1][0].leader = None
            (topic,) = await admin.describe_topics(["orders"])
        async with AsyncAdmin(**servers) as admin, AsyncConsumer(**servers) as consumer:
            known = ArchivedTopic(
                "orders", str(topic.topic_id), 2, 1, {}, "orders", lifetime={"cleanup.policy": "delete"}
            )
            reader = Reader(admin, consumer, consumer)
            logs = {"orders": await reader.current_logs(topic)}
            copier = TopicCopier(
                Archive(tmp_path),
                Manifest("cluster", NOW, [known]),
                reader,
                logs,
                {},
                copied,
                TopicWatch(admin),
                None,
            )
            await copier.copy_all([topic], {}, print)
    assert (copied.records, copied.skipped) == (1, ["orders-0: it has no leader"])
    (records,) = await asyncio.to_thread(lambda: list(tmp_path.rglob("*.log")))
    assert records.stat().st_mode & 0o777 == 0o600, "only the owner may read them"
    assert (tmp_path / "topics").stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize("part", [{"acls": [{"resource_type": "Topic"}]}, {"quotas": [{"entity": 5}]}])
def test_mistakes_in_rules_are_noticed_before_anything_is_restored(tmp_path: Path, part: dict[str, Any]) -> None:
    Archive(tmp_path).write(Manifest("cluster", NOW, **part))
    with pytest.raises(KafkaConfigurationError, match="is not a Klamm backup"):
        Archive(tmp_path).read()


@pytest.mark.parametrize("content", ["{", "[5]", '[{"user": "ann"}]', "5"])
def test_a_damaged_file_is_not_shown(tmp_path: Path, content: str) -> None:
    (tmp_path / CREDENTIALS).write_text(content)
    with pytest.raises(KafkaConfigurationError, match="has no credentials") as refused:
        Archive(tmp_path).read_credentials()
    assert "ann" not in str(refused.value)


def test_a_backup_of_another_format_is_refused(tmp_path: Path) -> None:
    (tmp_path / "cluster.json").write_text(
        '{"version": 1, "cluster_id": "id", "time": "then", "topics": [], "groups": {}, "users": ["ann"]}'
    )
    with pytest.raises(KafkaConfigurationError, match="another version"):
        Archive(tmp_path).read()


ORDERS = ArchivedTopic("orders", "id", 1, 1, {}, "orders")


def full_manifest() -> Manifest:
    """Returns a manifest in which no list or mapping is empty."""
    topic = replace(
        ORDERS,
        settings={"retention.ms": "1"},
        complete_at=NOW,
        sizes_bytes=[1],
        start_offsets=[0],
        end_offsets=[1],
        lifetime={"retention.ms": "1"},
        file_ends={"0": {"0.log": 1}},
        lost=[Damage(0, "0.log", 0, 1)],
        stale_partitions=[0],
    )
    acl = {"resource_type": "TOPIC", "pattern_type": "LITERAL", "name": "orders", "principal": "User:ann", "host": "*"}
    return Manifest(
        "id",
        NOW,
        [topic],
        settings={"log.retention.ms": "1"},
        groups={"billing": [("orders", 0, 1)]},
        offset_metadata={"billing": [("orders", 0, "a note")]},
        acls=[acl | {"operation": "READ", "permission": "ALLOW"}],
        quotas=[{"entity": {"user": "ann"}, "limits": {"producer_byte_rate": 1}}],
        users=["ann"],
        group_settings={"mails": {"share.auto.offset.reset": "earliest"}},
        share_groups={"mails": [("orders", 0, 0, [[0, 0, 0, 1]])]},
    )


def with_one_wrong_type(value: Any) -> Iterator[Any]:
    """Yields copies of a document in which one value has another type, for every value and every type."""
    yield from (other for other in ("1", 1, True, [1], {"a": [1]}) if type(other) is not type(value))
    if isinstance(value, dict):
        for key, item in value.items():
            yield from (value | {key: wrong} for wrong in with_one_wrong_type(item))
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from ([*value[:index], wrong, *value[index + 1 :]] for wrong in with_one_wrong_type(item))


@pytest.mark.hole("64-manifest-type")
@pytest.mark.job("slow")
def test_every_value_of_the_wrong_type_is_refused(tmp_path: Path) -> None:
    archive = Archive(tmp_path)
    archive.write(full_manifest())
    assert archive.read() == full_manifest()
    content = json.loads((tmp_path / "cluster.json").read_text())
    del content["checksum"]
    for wrong in with_one_wrong_type(content):
        (tmp_path / "cluster.json").write_text(json.dumps(wrong))
        with pytest.raises(KafkaConfigurationError, match=r"is not a Klamm backup|another version"):
            archive.read()


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"partitions": "3"}, r"topics\[0\].partitions must be a whole number"),
        ({"partitions": 1.5}, "must be a whole number"),
        ({"partitions": 0}, "number of partitions"),
        ({"name": None}, "must be a string"),
        ({"name": "\ud800"}, "must be a string"),
        ({"end_offsets": [2**63]}, "must be a whole number"),
        ({"complete_at": "yesterday"}, "must be a time"),
        ({"complete_at": "2030-01-31"}, "with its zone"),
    ],
)
def test_an_unusable_value_is_named(tmp_path: Path, change: dict[str, Any], message: str) -> None:
    Archive(tmp_path).write(Manifest("id", NOW, [replace(ORDERS, **change)]))
    with pytest.raises(KafkaConfigurationError, match=message):
        Archive(tmp_path).read()


@pytest.mark.hole("20-manifest-name")
@pytest.mark.parametrize(
    "change",
    [
        *({"folder": name} for name in ("..", "../../other", "/other", "a/b", "a\\b", "C:other", ".", "")),
        {"file_ends": {"0": {"../../../../other/0.log": 1}}},
    ],
)
def test_a_manifest_names_nothing_outside_of_its_backup(tmp_path: Path, change: dict[str, Any]) -> None:
    Archive(tmp_path).write(Manifest("id", NOW, [replace(ORDERS, **change)]))
    with pytest.raises(KafkaConfigurationError, match="is not the name of one of its files"):
        Archive(tmp_path).read()


def link(path: Path, target: Path) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.symlink_to(target)


@pytest.mark.hole("20-backup-link")
@pytest.mark.parametrize("name", [CREDENTIALS, "topics", "topics/orders", "topics/orders/0", "topics/orders/0/0.log"])
def test_a_backup_with_a_link_is_refused(tmp_path: Path, name: str) -> None:
    archive = Archive(tmp_path / "backup")
    archive.create()
    archive.write(Manifest("id", NOW, [ORDERS]))
    link(archive.folder / name, tmp_path / "other")
    with pytest.raises(KafkaConfigurationError, match="is a link"):
        archive.read()


def test_a_link_that_is_made_later_is_not_followed(tmp_path: Path) -> None:
    archive, other = Archive(tmp_path / "backup"), tmp_path / "other"
    (other / "0").mkdir(parents=True)
    (other / "0" / "0.log").touch()
    records = archive.partition_of(ORDERS, 0)
    link(archive.folder / "topics" / "orders", other)
    link(archive.folder / "lock", other / "lock")
    for use in (lambda: list(records.records()), lambda: records._write(b"batch", 1), archive.lock().__enter__):
        with pytest.raises(KafkaConfigurationError, match="is a link"):
            use()
    assert [path.name for path in other.rglob("*")] == ["0", "0.log"]
