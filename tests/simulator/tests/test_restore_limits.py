"""What a restore from a directory leaves out, and what it refuses, unless it is told otherwise."""

import json
from dataclasses import replace
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from klamm.client import KafkaConfigurationError, NewTopic
from klamm.operations.archive.archive import MANIFEST, Archive
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.manifest import _checksum
from klamm.operations.archive.restore import restore
from klamm.operations.archive.topic_restore import TopicRestore
from simulator.worlds.folder_backup import ORDERS, Operator, manifest_in, run

ACL = {
    "resource_type": "TOPIC",
    "pattern_type": "LITERAL",
    "name": "orders",
    "principal": "User:ann",
    "host": "*",
    "operation": "READ",
    "permission": "ALLOW",
}


async def erase_between_two_backups(me: Operator) -> None:
    """Trims `orders` and deletes `invoices`. Afterwards, the cluster loses `orders` too."""
    await me.write(range(5))
    await back_up(me.folder, **me.settings)
    await me.admin.delete_records({ORDERS: 3})
    await me.admin.delete_topics(["invoices"])
    await me.back_up_and_delete()


def test_a_whole_restore_leaves_out_what_was_erased(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await erase_between_two_backups(me)

        restored = await restore(tmp_path, **me.settings)

        assert restored.deleted == ["the topic invoices", "the records of orders-0 before offset 3"]
        assert (restored.records, restored.expired, (await me.log())[:2]) == (2, [], (3, 5))
        assert await me.admin.list_topics() == ["orders"]

    run(tmp_path, test)


@pytest.mark.parametrize("options", [{"topics": ["orders", "invoices"]}, {"with_deleted": True}])
def test_erased_data_come_back_on_request(options: dict[str, Any], tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await erase_between_two_backups(me)

        restored = await restore(tmp_path, **options, **me.settings)

        assert (restored.deleted, restored.records, (await me.log())[:2]) == ([], 5, (0, 5))
        assert await me.admin.list_topics() == ["invoices", "orders"]

    run(tmp_path, test)


def test_a_topic_counts_as_deleted_only_if_a_backup_has_looked_for_it(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await back_up(tmp_path, **me.settings)
        await me.admin.delete_topics(["orders", "invoices"])
        await me.admin.create_topics([NewTopic("orders", 1, 1)])
        earlier = (await back_up(tmp_path, ["orders"], **me.settings)).renamed["orders"]

        assert (await restore(tmp_path, **me.settings)).deleted == [f"the topic {earlier}"]
        assert await me.admin.list_topics() == ["invoices", "orders"]

    run(tmp_path, test)


@pytest.mark.parametrize("option", ["without_acls", "fewer_replicas", "use_backup_time"])
def test_a_restore_refuses_before_it_writes(option: str, tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await me.write([0])
        await me.back_up_and_delete()
        manifest = manifest_in(tmp_path)
        later = datetime.fromisoformat(manifest.time) + timedelta(days=1)
        changes: dict[str, Any] = {
            "without_acls": {"acls": [ACL]},
            "fewer_replicas": {"topics": [replace(topic, replication_factor=3) for topic in manifest.topics]},
            "use_backup_time": {"time": later.isoformat()},
        }
        Archive(tmp_path).write(replace(manifest, **changes[option]))

        with pytest.raises(KafkaConfigurationError, match=f"--{option.replace('_', '-')}$"):
            await me.restore()
        assert await me.admin.list_topics() == ["invoices"]

        accepted: dict[str, Any] = {option: True}
        assert (await restore(tmp_path, **accepted, **me.settings)).records == 1
        (topic,) = await me.admin.describe_topics(["orders"])
        assert (topic.restores[-1].time_ms >= later.timestamp() * 1000) == (option == "use_backup_time")

    run(tmp_path, test)


def test_a_backup_in_the_previous_format_is_restored_and_continued(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await me.write(range(2))
        await back_up(tmp_path, **me.settings)
        content = json.loads((tmp_path / MANIFEST).read_text()) | {"version": 11}
        del content["checksum"]
        for topic in content["topics"]:
            del topic["open_from"], topic["is_deleted"]
        (tmp_path / MANIFEST).write_text(json.dumps(content | {"checksum": _checksum(content)}))

        assert (await restore(tmp_path, **me.settings)).manifest_damage is None
        await me.write([2])
        assert (await back_up(tmp_path, **me.settings)).records == 1

    run(tmp_path, test)


def test_erased_records_cannot_be_added_to_an_interrupted_restore(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def interrupt(*_: object) -> None:
        raise InterruptedError

    async def test(me: Operator) -> None:
        await erase_between_two_backups(me)
        with monkeypatch.context() as patch, pytest.raises(InterruptedError):
            patch.setattr(TopicRestore, "finish", interrupt)
            await me.restore()

        with pytest.raises(KafkaConfigurationError, match="orders exists without the oldest records of the backup"):
            await restore(tmp_path, with_deleted=True, **me.settings)

        await me.restore()
        assert (await me.log())[:2] == (3, 5)

    run(tmp_path, test)


@pytest.mark.parametrize("options", [{"topics": ["orders"]}, {"with_deleted": True}])
def test_a_restore_reports_erased_records_that_it_cannot_add(options: dict[str, Any], tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await erase_between_two_backups(me)
        await me.restore()

        assert (await restore(tmp_path, **me.settings)).lack_oldest == []
        assert (await restore(tmp_path, **options, **me.settings)).lack_oldest == ["orders"]

        await me.admin.delete_topics(["orders"])
        assert (await restore(tmp_path, **options, **me.settings)).records == 5
        assert (await restore(tmp_path, **options, **me.settings)).lack_oldest == []

    run(tmp_path, test)
