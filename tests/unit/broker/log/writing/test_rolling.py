"""A roll is prepared beside other work, and keeps the order of its steps on the disk."""

import asyncio
import errno
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random
from unittest.mock import patch

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.held_threads import HeldThreads
from harness.log_builder import DIRECTORY, NOW_MS, PLACE, append, end, flush_if_due, new_log, reopened, write
from harness.record_batches import record_batch
from harness.virtual_loop import run_virtual
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.producers import producer_entry
from klamm.broker.log.recovery.open_log import create_log
from klamm.broker.log.segments.descriptor_pool import DescriptorPool
from klamm.broker.log.storage.rolling import Rolling, UnpreparedAppend
from klamm.node.process.file_system import RealFileSystem
from klamm.proto.errors import KafkaStorageError
from klamm.proto.identifiers import LeaderEpoch, ProducerEpoch, ProducerId
from klamm.proto.records.batch import set_offset_and_epoch
from klamm.proto.records.transaction_marker import TransactionMarker


def add(log: PartitionLog, rolling: Rolling) -> None:
    """Appends a batch that fills most of a segment."""
    batch = record_batch([bytes(250)], timestamps=1_000)
    log.append_as_leader(batch, leader_epoch=LeaderEpoch(0), now_ms=NOW_MS, rolling=rolling)


@pytest.mark.rules("40")
@pytest.mark.parametrize("rolling", [Rolling.WHEN_PREPARED, Rolling.WHEN_SYNCED])
@pytest.mark.parametrize("sync_ends", [False, True])
def test_no_power_failure_leaves_the_second_segment_without_the_first(rolling: Rolling, sync_ends: bool) -> None:
    async def test(seed: int) -> None:
        threads = HeldThreads()
        threads.is_holding = True
        disk = FakeFileSystem()
        log = new_log(disk)
        first = log.segments.active.path
        add(log, rolling)
        if rolling is Rolling.WHEN_PREPARED:
            with pytest.raises(UnpreparedAppend):
                add(log, rolling)
            syncing = asyncio.ensure_future(log.roller.prepare())
        else:
            add(log, rolling)
            assert log.unsynced.is_due
            syncing = asyncio.ensure_future(flush_if_due(log))
        await asyncio.sleep(1)  # of virtual time, in which all gets as far as it can
        assert threads.held
        add(log, Rolling.WHEN_SYNCED)
        assert log.segment_count == 1
        if sync_ends:
            threads.release()
            await syncing
            disk.fail_next("sync_folder")  # the roll must not need another one
            add(log, rolling)
            assert log.segment_count == 2
        syncing.cancel()
        disk.power_failure(Random(seed))
        segments = [path for path in disk.files if path.endswith(".log")]
        assert first in segments or not (segments or sync_ends)

    for seed in range(15):
        run_virtual(lambda _, seed=seed: test(seed))  # type: ignore[misc]


def test_a_failed_sync_in_the_thread_fails_the_append() -> None:
    async def test(_: object) -> None:
        disk = FakeFileSystem()
        log = new_log(disk)
        add(log, Rolling.WHEN_PREPARED)
        disk.fail_next("sync_folder", path_end=DIRECTORY)
        await log.roller.prepare()
        with pytest.raises(KafkaStorageError):
            add(log, Rolling.WHEN_PREPARED)
        assert (log.segment_count, log.log_end_offset) == (1, 1)
        assert log.unsynced.needs_first_name

    run_virtual(test)


def test_markers_do_not_grow_a_segment_beyond_what_its_index_can_hold(tmp_path: Path) -> None:
    config = LogConfig(segment_bytes=2**31 - 1, index_interval_bytes=0)
    place = replace(PLACE, directory=str(tmp_path / "topic-0"))
    log = create_log(RealFileSystem(), DescriptorPool(10), place, config, NOW_MS)
    append(log)
    log.segments.active.file_ends_at(config.segment_bytes - 1)  # the file is sparse
    for producer_id in range(2):
        marker = TransactionMarker(ProducerId(producer_id), ProducerEpoch(0), LeaderEpoch(0), commits=True)
        log.append_marker(marker, 1, leader_epoch=LeaderEpoch(0), now_ms=NOW_MS, rolling=Rolling.WHEN_PREPARED)
    assert [segment.base_offset for segment in log.segments] == [0, 2]
    log.close_files()


@pytest.mark.rules("18")
@pytest.mark.parametrize("sync_fails", [False, True])
def test_a_gap_is_written_only_after_a_thread_has_synced_the_state_that_allows_it(sync_fails: bool) -> None:
    async def test(seed: int) -> None:
        disk = FakeFileSystem()
        log = new_log(disk)
        append(log)
        await log.flush()
        syncs = disk.syncs
        batch = record_batch([b"x"], timestamps=1_000)
        set_offset_and_epoch(batch, 5, 0)
        copy = partial(log.append_as_follower, bytes(batch), gaps=True, rolling=Rolling.WHEN_PREPARED)
        for _ in range(2):
            with pytest.raises(UnpreparedAppend) as unprepared:
                copy()
        assert (log.log_end_offset, disk.syncs) == (1, syncs)
        if sync_fails:
            disk.fail_next("sync")
        await unprepared.value.prepare()
        copy()
        assert disk.syncs == syncs + 1
        disk.write_back(but=[log.state.path])
        disk.power_failure(Random(seed))
        recovered = reopened(disk)
        assert (recovered.log_end_offset, recovered.state.cleaned_by) == (6, 6)

    for seed in range(5):
        run_virtual(lambda _, seed=seed: test(seed))  # type: ignore[misc]


@pytest.mark.parametrize("seed", range(5))
def test_a_snapshot_has_the_changes_made_while_it_was_drafted(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    monkeypatch.setattr(producer_entry, "CHUNK_PRODUCERS", 3)
    random = Random(seed)
    log = new_log(FakeFileSystem(), LogConfig())
    states = log.derived.producers

    def change(producer_id: int) -> None:
        entry = states.get(producer_id)
        sequence = entry.batches[-1].last_sequence + 1 if entry is not None and entry.batches else 0
        if log.open_transaction(producer_id) is not None or random.random() < 0.1:  # type: ignore[arg-type]
            end(log, producer_id)
        elif entry is not None and random.random() < 0.3:
            states.forget(producer_id)
        elif random.random() < 0.5:
            write(log, producer_id, sequence=sequence)
        else:
            append(log, producer_id=producer_id, producer_epoch=0, base_sequence=sequence)

    for producer_id in range(30):
        change(producer_id)
    steps = 0
    while states.draft_snapshot():
        steps += 1
        for _ in range(5):
            change(random.randrange(40))
    assert steps > 5
    drafted = states.encode()
    assert drafted == states.encode()


@pytest.mark.parametrize("is_leader", [True, False])
def test_a_closed_segment_is_synced_even_if_the_append_after_the_roll_fails(is_leader: bool) -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    add(log, Rolling.AT_ONCE)
    batch = record_batch([bytes(250)], timestamps=1_000)
    set_offset_and_epoch(batch, 1, 0)
    disk.fail_next("pwrite", errno.ENOSPC, path_end="1.log")
    with patch.object(PartitionLog, "sync") as sync, pytest.raises(KafkaStorageError):
        if is_leader:
            add(log, Rolling.AT_ONCE)
        else:
            log.append_as_follower(batch, now_ms=NOW_MS)
    assert log.segment_count == 2 and sync.called
