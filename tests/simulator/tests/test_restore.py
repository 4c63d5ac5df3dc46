"""A restore in a simulated cluster keeps offsets, resumes, and leaves topics with other records alone."""

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from klamm.client import (
    AsyncAdmin,
    AsyncProducer,
    ConfigResource,
    KafkaConfigurationError,
    KafkaError,
    NewTopic,
)
from klamm.client.queue_settings import COPY_RECORD, DEAD_LETTER_TOPIC, START, TOPICS, author_keys
from klamm.operations.archive import archive as archiving
from klamm.operations.archive import restore as restoring
from klamm.operations.archive.archive import Archive
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.restore import restore
from klamm.operations.archive.settings import read_group_settings
from klamm.operations.archive.topic_copier import TopicCopier
from klamm.proto.copies import COPY_OF
from klamm.proto.errors import ClusterAuthorizationFailedError
from klamm.proto.queues import TAKES_DEAD_LETTERS
from klamm.proto.records.batch import COMPRESSION_NAMES, batches
from simulator.lone_client import simulate_client
from simulator.worlds.folder_backup import APPEND_COPY, ORDERS, Operator


def run(folder: Path, test: Callable[[Operator], Awaitable[None]], topic_settings: Any = None) -> None:
    async def client(settings: dict[str, Any], _: object) -> None:
        async with AsyncAdmin(**settings) as admin:
            await admin.create_topics([NewTopic("orders", 1, 1, topic_configs=topic_settings or {})])
            await test(Operator(settings, admin, folder))

    simulate_client(client)


