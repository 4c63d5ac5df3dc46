"""A backup in a directory goes on when topics are deleted, and stays right when compaction removes tombstones."""

import asyncio
import json
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from klamm.broker.cuts.maker import CutMaker
from klamm.client import AsyncAdmin, AsyncConsumer, AsyncProducer, ConfigResource, NewTopic, TopicPartition
from klamm.client.admin.records import removal_marks
from klamm.operations.archive import backup, topic_copier
from klamm.operations.archive.archive import MANIFEST, Archive, ArchivedPartition
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.manifest import _checksum
from klamm.operations.archive.reader import Reader
from klamm.operations.archive.restore import restore
from klamm.operations.archive.topic_watch import TopicWatch
from klamm.proto.errors import KafkaConfigurationError, KafkaError
from simulator.worlds.folder_backup import ORDERS, Operator, manifest_in, run

pytestmark = pytest.mark.job("recovery")

CUSTOMERS = TopicPartition("customers", 0)
OTHERS = TopicPartition("customers", 1)
EAGER = {
    "cleanup.policy": "compact,delete",
    "segment.ms": "1000",
    "min.cleanable.dirty.ratio": "0",
    "delete.retention.ms": "1000",
}
STEPS = {
    "the cut": (backup, "take_cut"),
    "the listing": (TopicWatch, "list_topics"),
    "the settings": (AsyncAdmin, "describe_configs"),
    "the comparison": (backup, "compare"),
    "the copy": (topic_copier.TopicCopier, "copy_all"),
    "its start": (AsyncConsumer, "beginning_offsets"),
    "its marks": (topic_copier, "removal_marks"),
    "its last record": (AsyncConsumer, "poll"),
}


async def send(me: Operator, key: bytes, value: bytes | None, partition: TopicPartition = CUSTOMERS) -> None:
    async with AsyncProducer(**me.settings) as producer:
        await producer.send_and_wait("customers", value, key, partition=partition.partition)


async def create_customers(me: Operator) -> None:
    await me.admin.create_topics([NewTopic("customers", 2, 1, topic_configs=EAGER)])
    for key in (b"ann", b"bob"):
        await send(me, key, b"old")


async def delete_unseen(me: Operator, key: bytes) -> None:
    """Deletes a key, and waits until compaction has removed its tombstone."""
    mark = (await removal_marks(me.admin, [CUSTOMERS]))[CUSTOMERS]
    await send(me, key, None)
    while (await removal_marks(me.admin, [CUSTOMERS]))[CUSTOMERS] == mark:
        await send(me, b"busy", b"new")
        await asyncio.sleep(5)


async def restored_keys(me: Operator, **options: Any) -> tuple[set[bytes | None], list[str]]:
    """Returns the keys that a restore of `customers` has, and the topics of which it warns."""
    await me.admin.delete_topics(["customers"])
    restored = await restore(me.folder, **options, **me.settings)
    assert (restored.left_out, restored.lack_files) == ([], [])
    latest = {}
    async with AsyncConsumer(**me.settings) as consumer:
        consumer.assign([CUSTOMERS])
        consumer.seek(CUSTOMERS, (await consumer.beginning_offsets([CUSTOMERS]))[CUSTOMERS])
        end = (await consumer.end_offsets([CUSTOMERS]))[CUSTOMERS]
        while await consumer.position(CUSTOMERS) < end:
            latest |= {record.key: record.value for record in (await consumer.poll(100)).get(CUSTOMERS, [])}
    return {key for key, value in latest.items() if value is not None}, restored.may_lack_deletions


