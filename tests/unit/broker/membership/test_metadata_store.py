"""The position and the copy of the metadata in a broker's folder."""

import asyncio
from dataclasses import replace
from unittest.mock import patch

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.metadata_cluster import cluster_of
from harness.threads_in_line import threads_in_line
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.membership import metadata_store
from klamm.broker.membership.metadata_store import COPY_FILE, POSITION_FILE, MetadataStore, read_copy, read_position
from klamm.cluster.history import position_of
from klamm.cluster.image import MetadataImage
from klamm.proto.bucket_pb2 import RemoteLogRecord
from klamm.proto.identifiers import MetadataOffset


def _stored() -> tuple[FakeFileSystem, MetadataImage]:
    disk, cluster = FakeFileSystem(), cluster_of(1, 2, 3)
    disk.make_folder("/data")

    async def main(_: VirtualLoop) -> None:
        store = MetadataStore(disk, "/data")
        cluster.create_topic("orders")
        cluster.configure("orders", retention_ms="5")
        settings_offset = cluster.image.end_offset
        store.note(cluster.image, position_of(cluster.image, 7))
        await asyncio.sleep(0.1)
        cluster.fence(3)
        store.note(cluster.image, position_of(cluster.image, 7))
        position, copy = read_position(disk, "/data"), read_copy(disk, "/data")
        assert position is not None and copy is not None
        assert (position.end_offset, position.settings_offset) == (cluster.image.end_offset, settings_offset)
        assert copy.position.end_offset == settings_offset
        await store.close()

    with threads_in_line():
        run_virtual(main)
    return disk, cluster.image


@pytest.mark.rules("43")
def test_the_position_is_written_at_once_and_the_copy_by_the_stop() -> None:
    disk, image = _stored()
    copy = read_copy(disk, "/data")
    assert copy is not None and MetadataImage.empty().replay(copy.records, copy.position.end_offset) == image


def test_a_start_with_many_partitions_keeps_the_old_copy_for_one_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    disk, before = _stored()
    image = replace(before, end_offset=MetadataOffset(before.end_offset + 1))
    monkeypatch.setattr(metadata_store, "_PARTITIONS_PER_PAUSE", image.partition_count)

    async def main(_: VirtualLoop) -> None:
        store = MetadataStore(disk, "/data")
        store.note(image, position_of(image, 7))
        for copied in (before, image):
            await asyncio.sleep(1.5 * metadata_store.COPY_PAUSE_S)
            position, copy = read_position(disk, "/data"), read_copy(disk, "/data")
            assert position is not None and position.end_offset == image.end_offset
            assert copy is not None and copy.position.end_offset == copied.end_offset
        await store.close()

    with threads_in_line():
        run_virtual(main)


def test_a_deletion_goes_on_while_the_disk_hangs_and_is_copied_afterwards() -> None:
    disk, before = _stored()
    partition = before.topics["orders"].partitions[0].topic_id_partition
    record = RemoteLogRecord(is_tiered=True, start_offset=5, end_offset=5)
    image = replace(before, end_offset=MetadataOffset(before.end_offset + 1), remote_logs={partition: record})

    async def main(loop: VirtualLoop) -> None:
        store = MetadataStore(disk, "/data")
        hanging_write = loop.create_future()
        with patch("asyncio.to_thread", lambda *_: hanging_write):
            store.note(image, position_of(image, 7))
            async with asyncio.timeout(60):
                await store.store_deletions(before, image)
        hanging_write.set_result({})
        await asyncio.sleep(2 * metadata_store.COPY_PAUSE_S)
        copy = read_copy(disk, "/data")
        assert copy is not None and copy.position.end_offset == image.end_offset
        await store.close()

    with threads_in_line():
        run_virtual(main)


@pytest.mark.rules("43")
@pytest.mark.parametrize("name", [POSITION_FILE, COPY_FILE])
def test_a_damaged_file_never_gives_a_wrong_position(name: str) -> None:
    disk, _ = _stored()
    path, right = f"/data/{name}", read_position(disk, "/data")
    intact = disk.contents()[path]
    for at in range(64):
        for damaged in (intact[:at], intact[:at] + bytes([intact[at] ^ 4]) + intact[at + 1 :]):
            disk.overwrite(path, damaged)
            assert read_position(disk, "/data") == right
