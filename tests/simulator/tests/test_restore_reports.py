"""A restore from a directory says which groups lose records, and which records the retention is going to delete."""

import os
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from klamm.client import AsyncProducer, ConfigResource, KafkaConfigurationError, NewTopic, OffsetAndMetadata
from klamm.client.queue_settings import TOPICS
from klamm.operations.archive.archive import Archive
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.manifest import LIFETIME_SETTINGS
from klamm.operations.archive.restore import restore
from klamm.proto.queues import KEEPS_JOBS
from simulator.worlds.folder_backup import ORDERS, Operator, manifest_in, run

pytestmark = pytest.mark.job("recovery")

DAY_MS = 86_400_000


async def committed(me: Operator, group_id: str) -> tuple[int, str]:
    commit = (await me.admin.list_consumer_group_offsets(group_id))[ORDERS]
    return commit.offset, commit.metadata


async def back_up_aged(me: Operator, ages_days: list[int], **settings: str) -> None:
    """Backs up records of these ages, and gives their topic the settings only in the backup, so that none expires."""
    async with AsyncProducer(**me.settings) as producer:
        for age_days in ages_days:
            timestamp_ms = round(time.time() * 1000) - age_days * DAY_MS
            await producer.send_and_wait("orders", os.urandom(1000), timestamp_ms=timestamp_ms)
    await me.back_up_and_delete()
    manifest = manifest_in(me.folder)
    lifetime = {name: value for name, value in settings.items() if name in LIFETIME_SETTINGS}
    topics = [replace(topic, settings=settings, lifetime={**topic.lifetime, **lifetime}) for topic in manifest.topics]
    Archive(me.folder).write(replace(manifest, topics=topics))


