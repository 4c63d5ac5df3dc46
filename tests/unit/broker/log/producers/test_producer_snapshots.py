"""Snapshots of the producers' state at an offset, and how little of the log is read to rebuild it."""

import errno
from collections.abc import Iterator
from random import Random

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.log_builder import DIRECTORY, SMALL, append, new_log, reopened
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.producers import producer_snapshots
from klamm.broker.log.producers.producer_state import ProducerStates
from klamm.broker.log.segments.segment import Segment
from klamm.proto.identifiers import Offset
from klamm.proto.records.batch import RecordBatchHeader

DISTANCE = 2_000
LARGE = LogConfig(index_interval_bytes=500)


@pytest.fixture(autouse=True)
def _near(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(producer_snapshots, "_DISTANCE_BYTES", DISTANCE)
    monkeypatch.setattr(producer_snapshots, "_WEIGHT", 1)


def snapshots(disk: FakeFileSystem) -> list[int]:
    """The offsets of the snapshots."""
    return sorted(int(path[len(DIRECTORY) + 1 : -9]) for path in disk.files if path.endswith(".snapshot"))


@pytest.mark.parametrize("segment_bytes", [1 << 30, 20 * DISTANCE])
@pytest.mark.parametrize("restart", [None, "clean", "killed"])
def test_a_truncation_reads_little_of_a_large_log(restart: str | None, segment_bytes: int) -> None:
    """When a broker fails, hundreds of logs are truncated at once, and no heartbeat is sent until that is done."""
    disk, config = FakeFileSystem(), LogConfig(index_interval_bytes=500, segment_bytes=segment_bytes)
    log = new_log(disk, config)
    for number in range(1_000):
        append(log, b"%d" % number, producer_id=number % 3, base_sequence=number // 3)
    if restart == "clean":
        log.close()
    if restart is not None:
        log = reopened(disk, config, clean=restart == "clean", recovery_point=1_000 if restart == "clean" else 0)
    pread, sizes = disk.pread, []

    def note(descriptor: int, size: int, position: int, /) -> bytes:
        data = pread(descriptor, size, position)
        sizes.append(len(data))
        return data

    disk.pread = note  # type: ignore[method-assign]
    log.truncate_to(Offset(998))
    assert sum(sizes) < 4 * DISTANCE < log.size_bytes / 8
    assert append(log, b"997", producer_id=1, base_sequence=332).duplicate
    assert append(log, b"998", producer_id=2, base_sequence=332).base_offset == 998


@pytest.mark.parametrize("segment_bytes", [1 << 30, 20 * DISTANCE])
def test_no_append_waits_for_the_removal_of_a_file(segment_bytes: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """On a busy disk that has taken more than a second, in which the broker sends no heartbeat."""
    disk = FakeFileSystem()
    log = new_log(disk, LogConfig(index_interval_bytes=500, segment_bytes=segment_bytes))
    removed: list[str] = []
    monkeypatch.setattr(disk, "remove", removed.append)
    for number in range(1_000):
        append(log, producer_id=1, base_sequence=number)
    assert [path for path in removed if path in disk.files] == []
    left = log.inactive_segments.take_deleted_files()
    assert left
    assert sorted(left) == sorted(path for path in disk.files if path.endswith(".deleted"))
    assert log.inactive_segments.take_deleted_files() == []


def test_a_truncation_removes_a_snapshot_whose_writing_failed_at_the_last_step() -> None:
    """It is valid, so a restart would take batches that were truncated for written ones."""
    disk = FakeFileSystem()
    log = new_log(disk, LARGE)
    disk.fail_next("truncate", errno.ENOSPC, path_end=".snapshot")
    while not snapshots(disk):
        append(log, producer_id=1, base_sequence=log.log_end_offset)
    log.truncate_to(Offset(snapshots(disk)[0] - 1))
    assert snapshots(disk) == []


@pytest.mark.job("slow")
def test_a_truncation_reads_few_headers_of_a_log_of_small_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    """Reading a header takes microseconds, and eight megabytes of the smallest batches have a hundred thousand."""
    monkeypatch.undo()
    log = new_log(FakeFileSystem(), LogConfig())
    for number in range(12_000):
        append(log, producer_id=1, base_sequence=number)
    assert headers_read_by_truncation(log, 11_999, monkeypatch) < 5_000
    assert append(log, producer_id=1, base_sequence=11_998).duplicate


@pytest.mark.parametrize("part", [0.9, 0.5, 0.2, 0.05])
def test_a_long_truncation_reads_no_more_headers_than_it_removes(part: float, monkeypatch: pytest.MonkeyPatch) -> None:
    """A leader that is isolated from the others accepts batches with acks=1 until it learns that it was deposed."""
    log = new_log(FakeFileSystem(), LARGE)
    while log.size_bytes < 100 * DISTANCE:
        append(log, b"v", producer_id=1, base_sequence=log.log_end_offset)
    truncated_count = int(log.log_end_offset * part)
    end = log.log_end_offset - truncated_count
    assert headers_read_by_truncation(log, end, monkeypatch) < truncated_count
    assert append(log, b"v", producer_id=1, base_sequence=end - 1).duplicate


def headers_read_by_truncation(log: PartitionLog, offset: int, monkeypatch: pytest.MonkeyPatch) -> int:
    """Truncates the log to `offset`, and returns how many headers were read."""
    headers, parsed = Segment.headers, []

    def note(self: Segment, position: int = 0) -> Iterator[tuple[int, RecordBatchHeader]]:
        for found in headers(self, position):
            parsed.append(found)
            yield found

    with monkeypatch.context() as patch:
        patch.setattr(Segment, "headers", note)
        log.truncate_to(Offset(offset))
    return len(parsed)


def test_a_roll_leaves_the_snapshots_at_the_begin_of_each_segment() -> None:
    disk = FakeFileSystem()
    log = new_log(disk, LogConfig(segment_bytes=5 * DISTANCE))
    while log.segment_count < 3:
        append(log, b"v", producer_id=1, base_sequence=log.log_end_offset)
    bases = [segment.base_offset for segment in log.segments]
    assert snapshots(disk) == bases[1:]
    while len(snapshots(disk)) < 4:
        append(log, b"v", producer_id=1, base_sequence=log.log_end_offset)
    assert snapshots(disk)[:2] == bases[1:]


def test_few_snapshots_lie_within_a_segment() -> None:
    """All of them are removed at once when the segment is rolled, while a producer waits."""
    disk = FakeFileSystem()
    log = new_log(disk, LARGE)
    seen: set[int] = set()
    while len(seen) < 60:
        append(log, b"v", producer_id=1, base_sequence=log.log_end_offset)
        seen.update(snapshots(disk))
        assert len(snapshots(disk)) <= 16
    assert snapshots(disk)[-4:] == sorted(seen)[-4:]  # most logs are truncated near their end


def test_no_append_fails_for_want_of_a_snapshot() -> None:
    disk = FakeFileSystem()
    log = new_log(disk, LARGE)
    disk.fail_next("pwrite", path_end=".snapshot")
    for number in range(200):
        append(log, b"v", producer_id=1, base_sequence=number)
    disk.heal()
    assert len(snapshots(disk)) > 2
    assert reopened(disk, LARGE, recovery_point=200).derived.producers.encode() == log.derived.producers.encode()


def test_the_snapshot_of_a_clean_stop_is_on_the_disk_though_another_was_there() -> None:
    disk = FakeFileSystem()
    log = new_log(disk, LARGE)
    while not snapshots(disk):
        append(log, b"v", producer_id=1, base_sequence=log.log_end_offset)
    assert snapshots(disk) == [log.log_end_offset]
    log.close()
    file = disk.files[f"{DIRECTORY}/{log.log_end_offset:020d}.snapshot"]
    assert file.durable == bytes(file.data)


@pytest.mark.job("long", keep=8)
@pytest.mark.job("slow")
@pytest.mark.parametrize("config", [SMALL, LARGE], ids=["small segments", "large"])
@pytest.mark.parametrize("seed", range(40))
def test_producers_are_known_wherever_the_log_is_truncated(
    seed: int, config: LogConfig, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Rule 17, compared with the batches themselves."""
    monkeypatch.setattr(producer_snapshots, "_DISTANCE_BYTES", 300)
    random, disk = Random(seed), FakeFileSystem()
    log = new_log(disk, config)
    append(log, b"first", producer_id=0, base_sequence=0)
    log.unsynced.flush_now(log.log_end_offset)
    disk.sync_folder("/")
    for _ in range(60):
        for _ in range(random.randrange(8)):
            producer = random.randrange(4)
            entry = log.derived.producers.get(producer)
            sequence = 0 if entry is None or not entry.batches else entry.batches[-1].last_sequence + 1
            append(log, b"v" * random.randrange(40), producer_id=producer, base_sequence=sequence)
        what = random.randrange(6)
        if what < 3:
            log.truncate_to(Offset(random.randint(max(log.log_end_offset - 12, 1), log.log_end_offset)))
        elif what == 3:
            log.unsynced.flush_now(log.log_end_offset)
        elif what == 4:
            log.close()
            log = reopened(disk, config, clean=True, recovery_point=log.log_end_offset)
        else:
            recovery_point = log.recovery_point
            disk.power_failure(random)
            log = reopened(disk, config, recovery_point=recovery_point)
        assert known(log.derived.producers) == known(from_batches(log))


def known(states: ProducerStates) -> dict[int, object]:
    """The state of each producer."""
    return {each: (entry.epoch, [*entry.batches]) for each in states if (entry := states.get(each)) is not None}


def from_batches(log: PartitionLog) -> ProducerStates:
    """The state, built from the batches of a log that still has its first one."""
    states = ProducerStates()
    for segment in log.segments:
        for _, header in segment.headers():
            states.record(header, header.base_offset, header.max_timestamp)
    return states