@pytest.mark.parametrize("start", [0, 4, 12], ids=["in a gap", "moved", "at the end"])
def test_records_and_groups_keep_their_offsets(start: int, tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        for numbers, transaction in (([0], "abort"), ([2, 3, 4], None), ([5, 6], "commit"), ([8], None)):
            await me.write(numbers, transaction)
        await me.write([9, 10], "abort")
        await me.admin.delete_records({ORDERS: start})
        groups = {"early": 0, "middle": 7, "ahead": 20}
        for group, offset in groups.items():
            await me.admin.alter_consumer_group_offsets(group, {ORDERS: offset})
        before = await me.back_up_and_delete()
        assert before[:2] == (start, 12)
        for count in (len(before[2]), 0):
            restored = await restore(tmp_path, **me.settings)
            assert (restored.records, restored.expired, await me.log()) == (count, [], before)
        committed = [(await me.admin.list_consumer_group_offsets(group))[ORDERS].offset for group in groups]
        assert committed == [start, max(start, 7), 12]
        await me.write([12])
        copied = await back_up(tmp_path, **me.settings)
        assert (copied.records, copied.missed, list(copied.renamed)) == (len(before[2]) + 1, 0, ["orders"])

    run(tmp_path, test)


def test_an_interrupted_restore_is_read_only_and_resumes_with_a_backup_that_has_grown(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        for numbers in (range(3), range(3, 6)):
            await me.write(numbers)
            await back_up(tmp_path / "older", **me.settings)
            await back_up(me.folder, **me.settings)
        await me.write(range(6, 9))
        before = await me.back_up_and_delete()
        await Operator(me.settings, me.admin, tmp_path / "older").restore_a_part()
        with pytest.raises(KafkaError, match="copy"):
            await me.write([99])
        copied = await back_up(me.folder, **me.settings)
        assert (copied.renamed, [each.partition(":")[0] for each in copied.skipped]) == ({}, ["orders"])
        assert (await back_up(tmp_path / "first", **me.settings)).skipped == copied.skipped
        assert (await me.restore(), await me.log()) == (6, before)
        await me.write([9])

    run(tmp_path / "newer", test)


def test_a_backup_of_a_copy_is_restored_as_an_ordinary_topic(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await me.admin.create_topics([NewTopic("copied", 1, topic_configs={COPY_OF: "elsewhere"})])
        await back_up(me.folder, **me.settings)
        manifest = Archive(me.folder).read()
        assert manifest is not None and [each.settings for each in manifest.topics if each.name == "copied"] == [{}]

    run(tmp_path, test)


def test_a_restore_without_the_permission_to_append_leaves_the_topic_writable(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await me.write(range(3))
        await me.back_up_and_delete()
        refusal = patch.object(AsyncAdmin, "append_copy", side_effect=ClusterAuthorizationFailedError)
        with refusal, pytest.raises(ClusterAuthorizationFailedError):
            await me.restore()
        await me.write([0])

    run(tmp_path, test)


def test_a_restore_that_has_skipped_damage_does_not_resume_after_a_repair(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await me.write(range(6))
        await me.back_up_and_delete()
        (path,) = Archive(tmp_path).partition("orders", 0).files()
        intact = path.read_bytes()
        path.write_bytes(intact[:70] + b"?" + intact[71:])
        await me.restore_a_part()
        path.write_bytes(intact)
        with pytest.raises(KafkaConfigurationError, match="a copy of something else"):
            await me.restore()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(archiving, "BATCH_BYTES", 300)
        run(tmp_path, test)


@pytest.mark.job("recovery", keep=1)
@pytest.mark.parametrize("why", ["fewer", "more", "other"])
def test_a_topic_with_other_records_is_left_alone(why: str, tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await me.write(range(2))
        await back_up(tmp_path / "older", **me.settings)
        await me.write([2])
        await me.back_up_and_delete()
        await restore(me.folder if why == "more" else tmp_path / "older", **me.settings)
        await me.write([] if why == "fewer" else [99])
        before = await me.log()
        with pytest.raises(KafkaConfigurationError, match="lacks the newest" if why == "fewer" else "other records"):
            await me.restore()
        assert await me.log() == before

    run(tmp_path / "newer", test)


@pytest.mark.parametrize("is_written_to", [False, True])
def test_an_empty_topic_is_filled_unless_a_producer_is_quicker(
    is_written_to: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test(me: Operator) -> None:
        await me.write(range(3))
        await me.admin.alter_consumer_group_offsets("readers", {ORDERS: 2})
        before = await me.back_up_and_delete()
        await me.admin.create_topics([NewTopic("orders", 1, 1)])
        await me.admin.alter_consumer_group_offsets("readers", {ORDERS: 0})
        if is_written_to:
            monkeypatch.setattr(restoring, "_check_groups", lambda *_: me.write([99]))
            with pytest.raises(KafkaConfigurationError, match="just got records"):
                await me.restore()
            await me.write([100])
            assert [each[2] for each in (await me.log())[2]] == [b"99", b"100"]
        else:
            assert (await me.restore(), await me.log()) == (3, before)
            assert (await me.admin.list_consumer_group_offsets("readers"))[ORDERS].offset == 2

    run(tmp_path, test)


@pytest.mark.job("recovery", keep=1)
@pytest.mark.parametrize(("named", "codec"), [("producer", "gzip"), ("uncompressed", "none"), ("lz4", "lz4")])
def test_batches_suit_the_topic_and_a_partial_append_is_completed(
    named: str, codec: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent = []

    async def append_one(admin: AsyncAdmin, *arguments: Any, **more: Any) -> int:
        """A new leader may have only the first batch of a request."""
        for _, header in batches(*arguments[3:] or [b""]):
            sent.append(header)
            return await APPEND_COPY(admin, *arguments[:3], arguments[3][: header.size_bytes], **more)
        return await APPEND_COPY(admin, *arguments, **more)

    async def test(me: Operator) -> None:
        await me.write(range(12))
        before = await me.back_up_and_delete()
        monkeypatch.setattr(AsyncAdmin, "append_copy", append_one)
        assert (await me.restore(), await me.log()) == (12, before)

    run(tmp_path, test, {"compression.type": named, "max.message.bytes": "500"})
    assert {(COMPRESSION_NAMES[each.compression], each.producer_id) for each in sent} == {(codec, -1)}
    assert len(sent) > 1 and max(each.size_bytes for each in sent) <= 500


def test_a_backup_has_no_dead_letter_of_a_job_that_it_lacks(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await me.admin.create_topics([NewTopic("rejected", 1, 1, topic_configs={TAKES_DEAD_LETTERS: "true"})])
        copy = TopicCopier._copy

        async def copy_and_reject_a_job(*arguments: Any) -> Any:
            logs = await copy(*arguments)
            async with AsyncProducer(**me.settings) as producer:
                await producer.send_and_wait("orders", b"job")
                await producer.send_and_wait("rejected", b"job")
            return logs

        with patch.object(TopicCopier, "_copy", copy_and_reject_a_job):
            copied = await back_up(tmp_path, **me.settings)
        assert (copied.topics, copied.records) == (2, 0)

    run(tmp_path, test)


def test_restored_settings_of_a_group_keep_their_authors(tmp_path: Path) -> None:
    settings = {DEAD_LETTER_TOPIC: "dlq.ann", COPY_RECORD: "true", TOPICS: "orders", START: "by_duration:PT1H"}
    authors = dict.fromkeys(author_keys(settings), "10.0.0.1 User:ann")

    async def test(me: Operator) -> None:
        await me.admin.create_topics([NewTopic("dlq.ann", 1, 1, topic_configs={TAKES_DEAD_LETTERS: "true"})])
        await me.admin.alter_configs([ConfigResource("group", "g", settings | authors)])
        await me.back_up_and_delete()
        await me.admin.alter_configs([ConfigResource("group", "g", dict.fromkeys(settings))])
        assert not await read_group_settings(me.admin)
        await me.restore()
        assert await read_group_settings(me.admin) == {"g": settings | authors}

    run(tmp_path, test)