def test_the_metadata_of_offsets_comes_back(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await me.write(range(3))
        for metadata in ("first", "stream time ü"):
            await me.admin.alter_consumer_group_offsets("billing", {ORDERS: OffsetAndMetadata(2, metadata)})
            await me.admin.alter_consumer_group_offsets("plain", {ORDERS: OffsetAndMetadata(2, metadata)})
            await back_up(tmp_path, **me.settings)
        await me.admin.alter_consumer_group_offsets("plain", {ORDERS: 2})
        await me.back_up_and_delete()

        await me.restore()

        assert [await committed(me, group) for group in ("billing", "plain")] == [(2, "stream time ü"), (2, "")]

    run(tmp_path, test, brokers=3)


def test_the_metadata_of_offsets_stays_with_a_topic_that_was_replaced(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await me.admin.alter_consumer_group_offsets("billing", {ORDERS: OffsetAndMetadata(0, "old")})
        await me.back_up_and_delete()
        await me.admin.create_topics([NewTopic("orders", 1, 1)])
        earlier = (await back_up(tmp_path, **me.settings)).renamed["orders"]

        await restore(tmp_path, [earlier], **me.settings)

        offsets = await me.admin.list_consumer_group_offsets("billing")
        assert {partition.topic: commit.metadata for partition, commit in offsets.items()} == {earlier: "old"}

    run(tmp_path, test)


def test_a_group_whose_metadata_is_too_large_does_not_stop_the_others(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        for group in ("billing", "shipping"):
            await me.admin.alter_consumer_group_offsets(group, {ORDERS: 0})
        await me.back_up_and_delete()
        too_large = {"billing": [("orders", 0, "x" * 5000)]}
        Archive(tmp_path).write(replace(manifest_in(tmp_path), offset_metadata=too_large))

        (refusal,) = (await restore(tmp_path, **me.settings)).groups_refused

        assert refusal.startswith("billing") and "offset.metadata.max.bytes" in refusal
        assert await committed(me, "shipping") == (0, "")

    run(tmp_path, test)


@pytest.mark.parametrize(
    ("saved", "with_deleted", "offset", "report"),
    [
        (9, False, 6, "moved from offset 2 to 6, past deleted records. --with-deleted brings back 4 records"),
        (3, False, 6, "moved from offset 2 to 6, past deleted records. --with-deleted brings back 1 record"),
        (0, False, 6, "moved from offset 2 to 6, past deleted records. The backup has none of them"),
        (0, True, 6, "moved from offset 2 to 6, past deleted records. The backup has none of them"),
        (3, True, 2, "offsets 2 to 5 were deleted before it read them, and the backup has 1 record of them"),
        (9, True, 2, None),
    ],
)
def test_a_group_that_has_lost_records_is_named(
    saved: int, with_deleted: bool, offset: int, report: str | None, tmp_path: Path
) -> None:
    async def test(me: Operator) -> None:
        await me.write(range(saved))
        await back_up(tmp_path, **me.settings)
        await me.write(range(saved, 9))
        await me.admin.alter_consumer_group_offsets("billing", {ORDERS: OffsetAndMetadata(2, "about offset 2")})
        await me.admin.alter_consumer_group_offsets("quick", {ORDERS: 6})
        await me.admin.alter_share_group_offsets("mailers", {ORDERS: 2})
        await me.admin.delete_records({ORDERS: 6})
        await me.back_up_and_delete()
        manifest = manifest_in(tmp_path)  # a queue that had not noticed the deletion yet
        Archive(tmp_path).write(replace(manifest, share_groups={"mailers": [("orders", 0, 2, [])]}))

        restored = await restore(tmp_path, with_deleted=with_deleted, **me.settings)

        assert restored.moved == [f"{group} in orders-0: {report}" for group in ("billing", "mailers") if report]
        assert await committed(me, "billing") == (offset, "about offset 2" if offset == 2 else "")
        assert (await restore(tmp_path, with_deleted=with_deleted, **me.settings)).moved == []

    run(tmp_path, test)


def test_a_group_beyond_the_end_is_named(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await me.write(range(3))
        await me.admin.alter_consumer_group_offsets("billing", {ORDERS: 7})
        await me.back_up_and_delete()

        restored = await restore(tmp_path, **me.settings)

        assert restored.moved == ["billing in orders-0: moved back from offset 7 to 3, where the backup ends"]

    run(tmp_path, test)


@pytest.mark.parametrize(
    ("ages_days", "settings", "expiring"),
    [
        ([30, 20, 10, 0], {"retention.ms": str(15 * DAY_MS)}, {"orders": (2, 4)}),
        ([0, 30], {"retention.ms": str(15 * DAY_MS)}, {}),
        ([30, 20], {"retention.ms": "1", "cleanup.policy": "compact"}, {}),
        ([30, 20], {"retention.ms": "-1"}, {}),
        ([0, 0, 0, 0], {"retention.bytes": "2500"}, {"orders": (1, 4)}),
    ],
)
def test_records_beyond_the_retention_are_counted(
    ages_days: list[int], settings: dict[str, str], expiring: dict[str, tuple[int, int]], tmp_path: Path
) -> None:
    async def test(me: Operator) -> None:
        await back_up_aged(me, ages_days, **settings)
        assert (await restore(tmp_path, ["orders"], **me.settings)).expiring == expiring

    run(tmp_path, test)


@pytest.mark.parametrize("option", ["keep_records", "allow_expiry"])
def test_a_restore_refuses_if_the_retention_would_empty_a_topic(option: str, tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await back_up_aged(me, [3, 2], **{"retention.ms": str(DAY_MS)})

        with pytest.raises(KafkaConfigurationError, match=r"orders \(2 records\).* --keep-records.* --allow-expiry"):
            await restore(tmp_path, ["orders"], **me.settings)
        assert await me.admin.list_topics() == ["invoices"]

        accepted: dict[str, Any] = {option: True}
        restored = await restore(tmp_path, ["orders"], **accepted, **me.settings)
        assert (restored.records, restored.expiring) == (2, {} if option == "keep_records" else {"orders": (2, 2)})

    run(tmp_path, test)


@pytest.mark.parametrize("default", ["of the backup", "of the cluster", "none"])
def test_an_inherited_retention_counts_only_if_the_new_cluster_has_it_too(default: str, tmp_path: Path) -> None:
    one_day = {"log.retention.ms": str(DAY_MS)}

    async def test(me: Operator) -> None:
        await back_up_aged(me, [3, 0], **{"retention.ms": str(DAY_MS)})
        await me.admin.delete_topics(["invoices"])
        manifest = manifest_in(tmp_path)
        topics = [replace(topic, settings={}) for topic in manifest.topics]
        Archive(tmp_path).write(
            replace(manifest, topics=topics, settings=one_day if default == "of the backup" else {})
        )
        if default == "of the cluster":
            await me.admin.alter_configs([ConfigResource("BROKER", "", one_day)])

        restored = await restore(tmp_path, **me.settings)

        assert restored.expiring == ({} if default == "none" else {"orders": (1, 2)})

    run(tmp_path, test)


@pytest.mark.parametrize(
    ("starts", "set_up", "expiring"),
    [
        ({"mailers": 1, "auditors": 3}, [], {"orders": (1, 3)}),
        ({"mailers": 3}, ["unstarted"], {}),
        ({}, [], {"orders": (3, 3)}),
    ],
)
def test_unfinished_jobs_do_not_count_as_expired(
    starts: dict[str, int], set_up: list[str], expiring: dict[str, tuple[int, int]], tmp_path: Path
) -> None:
    async def test(me: Operator) -> None:
        await back_up_aged(me, [5, 4, 3], **{"retention.ms": str(DAY_MS), KEEPS_JOBS: "true"})
        progress: dict[str, Any] = {queue: [("orders", 0, start, [])] for queue, start in starts.items()}
        settings = {queue: {TOPICS: "invoices,orders"} for queue in set_up}
        Archive(tmp_path).write(replace(manifest_in(tmp_path), share_groups=progress, group_settings=settings))

        assert (await restore(tmp_path, allow_expiry=True, **me.settings)).expiring == expiring

    run(tmp_path, test)
