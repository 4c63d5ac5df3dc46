"""Rule 40: any one file of a data folder may be damaged. Nothing wrong is served, and nothing is missing in silence."""

import shutil
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import cache
from pathlib import Path
from random import Random
from typing import Any
from uuid import UUID

import pytest
from crc32c import crc32c
from harness.damaged_folder import KEY, base_of, ranges, segments_of, set_aside
from harness.fake_clock import FakeClock
from harness.fake_file_system import FakeFileSystem
from harness.keyed_logs import append_keyed, run_in_line
from harness.log_builder import append, content, end, flush_if_due, offsets, write
from harness.retention import delete_below_start
from klamm.broker.log.errors import LogCorruptError, LogDirectoryError
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.folder.meta_properties import write_meta_properties
from klamm.broker.log.formats.text_files import write_topic_id
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.segments.segment_summary import read_summary
from klamm.broker.log.segments.segment_swap import SegmentSwap
from klamm.broker.log.upkeep.scrub import check_small_files, scrub_log
from klamm.node.process.file_system import RealFileSystem
from klamm.proto.identifiers import BrokerEpoch, BrokerId, Offset, TopicIdPartition, TopicPartition
from klamm.proto.records.batch import HEADER_SIZE, batches

pytestmark = pytest.mark.job("slow")

COMPACTED_KEY = TopicIdPartition(UUID("d27e40b9-81c5-4f3a-b6d8-0e9f7a6c5b43"), 0)
CONFIG = LogConfig(segment_bytes=700, index_interval_bytes=100)
CONFIGS = {"t": CONFIG, "c": replace(CONFIG, compacted=True, min_cleanable_dirty_ratio=0.0)}
STOPS = ("clean", "killed", "rebooted")
RUN_MARKER = "/data/.klamm_run"


def opened(disk: FakeFileSystem) -> LogManager:
    return LogManager.open(
        "/data", node_id=BrokerId(1), clock=FakeClock(), file_system=disk, log_config_of=CONFIGS.__getitem__
    )


def fill(manager: LogManager, rounds: range) -> None:
    """Transactions of two producers that overlap, under three leaders; and a log that is compacted."""
    log, compacted = (
        manager.create(name, key.topic_id, 0, CONFIGS[name])
        for name, key in zip("tc", (KEY, COMPACTED_KEY), strict=True)
    )
    for number in rounds:
        epoch = number // 3
        write(log, 1, b"one", b"two", sequence=2 * number, leader_epoch=epoch)
        if number:
            end(log, 2, commits=number % 2 == 0, leader_epoch=epoch)
        append(log, b"plain", epoch=epoch, timestamp=2_000 + number)
        write(log, 2, b"three", sequence=number, leader_epoch=epoch)
        end(log, 1, commits=number % 3 == 0, leader_epoch=epoch)
        for key in (b"same", b"%d" % number, b"same", b"%d!" % number):
            append_keyed(compacted, (key, b"x" * 60), epoch=epoch)
    log.advance_log_start_to(Offset(2))
    manager.logs.high_watermarks.attach_replicas(lambda key: manager.logs[key].log_end_offset)
    for each in (log, compacted):
        run_in_line(flush_if_due(each))
    compacted.compaction.will_be_cleaned_by(compacted.log_end_offset)
    if rounds.start == 0:
        assert run_in_line(manager.cleaner.clean_filthiest())
    manager.checkpointer.write()


@cache
def _history(stop: str) -> tuple[FakeFileSystem, dict[str, bytes]]:
    disk = FakeFileSystem()
    manager = opened(disk)
    manager.set_cluster_id("cluster")
    fill(manager, range(5))
    assert run_in_line(manager.shutdown(broker_epoch=BrokerEpoch(6)))
    older = disk.contents()
    manager = opened(disk)
    run_in_line(manager.note_registered(BrokerEpoch(7)))
    fill(manager, range(5, 9))
    if stop == "clean":
        assert run_in_line(manager.shutdown(broker_epoch=BrokerEpoch(7)))
    return disk, older


def stopped(stop: str) -> FakeFileSystem:
    """The folder after this kind of stop. A reboot has happened to lose nothing."""
    original = _history(stop)[0]
    disk = original.copy()
    disk.files["/data/.lock"].number = original.files["/data/.lock"].number
    if stop == "rebooted":
        disk.power_failure(Random(0))
    return disk


def served(manager: LogManager) -> list[object]:
    """All that anybody can learn from the logs."""
    seen: list[object] = [manager.log_dir_id, manager.cluster_id]
    for log in (manager.logs[KEY], manager.logs[COMPACTED_KEY]):
        start, end_offset = log.log_start_offset, log.log_end_offset
        seen += [
            start,
            end_offset,
            content(log),
            log.derived.epoch_cache.entries,
            log.state.cleaned_by,
            bool(log.damage),
        ]
        seen += [log.aborted_transactions(start, end_offset), log.last_stable_offset(end_offset)]
        seen += [[log.offset_for_timestamp(2_000 + number) for number in range(10)]]
        seen += [[segment.largest for segment in log.segments]]
        seen += [
            [
                (each, [replace(batch, timestamp_ms=0) for batch in log.derived.producers.get(each).batches])
                for each in sorted(log.derived.producers)
            ]
        ]  # type: ignore[union-attr]
    return seen


