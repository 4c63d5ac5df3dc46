"""A backup looks up the starts of many small topics together."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from klamm.client import AsyncConsumer, AsyncProducer, NewTopic, TopicPartition
from klamm.operations.archive import topic_copier
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.start_offsets import FRESH_S
from simulator.worlds.folder_backup import Operator, run

pytestmark = pytest.mark.job("recovery")

NAMES = ["a", "b", "c"]


async def fill_topics(me: Operator) -> None:
    await me.admin.create_topics([NewTopic(name, 1, 1) for name in NAMES])
    async with AsyncProducer(**me.settings) as producer:
        for name in NAMES * 2:
            await producer.send_and_wait(name, b"value")


@pytest.mark.parametrize(
    ("hangs", "expected"), [(False, [NAMES]), (True, [NAMES, ["a"], ["b"], ["c"]])], ids=["answered", "hanging"]
)
def test_topics_share_a_lookup_unless_it_hangs(
    hangs: bool, expected: list[list[str]], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    beginning_offsets = AsyncConsumer.beginning_offsets
    lookups = []

    async def note_lookup(consumer: AsyncConsumer, partitions: list[TopicPartition]) -> Any:
        lookups.append([partition.topic for partition in partitions])
        if hangs and len(partitions) > 1:
            await asyncio.Event().wait()
        return await beginning_offsets(consumer, partitions)

    async def test(me: Operator) -> None:
        await fill_topics(me)
        monkeypatch.setattr(AsyncConsumer, "beginning_offsets", note_lookup)
        copied = await back_up(tmp_path, **me.settings)
        assert (lookups, copied.records, copied.skipped) == (expected, 6, [])

    run(tmp_path, test)


def test_records_that_are_deleted_during_a_long_copy_of_another_topic_are_no_gap(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    repair = topic_copier.repair

    async def test(me: Operator) -> None:
        async def delete_and_wait(archive: Any, known: Any, *more: Any) -> Any:
            if known.name == "a":
                await me.admin.delete_records({TopicPartition("c", 0): 1})
                await asyncio.sleep(FRESH_S)
            return await repair(archive, known, *more)

        await fill_topics(me)
        monkeypatch.setattr(topic_copier, "repair", delete_and_wait)
        copied = await back_up(tmp_path, **me.settings)
        assert (copied.records, copied.gaps, copied.skipped) == (5, {}, [])

    run(tmp_path, test)


def test_a_topic_that_is_created_again_after_a_shared_lookup_is_not_copied(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    repair = topic_copier.repair

    async def test(me: Operator) -> None:
        async def create_again(archive: Any, known: Any, *more: Any) -> Any:
            if known.name == "a":
                await me.admin.delete_topics(["c"])
                await me.admin.create_topics([NewTopic("c", 1, 1)])
                async with AsyncProducer(**me.settings) as producer:
                    for _ in range(2):
                        await producer.send_and_wait("c", b"of another topic")
            return await repair(archive, known, *more)

        await fill_topics(me)
        monkeypatch.setattr(topic_copier, "repair", create_again)
        monkeypatch.setattr("klamm.operations.archive.start_offsets.FRESH_S", 3600)
        copied = await back_up(tmp_path, **me.settings)
        assert (copied.records, copied.skipped) == (4, [])

    run(tmp_path, test)