@pytest.mark.parametrize("is_known", [False, True], ids=["new", "saved before"])
@pytest.mark.parametrize("step", STEPS)
def test_a_backup_goes_on_if_a_topic_is_deleted(
    step: str, is_known: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    original = getattr(*STEPS[step])
    doomed = ["customers"]

    async def test(me: Operator) -> None:
        async def delete() -> None:
            if doomed:
                await me.admin.delete_topics([doomed.pop()])

        async def with_deletion(*arguments: Any, **more: Any) -> Any:
            if step != "the cut":
                await delete()
            result = await original(*arguments, **more)
            await delete()
            return result

        await create_customers(me)
        await me.admin.alter_consumer_group_offsets("billing", {CUSTOMERS: 1})
        if is_known:
            await back_up(tmp_path, **me.settings)
        await send(me, b"cay", b"new")
        await me.write(range(3))
        await me.admin.alter_consumer_group_offsets("billing", {ORDERS: 2})
        with monkeypatch.context() as patch:
            patch.setattr(*STEPS[step], with_deletion)
            copied = await back_up(tmp_path, **me.settings)
        assert (doomed, copied.skipped, copied.records) == ([], [], 3)

        await me.admin.delete_topics(["orders"])
        restored = await restore(tmp_path, **me.settings)
        assert (restored.records, restored.incomplete, restored.has_old_offsets) == (3, [], False)
        assert restored.deleted == ["the topic customers"] * is_known
        assert (await me.admin.list_consumer_group_offsets("billing"))[ORDERS].offset == 2
        if is_known:
            restored = await restore(tmp_path, ["customers"], **me.settings)
            assert (restored.records, restored.incomplete, restored.has_old_offsets) == (2, [], False)
            assert (await me.admin.list_consumer_group_offsets("billing"))[CUSTOMERS].offset == 1

    run(tmp_path, test)


def test_deletions_do_not_hold_up_the_cut(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    take = CutMaker.take
    names = [f"old-{number}" for number in range(3)]

    async def test(me: Operator) -> None:
        async def take_and_delete(*arguments: Any) -> None:
            await take(*arguments)
            if names:
                await me.admin.delete_topics([names.pop()])

        await me.admin.create_topics([NewTopic(name, 1, 1) for name in names])
        monkeypatch.setattr(CutMaker, "take", take_and_delete)

        assert (await back_up(tmp_path, **me.settings)).skipped == []
        assert [topic.name for topic in manifest_in(tmp_path).topics] == ["invoices", "old-0", "old-1", "orders"]

    run(tmp_path, test)


def test_a_backup_without_a_cut_does_not_wait_for_deleted_topics(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    current_logs = Reader.current_logs

    async def test(me: Operator) -> None:
        async def delete_and_wait(reader: Reader, topic: Any) -> Any:
            if topic.name == "invoices":
                await me.admin.delete_topics(["invoices"])
                await asyncio.Event().wait()
            return await current_logs(reader, topic)

        monkeypatch.setattr(backup, "take_cut", AsyncMock(side_effect=KafkaError("no cut")))
        monkeypatch.setattr(Reader, "current_logs", delete_and_wait)

        copied = await back_up(tmp_path, **me.settings)

        assert (copied.deleted, copied.skipped) == (["invoices"], ["the offsets of groups: no cut"])

    run(tmp_path, test)


@pytest.mark.parametrize("step", ["the listing", "the copy"])
def test_a_backup_lacks_a_deleted_topic_that_was_named(
    step: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    original = getattr(*STEPS[step])

    async def test(me: Operator) -> None:
        async def delete_first(*arguments: Any) -> Any:
            await me.admin.delete_topics(["customers"])
            return await original(*arguments)

        await create_customers(me)
        await me.write(range(3))
        monkeypatch.setattr(*STEPS[step], delete_first)

        copied = await back_up(tmp_path, ["customers", "orders"], **me.settings)

        assert (copied.skipped, copied.records) == (["customers: it was deleted during the backup"], 3)

    run(tmp_path, test)


@pytest.mark.parametrize("policy", ["compact", "delete"], ids=["still compacted", "no longer compacted"])
def test_a_partition_that_has_missed_a_tombstone_is_copied_afresh(policy: str, tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await create_customers(me)
        await send(me, b"dan", b"old", OTHERS)
        await back_up(tmp_path, **me.settings)
        await send(me, b"cay", b"old")  # it is alone in its file
        await back_up(tmp_path, **me.settings)
        for key in (b"bob", b"cay"):
            await delete_unseen(me, key)
        await me.admin.alter_configs([ConfigResource("TOPIC", "customers", {"cleanup.policy": policy})])

        for afresh in (["customers-0"], []):
            copied = await back_up(tmp_path, **me.settings)
            assert (copied.afresh, copied.skipped, copied.repaired, copied.renamed) == (afresh, [], [], {})

        assert await restored_keys(me) == ({b"ann", b"busy"}, [])

    run(tmp_path, test)


def test_a_tombstone_is_missed_even_if_compaction_was_on_only_between_two_backups(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        async def set_policy(policy: str) -> None:
            await me.admin.alter_configs([ConfigResource("TOPIC", "customers", {"cleanup.policy": policy})])

        await create_customers(me)
        await set_policy("delete")
        await back_up(tmp_path, **me.settings)
        await set_policy("compact")
        await delete_unseen(me, b"bob")
        await set_policy("delete")

        assert (await back_up(tmp_path, **me.settings)).afresh == ["customers-0"]
        assert await restored_keys(me) == ({b"ann", b"busy"}, [])

    run(tmp_path, test)


def test_a_repair_notices_a_tombstone_that_has_gone_in_a_topic_that_is_no_longer_compacted(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await create_customers(me)
        await back_up(tmp_path, **me.settings)
        await send(me, b"bob", None)
        await back_up(tmp_path, **me.settings)
        while not (await removal_marks(me.admin, [CUSTOMERS]))[CUSTOMERS]:
            await send(me, b"busy", b"new")
            await asyncio.sleep(5)
        await me.admin.alter_configs([ConfigResource("TOPIC", "customers", {"cleanup.policy": "delete"})])
        assert (await back_up(tmp_path, **me.settings)).afresh == []
        Archive(tmp_path).partition("customers", 0).files()[1].write_bytes(b"")  # the file with the tombstone

        assert (await back_up(tmp_path, **me.settings)).repaired
        assert await restored_keys(me) == ({b"ann", b"busy"}, [])

    run(tmp_path, test)


def test_a_tombstone_that_goes_during_the_first_backup_is_noticed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    before_open = Reader.before_open

    async def test(me: Operator) -> None:
        async def read_and_compact(reader: Reader, topic: Any, begins: Any, logs: Any, copied: Any) -> Any:
            """Reads the old values, and then only what compaction has left of the rest."""
            first_two = {CUSTOMERS: logs[CUSTOMERS]._replace(stable=2)}
            async for record in before_open(reader, topic, begins, first_two, copied):
                yield record
            monkeypatch.undo()
            await me.admin.alter_configs([ConfigResource("TOPIC", "customers", {"min.compaction.lag.ms": "0"})])
            while not (await removal_marks(me.admin, [CUSTOMERS]))[CUSTOMERS]:
                await send(me, b"busy", b"new")
                await asyncio.sleep(5)

        held_back = EAGER | {"min.compaction.lag.ms": "3600000"}
        await me.admin.create_topics([NewTopic("customers", 1, 1, topic_configs=held_back)])
        for key, value in ((b"ann", b"old"), (b"bob", b"old"), (b"bob", None)):
            await send(me, key, value)
        monkeypatch.setattr(Reader, "before_open", read_and_compact)
        await back_up(tmp_path, ["customers"], **me.settings)

        assert (await back_up(tmp_path, ["customers"], **me.settings)).skipped == []
        assert await restored_keys(me) == ({b"ann", b"busy"}, [])

    run(tmp_path, test)


@pytest.mark.parametrize("is_continued", [False, True])
def test_an_interrupted_fresh_copy_loses_no_key(
    is_continued: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    close = ArchivedPartition._close

    def interrupt(writer: ArchivedPartition) -> None:
        if writer._replaced is not None:
            raise InterruptedError
        close(writer)

    async def test(me: Operator) -> None:
        await create_customers(me)
        await back_up(tmp_path, **me.settings)
        await delete_unseen(me, b"bob")
        with monkeypatch.context() as patch, pytest.raises(InterruptedError):
            patch.setattr(ArchivedPartition, "_close", interrupt)
            await back_up(tmp_path, **me.settings)

        if is_continued:
            assert (await back_up(tmp_path, **me.settings)).afresh == ["customers-0"]
            assert await restored_keys(me) == ({b"ann", b"busy"}, [])
        else:
            assert await restored_keys(me) == ({b"ann", b"bob", b"busy"}, ["customers"])

    run(tmp_path, test)


def test_a_fresh_copy_keeps_the_records_that_only_the_backup_has(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await create_customers(me)
        await send(me, b"cay", b"old")
        await send(me, b"bob", None)
        await me.admin.alter_configs([ConfigResource("TOPIC", "customers", {"min.compaction.lag.ms": "3600000"})])
        await back_up(tmp_path, **me.settings)
        await me.admin.delete_records({CUSTOMERS: 2})
        await me.admin.alter_configs([ConfigResource("TOPIC", "customers", {"min.compaction.lag.ms": "0"})])
        for _ in range(2):  # the first time, only the tombstone of bob may go
            await delete_unseen(me, b"cay")
        await back_up(tmp_path, **me.settings)

        assert await restored_keys(me) == ({b"busy"}, [])
        assert await restored_keys(me, with_deleted=True) == ({b"ann", b"busy"}, ["customers"])

    run(tmp_path, test)


def test_a_restore_does_not_resume_after_a_fresh_copy(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await create_customers(me)
        await back_up(tmp_path / "nightly", ["customers"], **me.settings)
        await back_up(tmp_path / "older", ["customers"], **me.settings)
        await delete_unseen(me, b"bob")
        await back_up(tmp_path / "nightly", ["customers"], **me.settings)
        await me.admin.delete_topics(["customers"])
        with pytest.MonkeyPatch.context() as patch, pytest.raises(InterruptedError):
            patch.setattr("klamm.operations.archive.saved_topic.SavedTopic.encode", interrupt)
            await restore(tmp_path / "older", **me.settings)

        with pytest.raises(KafkaConfigurationError, match="a copy of something else"):
            await restore(tmp_path / "nightly", **me.settings)

    def interrupt(*_: object) -> None:
        raise InterruptedError

    run(tmp_path, test)


def test_a_tombstone_that_a_backup_in_format_12_has_missed_is_made_up_for(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await create_customers(me)
        await back_up(tmp_path, ["customers"], **me.settings)
        content = json.loads((tmp_path / MANIFEST).read_text()) | {"version": 12}
        del content["checksum"], content["offset_metadata"]
        (topic,) = content["topics"]
        del topic["stale_partitions"], topic["fresh_copies"]
        topic["may_lack_deletions"] = True
        (tmp_path / MANIFEST).write_text(json.dumps(content | {"checksum": _checksum(content)}))
        assert (await restore(tmp_path, **me.settings)).may_lack_deletions == ["customers"]

        assert (await back_up(tmp_path, **me.settings)).afresh == ["customers-0", "customers-1"]

        assert Archive(tmp_path).damage(manifest_in(tmp_path).topics[0]) == []
        assert await restored_keys(me) == ({b"ann", b"bob"}, [])

    run(tmp_path, test)