def reports_clean(manager: LogManager) -> bool:
    return 7 in (manager.previous_broker_epoch, manager.killed_broker_epoch)


def small_files(disk: FakeFileSystem) -> list[str]:
    return sorted(path for path in disk.files if not path.endswith((".log", ".lock", ".deleted")))


def samples(disk: FakeFileSystem) -> list[str]:
    """All small files but those of some segments in the middle."""
    spared = [path[:-3] for path in (*segments_of(disk, "t")[2:-1], *segments_of(disk, "c")[1:])]
    return [path for path in small_files(disk) if not path.startswith(tuple(spared))]


def damages(
    path: str, data: bytes, older: bytes | None, flips: int
) -> Iterator[tuple[str, Callable[[FakeFileSystem], None]]]:
    yield "missing", lambda disk: disk.overwrite(path, None)
    if not data:
        return
    yield "unreadable", lambda disk: disk.fail_sector(path, 0, len(data))
    for other in sorted({b"", data[: len(data) // 2], data[:-1], data if older is None else older} - {data}):
        yield f"replaced by {other[:60]!r}", lambda disk, other=other: disk.overwrite(path, other)  # type: ignore[misc]
    for bit in Random(path).sample(range(8 * len(data)), min(flips, 8 * len(data))):
        yield f"bit {bit}", lambda disk, bit=bit: disk.flip_bit(path, bit)  # type: ignore[misc]


@pytest.mark.job("recovery")
@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", STOPS)
def test_no_damage_to_a_small_file_changes_what_is_served(stop: str) -> None:
    intact, older = stopped(stop), _history(stop)[1]
    expected = served(opened(stopped(stop)))
    kinds = {path.rpartition("/")[2].lstrip("0123456789") for path in small_files(intact)}
    assert kinds >= {".index", ".timeindex", ".txnindex", ".snapshot", ".summary", "klamm-state", "klamm-checkpoint"}
    for path in samples(intact):
        for what, damage in damages(path, intact.contents()[path], older.get(path), 2 if "000" in path else 6):
            disk = stopped(stop)
            damage(disk)
            manager = opened(disk)
            assert served(manager) == expected, f"{path}: {what}"
            assert all(manager.logs.high_watermark(key) <= log.log_end_offset for key, log in manager.logs.items())


@pytest.mark.mutant("transaction_index_believed")
@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", STOPS)
@pytest.mark.parametrize("ending", ["index", ".txnindex", ".snapshot", ".summary", "-checkpoint"])
def test_all_files_of_a_kind_may_be_deleted(stop: str, ending: str) -> None:
    expected, disk = served(opened(stopped(stop))), stopped(stop)
    for path in [path for path in disk.files if path.endswith(ending) and path.count("/") == 3]:
        disk.overwrite(path, None)
    manager = opened(disk)
    assert served(manager) == expected
    assert reports_clean(manager) == (stop != "rebooted")
    assert ending == ".snapshot" or stop == "rebooted" or list(manager.rebuilt.take())
    disk.crash()
    again = opened(disk)
    assert served(again) == expected
    assert not list(again.rebuilt.take())


@pytest.mark.parametrize("stop", STOPS)
def test_nothing_is_rebuilt_or_missed_in_an_intact_folder(stop: str) -> None:
    manager = opened(stopped(stop))
    assert (list(manager.rebuilt.take()), manager.short_logs, reports_clean(manager)) == ([], {}, stop != "rebooted")


@pytest.mark.rules("40")
@pytest.mark.parametrize("lines_lost", [0, 1, 2])
@pytest.mark.parametrize(
    "harm",
    [
        (b"node.id=1", b"node.id=13"),
        (b"directory.id=", b"directory.id=" + b"A" * 22 + b"\n#"),
        (b"# Klamm", b"# Klemn"),
    ],
    ids=["node", "directory", "mark"],
)
def test_the_copy_replaces_damaged_meta_properties_that_still_parse(harm: tuple[bytes, bytes], lines_lost: int) -> None:
    disk, path = stopped("clean"), "/data/meta.properties"
    before = replace(opened(stopped("clean")).claim.properties, cluster_id="cluster")
    write_meta_properties(disk, "/data", intact := before.encode().encode())
    lines = intact.splitlines(keepends=True)
    disk.overwrite(path, b"".join(lines[: len(lines) - lines_lost]).replace(*harm))
    manager = opened(disk)
    assert (manager.claim.properties, manager.claim.was_damaged) == (before, True)
    assert disk.contents()[path] == intact


@pytest.mark.rules("40")
def test_intact_meta_properties_count_if_their_copy_is_older() -> None:
    """A broker that is killed between its writes of the two files leaves this."""
    disk, path = stopped("clean"), "/data/meta.properties"
    older = opened(stopped("clean")).claim.properties
    write_meta_properties(disk, "/data", replace(older, cluster_id=None).encode().encode())
    disk.overwrite(path, replace(older, cluster_id="cluster").encode().encode())
    manager = opened(disk)
    assert (manager.cluster_id, manager.claim.was_damaged) == ("cluster", False)


@pytest.mark.rules("40")
def test_a_copy_that_was_left_behind_does_not_replace_kafkas_meta_properties() -> None:
    disk = stopped("clean")
    disk.overwrite("/data/meta.properties", b"version=1\nnode.id=1\ncluster.id=klamm.test\n")
    with pytest.raises(LogDirectoryError, match="Apache Kafka"):
        opened(disk)


@pytest.mark.rules("40")
@pytest.mark.parametrize("copy", [None, b"damaged"])
@pytest.mark.parametrize(
    "harm",
    [
        (b"node.id=1", b"node.id=3"),
        (b"=cluster", b"=bluster"),
        (b"version", b"wersion"),
        (b"cluster.id", b"bluster.id"),
    ],
)
def test_the_operator_is_told_how_to_keep_the_logs_of_a_folder_without_a_name(
    harm: tuple[bytes, bytes], copy: bytes | None
) -> None:
    expected, disk, path = served(opened(stopped("clean"))), stopped("clean"), "/data/meta.properties"
    disk.overwrite(path, disk.contents()[path].replace(*harm))
    disk.overwrite(f"{path}.copy", copy)
    disk.overwrite(RUN_MARKER, None)
    with pytest.raises(LogDirectoryError, match=f"delete {path}"):
        LogManager.open("/data", node_id=BrokerId(1), clock=FakeClock(), file_system=disk, cluster_id="cluster")
    disk.overwrite(path, None)
    manager = opened(disk)
    assert manager.log_dir_id != expected[0] and served(manager)[2:] == expected[2:]


def test_a_clean_start_needs_no_batch_and_no_index() -> None:
    disk = stopped("clean")
    for path in disk.files:
        if path.endswith((".log", ".index", ".timeindex")):
            disk.fail_sector(path, 0, 1_000)
    manager = opened(disk)
    assert reports_clean(manager) and not list(manager.rebuilt.take())
    assert not any(log.damage for log in manager.logs.values())


def check_all(manager: LogManager) -> None:
    for log in manager.logs.values():
        for segment in tuple(log.segments):
            check_small_files(log, segment)
    manager.checkpointer.files.verify()
    manager.checkpointer.write()


@pytest.mark.rules("40")
def test_damage_under_a_running_broker_is_not_served_and_the_scrub_repairs_it() -> None:
    intact = stopped("clean")
    manager = opened(intact)
    manager.checkpointer.write()
    expected, before = served(manager), intact.contents()
    for path in samples(intact):
        is_read_at_the_start_only = "meta.properties" in path or path == RUN_MARKER
        is_summary_of_active = path.endswith(".summary") and path == max(
            each for each in before if each.endswith(".summary") and each[:8] == path[:8]
        )
        for what, damage in damages(path, before[path], None, 1) if not is_read_at_the_start_only else ():
            if what.startswith("replaced") and what != "replaced by b''":
                continue
            disk = stopped("clean")
            manager = opened(disk)
            manager.checkpointer.write()
            damage(disk)
            if what != "missing":
                assert served(manager) == expected, f"{path}: {what}"
            check_all(manager)
            assert served(manager) == expected, f"{path}: {what}"
            if not path.endswith(".snapshot") and not is_summary_of_active:
                for log in manager.logs.values():
                    log.segments.active.write_indexes(final=False)
                # An index that is rebuilt has its entries at other batches, if the segment grew across a restart.
                is_index = path.endswith((".index", ".timeindex"))
                assert is_index or disk.contents()[path] == before[path], f"{path}: {what}"
                assert list(manager.rebuilt.take()), f"{path}: {what}"
                check_all(manager)
                assert not list(manager.rebuilt.take()), f"{path}: {what}"


@pytest.mark.rules("40")
@pytest.mark.parametrize("is_unreadable", [True, False])
def test_aborted_transactions_are_not_rebuilt_from_damaged_batches_in_silence(is_unreadable: bool) -> None:
    disk = stopped("clean")
    log = opened(disk).logs[KEY]
    path = segments_of(disk, "t")[1]
    if is_unreadable:
        disk.fail_sector(path, 0, 512)
    else:
        disk.flip_bit(path, 8 * 50)  # in a producer id
    disk.overwrite(path.replace(".log", ".txnindex"), None)
    with pytest.raises(LogCorruptError):
        log.aborted_transactions(Offset(base_of(path)), log.log_end_offset)
    assert log.damage.aborts_unknown == (base_of(path), base_of(segments_of(disk, "t")[2]))


@pytest.mark.rules("40")
def test_a_flush_goes_on_without_files_that_somebody_has_deleted() -> None:
    disk = stopped("clean")
    manager = opened(disk)
    log = manager.logs[KEY]
    while log.recovery_point >= log.segments.active.base_offset:
        append(log, b"x" * 200, epoch=9)
    for path in small_files(disk):
        if "/t-0/" in path and not path.endswith(".snapshot"):
            disk.overwrite(path, None)
    run_in_line(log.flush())
    before = served(manager)
    disk.crash()
    assert served(opened(disk)) == before


# -- segments


def lose_segment(disk: FakeFileSystem, path: str) -> None:
    for each in [each for each in disk.files if each.startswith(path[:-3])]:
        disk.overwrite(each, None)


@pytest.mark.mutant("missing_first_segment_passes")
@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", STOPS)
@pytest.mark.parametrize(("name", "key"), [("t", KEY), ("c", COMPACTED_KEY)])
@pytest.mark.parametrize("number", [0, 1])
def test_a_missing_segment_is_a_damaged_range(stop: str, name: str, key: TopicIdPartition, number: int) -> None:
    intact, disk = opened(stopped(stop)).logs[key], stopped(stop)
    paths = segments_of(disk, name)
    lose_segment(disk, paths[number])
    first, following = max(base_of(paths[number]), intact.log_start_offset), base_of(paths[number + 1])
    for _ in range(2):
        manager = opened(disk)
        log = manager.logs[key]
        assert ranges(log) == [(first, following)]
        assert (log.log_start_offset, log.log_end_offset) == (intact.log_start_offset, intact.log_end_offset)
        assert content(log, following) == content(intact, following)
        assert log.derived.epoch_cache.entries == intact.derived.epoch_cache.entries
        assert not manager.short_logs
        with pytest.raises(LogCorruptError):
            log.read(Offset(first), max_bytes=1, end_offset=log.log_end_offset)
        disk.crash()


@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", STOPS)
@pytest.mark.parametrize("is_unreadable", [True, False])
def test_producers_are_not_rebuilt_from_unchecked_batches(stop: str, is_unreadable: bool) -> None:
    disk = stopped(stop)
    path = segments_of(disk, "t")[1]
    for snapshot in [each for each in disk.files if each.endswith(".snapshot")]:
        disk.overwrite(snapshot, None)
    if is_unreadable:
        disk.fail_sector(path, 0, 512)
    else:
        disk.flip_bit(path, 8 * 50)  # in a producer id
    assert opened(disk).logs[KEY].damage.producers_unknown_from == base_of(path)


@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", STOPS)
def test_a_short_middle_segment_keeps_its_aborted_transactions(stop: str) -> None:
    intact, disk = opened(stopped(stop)).logs[KEY], stopped(stop)
    path, following = segments_of(disk, "t")[1:3]
    found = offsets(disk.contents()[path])
    disk.overwrite(path, disk.contents()[path][:-1])
    log = opened(disk).logs[KEY]
    assert ranges(log) == [(found[-1][0], base_of(following))]
    assert (log.damage.aborts_unknown, log.damage.producers_unknown_from) == (None, None)
    assert len(log.derived.aborted) == len(intact.derived.aborted)


@pytest.mark.parametrize("stop", STOPS)
def test_segments_that_retention_has_deleted_are_not_missed(stop: str) -> None:
    disk = stopped(stop)
    log = opened(disk).logs[KEY]
    log.advance_log_start_to(Offset(base_of(segments_of(disk, "t")[2])))
    assert delete_below_start(log) == 2
    disk.crash()
    again = opened(disk).logs[KEY]
    assert (again.log_start_offset, bool(again.damage)) == (log.log_start_offset, False)


@pytest.mark.rules("40")
@pytest.mark.parametrize("damage", ["offset", "value", "short"])
def test_a_damaged_compacted_segment_replaces_nothing_after_a_crash(damage: str) -> None:
    expected, disk = served(opened(stopped("killed"))), stopped("killed")
    path = segments_of(disk, "c")[1]
    data = disk.contents()[path]
    last = [position for position, _ in batches(data)][-1]
    disk.overwrite(f"{path}.swap", data[:last] if damage == "short" else data)
    if damage != "short":
        disk.flip_bit(f"{path}.swap", 8 * (last + (6 if damage == "offset" else 70)))
    assert served(opened(disk)) == expected


@pytest.mark.rules("40")
def test_a_log_without_records_keeps_its_epoch() -> None:
    disk = stopped("clean")
    manager = opened(disk)
    log = manager.logs[KEY]
    log.advance_log_start_to(log.log_end_offset)
    delete_below_start(log)
    assert run_in_line(manager.shutdown(broker_epoch=BrokerEpoch(7)))
    disk.flip_bit("/data/t-0/leader-epoch-checkpoint", 8 * 4 + 2)
    assert opened(disk).logs[KEY].derived.epoch_cache.entries == ((2, log.log_end_offset),)


def twin(disk: FakeFileSystem, path: str) -> bytes:
    """A segment of another log that was filled in step: the same offsets and sizes, and intact batches."""
    data = bytearray(disk.contents()[path])
    for position, header in batches(bytes(data)):
        end_position = position + header.size_bytes
        data[end_position - 2] ^= 1
        data[position + 17 : position + 21] = crc32c(data[position + 21 : end_position]).to_bytes(4, "big")
    return bytes(data)


@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", [*STOPS, "running"])
@pytest.mark.parametrize(("name", "key"), [("t", KEY), ("c", COMPACTED_KEY)])
def test_a_segment_of_another_log_is_not_served(stop: str, name: str, key: TopicIdPartition) -> None:
    disk = stopped(stop)
    path, following = segments_of(disk, name)[1:3]
    manager, foreign = opened(disk) if stop == "running" else None, twin(disk, path)
    disk.overwrite(path, foreign)
    if manager is not None:
        run_in_line(scrub_log(manager.logs[key]))
    for _ in range(2):
        manager = manager or opened(disk)
        assert (ranges(manager.logs[key]), set_aside(disk)) == ([(base_of(path), base_of(following))], [foreign])
        disk.crash()
        manager = None


@pytest.mark.rules("40")
@pytest.mark.parametrize("whose", [{"partition": 1}, {"topic_id": COMPACTED_KEY.topic_id}], ids=["partition", "topic"])
@pytest.mark.parametrize("with_batches", [True, False])
def test_the_summary_of_another_log_is_not_trusted(whose: dict[str, Any], with_batches: bool) -> None:
    disk = stopped("clean")
    path, following = segments_of(disk, "t")[1:3]
    foreign, summary_path = twin(disk, path), path.replace(".log", ".summary")
    summary = read_summary(disk, summary_path)._replace(first_batch=foreign[:HEADER_SIZE], **whose)
    disk.overwrite(summary_path, summary.encode())
    if with_batches:
        disk.overwrite(path, foreign)
    assert ranges(opened(disk).logs[KEY]) == [(base_of(path), base_of(following))] * with_batches


@pytest.mark.rules("41")
@pytest.mark.parametrize("is_running", [False, True])
def test_an_older_version_of_a_compacted_segment_brings_back_no_deleted_key(is_running: bool) -> None:
    disk = stopped("clean")
    manager, older = opened(disk), disk.contents()
    log = manager.logs[COMPACTED_KEY]
    manager.logs.high_watermarks.attach_replicas(lambda key: manager.logs[key].log_end_offset)
    for number in range(9):
        append_keyed(log, (b"%d" % number, b"y" * 200), epoch=9)
    run_in_line(log.flush())
    assert run_in_line(manager.cleaner.clean_filthiest())
    path, following = segments_of(disk, "c")[:2]
    assert older[path] != disk.contents()[path]
    if not is_running:
        assert run_in_line(manager.shutdown(broker_epoch=BrokerEpoch(7)))
    disk.overwrite(path, older[path])
    log = log if is_running else opened(disk).logs[COMPACTED_KEY]
    log.lost_files.check()
    assert (ranges(log), set_aside(disk)) == ([(0, base_of(following))], [older[path]])


@pytest.mark.rules("40")
@pytest.mark.parametrize("suffix", [".index.swap", ".timeindex.swap"])
def test_compaction_goes_on_without_an_index_that_somebody_has_deleted(
    suffix: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def compacted(disk: FakeFileSystem) -> list[object]:
        manager = opened(disk)
        manager.logs.high_watermarks.attach_replicas(lambda key: manager.logs[key].log_end_offset)
        assert run_in_line(manager.cleaner.clean_filthiest())
        return served(manager)

    def switch_after_deletion(swap: SegmentSwap) -> list[str]:
        disk.overwrite(swap.new.path.replace(".log.swap", suffix), None)
        return switch(swap)

    expected, disk, switch = compacted(stopped("clean")), stopped("clean"), SegmentSwap.switch
    monkeypatch.setattr(SegmentSwap, "switch", switch_after_deletion)
    assert compacted(disk) == expected


@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", STOPS)
@pytest.mark.parametrize("is_renamed", [False, True])
def test_the_name_of_a_file_does_not_make_a_log_longer(stop: str, is_renamed: bool) -> None:
    intact, disk = opened(stopped(stop)).logs[KEY], stopped(stop)
    last = segments_of(disk, "t")[-1]
    disk.overwrite(f"/data/t-0/{9000:020}.log", disk.contents()[last] if is_renamed else b"")
    if is_renamed:
        disk.overwrite(last, None)
    manager = opened(disk)
    log = manager.logs[KEY]
    assert (log.log_end_offset, ranges(log)) == (base_of(last) if is_renamed else intact.log_end_offset, [])
    assert not reports_clean(manager) and bool(set_aside(disk)) == is_renamed


@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", STOPS)
def test_a_log_whose_files_are_all_empty_is_short(stop: str) -> None:
    disk = stopped(stop)
    for path in [path for path in disk.files if "/t-0/" in path]:
        disk.overwrite(path, b"")
    manager = opened(disk)
    log = manager.logs[KEY]
    assert (log.log_end_offset, ranges(log), reports_clean(manager)) == (log.log_start_offset, [], False)


@pytest.mark.parametrize("name", ["0.log", "9" * 20 + ".log", "notes.log", "7.snapshot", "7.log.swap"])
def test_a_file_with_another_name_than_a_segment_has_is_ignored(name: str) -> None:
    expected, disk = served(opened(stopped("killed"))), stopped("killed")
    disk.overwrite(f"/data/t-0/{name}", disk.contents()[segments_of(disk, "t")[1]])
    assert served(opened(disk)) == expected


def with_large_batches_and_gaps(stop: str) -> tuple[FakeFileSystem, list[str]]:
    """A compacted log with the offsets 0-3, 16-19, 32-35 and 48-55 in batches of four, each of them in the index."""
    disk = FakeFileSystem()
    manager = opened(disk)
    run_in_line(manager.note_registered(BrokerEpoch(7)))
    log = manager.create("c", COMPACTED_KEY.topic_id, 0, replace(CONFIGS["c"], segment_bytes=13 * 4_200))
    manager.logs.high_watermarks.attach_replicas(lambda key: manager.logs[key].log_end_offset)
    for number in range(15):
        keys = [b"%d" % (4 * number + each) if number % 4 == 0 else b"same" for each in range(4)]
        append_keyed(log, *[(key, b"x" * 1_000) for key in keys], epoch=1)
    run_in_line(log.flush())
    assert run_in_line(manager.cleaner.clean_filthiest())
    manager.checkpointer.write()
    if stop == "clean":
        assert run_in_line(manager.shutdown(broker_epoch=BrokerEpoch(7)))
    disk.crash()
    return disk, segments_of(disk, "c")


def flip_base_offset(disk: FakeFileSystem, path: str, number: int, bit: int) -> None:
    data = bytearray(disk.contents()[path])
    data[[position for position, _ in batches(bytes(data))][number] + 7] ^= bit
    disk.overwrite(path, bytes(data))


@pytest.mark.rules("39")
def test_a_base_offset_that_has_moved_within_a_gap_stays_damaged_until_it_is_repaired() -> None:
    disk, paths = with_large_batches_and_gaps("clean")
    flip_base_offset(disk, paths[0], 1, 8)
    log = opened(disk).logs[COMPACTED_KEY]
    run_in_line(scrub_log(log))
    log.damage.examine(4)  # as the repair does first
    assert (ranges(log), log.damage.differing) == ([(4, 32)], [])


@pytest.mark.rules("40")
@pytest.mark.parametrize("bit", [2, 64])
def test_the_last_base_offset_of_a_compacted_log_is_rejected_where_no_gap_can_be(bit: int) -> None:
    disk, paths = with_large_batches_and_gaps("killed")
    flip_base_offset(disk, paths[-1], -1, bit)
    manager = opened(disk)
    assert (manager.logs[COMPACTED_KEY].log_end_offset, reports_clean(manager)) == (56, False)


@pytest.mark.rules("39")
def test_a_reader_notices_a_batch_that_ends_after_the_log() -> None:
    disk, paths = with_large_batches_and_gaps("clean")
    flip_base_offset(disk, paths[-1], -1, 2)
    log = opened(disk).logs[COMPACTED_KEY]
    with pytest.raises(LogCorruptError):
        log.read(Offset(56), max_bytes=1, end_offset=log.log_end_offset)


def with_unsynced_batches(
    stop: str, committed: int | None = None, later_epoch: int = 2
) -> tuple[FakeFileSystem, str, int]:
    """Returns the folder, a segment with ten batches that were not synced, and the size of each. No checkpoint knows
    of them, unless `committed` is given as their high watermark. The second five batches have `later_epoch`.
    """
    disk = FakeFileSystem()
    manager = opened(disk)
    run_in_line(manager.note_registered(BrokerEpoch(7)))
    manager.checkpointer.write()
    log = manager.create("t", KEY.topic_id, 0, LogConfig())
    for number in range(10):
        append(log, b"value %d" % number, epoch=2 if number < 5 else later_epoch, producer_id=5, base_sequence=number)
    if committed is not None:
        manager.logs.high_watermarks.attach_replicas(lambda _: Offset(committed))
        manager.checkpointer.write()
    disk.crash()
    if stop == "rebooted":
        disk.overwrite(RUN_MARKER, None)
    return disk, log.segments.active.path, log.size_bytes // 10


@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", ["killed", "rebooted"])
@pytest.mark.parametrize("byte", [7, 9, 11, 16, 18, 26, 70])  # offset, length twice, magic, CRC, count, value
@pytest.mark.mutant("recovery_truncates_at_damage")
def test_a_flipped_bit_does_not_cost_the_batches_after_it(stop: str, byte: int) -> None:
    disk, path, size = with_unsynced_batches(stop)
    disk.flip_bit(path, 8 * (3 * size + byte) + 2)
    for _ in range(2):
        manager = opened(disk)
        log = manager.logs[KEY]
        assert (ranges(log), log.log_end_offset, log.damage.producers_unknown_from) == ([(3, 4)], 10, 3)
        assert offsets(content(log, 4)) == [(offset, offset + 1) for offset in range(4, 10)]
        assert reports_clean(manager) == (stop == "killed")
        disk.crash()


@pytest.mark.rules("39")
def test_a_last_batch_that_waits_for_a_repair_keeps_its_offsets_over_a_clean_restart() -> None:
    disk, path, size = with_unsynced_batches("killed")
    manager = opened(disk)
    disk.flip_bit(path, 8 * (9 * size + 70))
    run_in_line(scrub_log(manager.logs[KEY]))
    assert run_in_line(manager.shutdown(broker_epoch=BrokerEpoch(7)))
    log = opened(disk).logs[KEY]
    assert (ranges(log), log.log_end_offset) == ([(9, 10)], 10)


@pytest.mark.rules("18")
@pytest.mark.parametrize(("stop", "committed"), [("killed", None), ("rebooted", None), ("rebooted", 5)])
def test_a_hole_ends_the_log_only_if_a_power_failure_explains_it_and_the_rest_is_kept(
    stop: str, committed: int | None
) -> None:
    disk, path, size = with_unsynced_batches(stop, committed)
    disk.files[path].data[3 * size + 30 : 5 * size] = bytes(2 * size - 30)
    rest = disk.contents()[path][3 * size :]
    log = opened(disk).logs[KEY]
    expected = ([(3, 5)], 10, []) if stop == "killed" else ([], 3, [rest])
    assert (ranges(log), log.log_end_offset, set_aside(disk)) == expected


@pytest.mark.rules("40")
@pytest.mark.parametrize("checkpoints", ["intact", "missing", "empty", "one is old"])
def test_a_hole_of_a_power_failure_does_not_cost_the_committed_records_after_it(checkpoints: str) -> None:
    disk, path, size = with_unsynced_batches("rebooted", committed=6)
    disk.files[path].data[3 * size + 30 : 5 * size] = bytes(2 * size - 30)
    for name in [name for name in disk.files if name.count("/") == 2 and name.endswith("checkpoint")]:
        if checkpoints in ("missing", "empty"):
            disk.overwrite(name, None if checkpoints == "missing" else b"")
    if checkpoints == "one is old":
        disk.overwrite("/data/replication-offset-checkpoint", b"0\n1\nt 0 1\n")
    for _ in range(2):
        manager = opened(disk)
        log = manager.logs[KEY]
        assert (ranges(log), log.log_end_offset, set_aside(disk), reports_clean(manager)) == ([(3, 5)], 10, [], False)
        assert offsets(content(log, 5)) == [(offset, offset + 1) for offset in range(5, 10)]
        manager.checkpointer.write()
        disk.power_failure(Random(0))


@pytest.mark.rules("40")
def test_an_old_checkpoint_of_high_watermarks_hides_no_loss() -> None:
    disk, path, size = with_unsynced_batches("rebooted", committed=6)
    disk.overwrite(path, disk.contents()[path][: 3 * size])
    disk.overwrite("/data/replication-offset-checkpoint", b"0\n1\nt 0 1\n")
    assert opened(disk).logs[KEY].missing_up_to == 6


@pytest.mark.rules("40")
@pytest.mark.parametrize("committed", [9, 3])
def test_an_old_epoch_checkpoint_costs_no_committed_record_after_a_power_failure(committed: int) -> None:
    """Uncommitted batches that it lacks may have been truncated, and have come back."""
    disk = FakeFileSystem()
    manager = opened(disk)
    log = manager.create("t", KEY.topic_id, 0, LogConfig())
    for number in range(9):
        append(log, b"value", epoch=number // 3)
    manager.logs.high_watermarks.attach_replicas(lambda _: Offset(committed))
    manager.checkpointer.write()
    disk.crash()
    disk.overwrite("/data/t-0/leader-epoch-checkpoint", b"0\n1\n0 0\n")
    found = opened(disk).logs[KEY]
    assert (found.log_end_offset, found.derived.epoch_cache.entries) == (
        committed,
        log.derived.epoch_cache.entries[: committed // 3],
    )


@pytest.mark.rules("18")
def test_a_hole_before_batches_that_may_have_come_back_is_truncated_with_them() -> None:
    disk, path, size = with_unsynced_batches("rebooted", committed=10, later_epoch=3)
    data = disk.files[path].data
    data[3 * size + 30 : 5 * size] = bytes(2 * size - 30)
    for number in range(5, 10):
        data[number * size + 15] = 1  # the leader epoch
    log = opened(disk).logs[KEY]
    assert (ranges(log), log.log_end_offset, len(disk.contents()[path])) == ([], 3, 3 * size)


@pytest.mark.rules("40")
@pytest.mark.parametrize("byte", [9, 70], ids=["length", "value"])
def test_a_damaged_last_batch_is_set_aside_and_the_stop_is_unclean(byte: int) -> None:
    disk, path, size = with_unsynced_batches("killed")
    disk.flip_bit(path, 8 * (9 * size + byte))
    last = disk.contents()[path][9 * size :]
    manager = opened(disk)
    assert (manager.logs[KEY].log_end_offset, reports_clean(manager), set_aside(disk)) == (9, False, [last])
    assert manager.short_logs[TopicPartition("t", 0)].drops_records


@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", ["killed", "clean"])
@pytest.mark.parametrize("byte", [12, 13, 15])
@pytest.mark.parametrize("number", [0, 4, 9])
def test_a_flipped_bit_in_the_epoch_of_a_batch_is_corrected(stop: str, byte: int, number: int) -> None:
    disk, path, size = with_unsynced_batches("killed")
    intact = disk.contents()[path]
    if stop == "clean":
        assert run_in_line(opened(disk).shutdown(broker_epoch=BrokerEpoch(7)))
        disk.overwrite(path.replace(".log", ".index"), None)  # or the start would not read the batches
    disk.flip_bit(path, 8 * (number * size + byte))
    manager = opened(disk)
    log = manager.logs[KEY]
    assert (content(log), log.derived.epoch_cache.entries) == (intact, ((2, 0),))
    assert reports_clean(manager) == (number < 9)


# -- logs that may be short


def truncate_last_segment(disk: FakeFileSystem) -> None:
    path = segments_of(disk, "t")[-1]
    data = disk.contents()[path]
    disk.overwrite(path, data[: 12 + int.from_bytes(data[8:12], "big")])


def lose_last_segment(disk: FakeFileSystem) -> None:
    lose_segment(disk, segments_of(disk, "t")[-1])


def lose_log(disk: FakeFileSystem) -> None:
    disk.lose_folder("/data/t-0")


def restore_older_log(disk: FakeFileSystem) -> None:
    lose_log(disk)
    for path, data in _history("clean")[1].items():
        if "/t-0/" in path:
            disk.overwrite(path, data)


@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", ["clean", "killed"])
@pytest.mark.parametrize("damage", [truncate_last_segment, lose_last_segment, lose_log, restore_older_log])
def test_a_short_log_is_not_reported_as_clean_and_knows_what_was_committed(
    stop: str, damage: Callable[[FakeFileSystem], None]
) -> None:
    committed, disk = opened(stopped(stop)).logs[KEY].log_end_offset, stopped(stop)
    damage(disk)
    for _ in range(3):
        manager = opened(disk)
        assert not reports_clean(manager)
        log = manager.create("t", KEY.topic_id, 0, CONFIG)
        assert log.log_end_offset < log.checkpointed.missing_up_to == committed
        append(log, b"not committed", epoch=20)
        manager.checkpointer.write()
        assert manager.logs.high_watermark(KEY) < log.log_end_offset
        disk.crash()


@pytest.mark.rules("40")
@pytest.mark.parametrize("stop", ["clean", "killed"])
@pytest.mark.parametrize("new_count", [1, 2, 3], ids=["longer", "as_long", "shorter"])
def test_the_truncated_end_of_an_old_copy_does_not_pass_for_committed(stop: str, new_count: int) -> None:
    disk = FakeFileSystem()
    manager = opened(disk)
    manager.set_cluster_id("cluster")
    run_in_line(manager.note_registered(BrokerEpoch(7)))
    log = manager.create("t", KEY.topic_id, 0, CONFIG)
    for value in (b"committed", b"not committed", b"not committed"):
        append(log, value, epoch=0)
    old_copy = {path: data for path, data in disk.contents().items() if path.startswith("/data/t-0/")}
    log.truncate_to(Offset(1))
    for _ in range(new_count):
        append(log, b"committed instead", epoch=1)
    manager.logs.high_watermarks.attach_replicas(lambda _: log.log_end_offset)
    manager.checkpointer.write()
    if stop == "clean":
        assert run_in_line(manager.shutdown(broker_epoch=BrokerEpoch(7)))
    disk.crash()
    for path in disk.contents():
        if path in old_copy:
            disk.overwrite(path, old_copy[path])
        elif path.startswith("/data/t-0/"):
            disk.remove(path)

    for _ in range(2):
        manager = opened(disk)
        assert (manager.logs.high_watermark(KEY), manager.logs[KEY].log_end_offset) == (1, 3)
        assert not reports_clean(manager)
        disk.crash()


@pytest.mark.rules("40")
def test_a_log_that_is_longer_than_at_the_clean_stop_is_not_reported_as_clean() -> None:
    disk, older = stopped("clean"), _history("clean")[1]
    for path, data in older.items():
        if path.endswith("-checkpoint") and path.count("/") == 2:
            disk.overwrite(path, data)
    assert not reports_clean(opened(disk))


@pytest.mark.rules("40")
def test_the_markers_are_ignored_in_an_emptied_folder() -> None:
    disk = stopped("clean")
    for path in [path for path in disk.files if not path.startswith(("/data/.", "/data/meta.properties"))]:
        disk.overwrite(path, None)
    assert not reports_clean(opened(disk))


@pytest.mark.rules("40")
def test_a_copy_that_was_made_while_the_broker_ran_is_not_reported_as_clean() -> None:
    assert reports_clean(opened(stopped("killed")))
    assert not reports_clean(opened(stopped("killed").copy()))


def test_a_file_has_another_id_than_its_copy(tmp_path: Path) -> None:
    one, other, disk = tmp_path / "one", tmp_path / "other", RealFileSystem()
    one.touch()
    first = disk.file_id(str(one))
    shutil.copy2(one, other)
    assert disk.file_id(str(one)) == first != disk.file_id(str(other))
    assert disk.file_id(str(tmp_path / "none")) is None


@pytest.mark.rules("40")
def test_a_young_log_gets_its_topic_id_back_from_its_state_file() -> None:
    disk, _, _ = with_unsynced_batches("killed")
    written = disk.contents()["/data/t-0/partition.metadata"]
    disk.flip_bit("/data/t-0/partition.metadata", 8 * 21 + 5)
    assert opened(disk).logs[KEY].log_end_offset == 10
    assert disk.contents()["/data/t-0/partition.metadata"] == written


@pytest.mark.rules("24")
@pytest.mark.parametrize("stop", STOPS)
def test_a_topic_id_that_an_operator_has_written_counts_if_the_cluster_has_it(stop: str) -> None:
    expected, disk = content(opened(stopped(stop)).logs[KEY]), stopped(stop)
    key = KEY._replace(topic_id=UUID(int=9))
    write_topic_id(disk, "/data/t-0", key.topic_id)
    manager = opened(disk)
    manager.restore_topic_id(TopicPartition("t", 0), UUID(int=8))
    assert KEY in manager.logs
    manager.restore_topic_id(TopicPartition("t", 0), key.topic_id)
    assert content(manager.logs[key]) == expected
    disk.power_failure(Random(0))
    assert (content(opened(disk).logs[key], 2), set_aside(disk)) == (expected, [])
