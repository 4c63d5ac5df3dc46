"""Complete cleanings on a fake disk: compared with a model, across restarts, and interrupted at each disk operation."""

import asyncio
import errno
from dataclasses import replace
from random import Random
from uuid import UUID

import pytest
from harness.fake_clock import FakeClock
from harness.fake_file_system import FakeFileSystem, Killed
from harness.keyed_logs import (
    COMPACTED,
    DIRECTORY,
    KEY,
    CleanedDisk,
    Record,
    append_keyed,
    keyed_batch,
    records,
    run_in_line,
    table,
)
from harness.log_builder import expire
from harness.retention import apply_retention, delete_below_start
from klamm.broker.log.formats.text_files import CLEANER_CHECKPOINT, read_offsets
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.producers.producer_state import ANY_PRODUCER
from klamm.broker.log.storage.log_events import LogCompacted, LogEvent
from klamm.broker.log.upkeep.compaction.cleanable import Cleanable
from klamm.broker.log.upkeep.compaction.offset_map import BYTES_PER_KEY
from klamm.broker.replication.retention.rule import Limits
from klamm.cluster.topic_config import TopicConfig
from klamm.node.clocks.confirmed_clock import SETTLE_MS_MIN, ConfirmedClock
from klamm.proto.errors import KafkaStorageError, OutOfOrderSequenceNumberError
from klamm.proto.identifiers import LeaderEpoch, Offset, TopicIdPartition, TopicPartition
from klamm.proto.records.batch import HEADER_SIZE, batches, check_batch, parse_header, set_max_timestamp

DAY_MS = 86_400_000
ONLY_COMPACTED = TopicConfig.resolve({"cleanup.policy": "compact"})


def test_one_that_is_dirty_again_at_once_keeps_no_other_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    config = replace(COMPACTED, min_cleanable_dirty_ratio=0.5)
    disk = CleanedDisk(config=config)
    other = disk.manager.create("other", UUID(int=8), 0, config)

    def write(log: PartitionLog) -> None:
        for number in range(12):
            append_keyed(log, (b"hot", b"%d" % number * 40))
        log.unsynced.flush_now(log.log_end_offset)

    cleaner, cleaned = disk.manager.cleaner, []
    clean = cleaner._clean

    async def clean_and_write(log: PartitionLog, cleanable: Cleanable, expired_below: int) -> bool:
        done = await clean(log, cleanable, expired_below)
        cleaned.append(log)
        write(disk.log)
        if len(cleaned) == 2:
            write(other)
        if len(cleaned) == 10:
            raise asyncio.CancelledError
        return done

    monkeypatch.setattr(cleaner, "_clean", clean_and_write)
    disk.manager.logs.high_watermarks.attach_replicas(lambda key: disk.manager.logs[key].log_end_offset)
    write(disk.log)
    with pytest.raises(asyncio.CancelledError):
        run_in_line(cleaner._run())
    assert cleaned.count(other) == 1


def test_tombstones_may_be_kept_for_ever() -> None:
    """Kafka's users set the largest 64-bit integer for that."""
    topic_config = TopicConfig.resolve({"cleanup.policy": "compact", "delete.retention.ms": str(2**63 - 1)})
    config = replace(COMPACTED, delete_retention_ms=LogConfig.from_topic_config(topic_config).delete_retention_ms)
    disk = CleanedDisk(config=config)
    append_keyed(disk.log, (b"key", b"1"))
    append_keyed(disk.log, (b"key", None))
    for index in range(30):
        append_keyed(disk.log, (b"filler", b"%d" % index * 20))
    assert disk.clean()
    disk.clock.advance(1000 * 365 * DAY_MS)
    for index in range(30):
        append_keyed(disk.log, (b"filler", b"%d" % index * 20))
    assert disk.clean()
    assert disk.log.compaction.uncleanable is None
    assert (records(disk.log)[0].key, records(disk.log)[0].value) == (b"key", None)


@pytest.mark.rules("41")
@pytest.mark.parametrize("is_full", [False, True])
def test_a_group_in_the_middle_of_a_batch_holds_its_tombstones_also_on_a_full_disk(
    is_full: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def passed_below(_key: TopicIdPartition, _hold_ms: int) -> int:
        return 1

    disk = CleanedDisk()
    events: list[LogEvent] = []
    disk.manager.logs.attach_replicas(None, lambda _, event: events.append(event), passed_below)
    append_keyed(disk.log, (b"ann", None), (b"bob", None))
    for _ in range(2):
        disk.clock.advance(disk.config.delete_retention_ms)
        for index in range(30):
            append_keyed(disk.log, (b"filler", b"%d" % index * 20))
        with monkeypatch.context() as patches:
            patches.setattr(type(disk.log.disk), "is_full", is_full)
            assert disk.clean()
    assert [record.key for record in records(disk.log) if record.value is None] == [b"bob"]
    assert events[-1] == LogCompacted(withheld_below=2)


@pytest.mark.parametrize("timestamp", [-1, 1, 2**50])
@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_quiet_log_is_compacted_after_the_lag_whatever_its_timestamps(timestamp: int, is_restarted: bool) -> None:
    config = replace(COMPACTED, min_cleanable_dirty_ratio=1.0, max_compaction_lag_ms=7 * DAY_MS)
    disk = CleanedDisk(config=config)
    disk.disk.now_ms = disk.clock.wall_ms()
    append_keyed(disk.log, (b"ann", b"street"), (b"bob", b"lane"), (b"ann", None), timestamp=timestamp)
    disk.clock.advance(7 * DAY_MS)
    assert not disk.clean() and disk.log.segment_count == 1
    if is_restarted:
        disk = disk.restarted(clean=True)
    disk.clock.advance(1)
    disk.clean()
    assert disk.log.segment_count == 2
    disk.clean()
    assert [(record.key, record.value) for record in records(disk.log)] == [(b"bob", b"lane"), (b"ann", None)]
    disk.clock.advance(8 * DAY_MS)
    assert not disk.clean() and disk.log.segment_count == 2


def fill(log: PartitionLog, random: Random, count: int, *, producers: dict[int, int] | None = None) -> None:
    """Appends batches with a few keys, some of them tombstones, some compressed."""
    for _ in range(count):
        pairs = [
            (b"key-%d" % random.randrange(12), None if random.random() < 0.15 else b"%d" % random.randrange(10**6))
            for _ in range(random.randint(1, 4))
        ]
        producer, sequence = -1, -1
        if producers and random.random() < 0.5:
            producer = random.choice(sorted(producers))
            sequence = producers[producer]
            producers[producer] += len(pairs)
        append_keyed(
            log,
            *pairs,
            producer_id=producer,
            sequence=sequence,
            compression=random.choice([0, 0, 4]),
            timestamp=1_000 + log.log_end_offset,
        )


def shape(log: PartitionLog) -> list[tuple[int, int, int]]:
    """(base offset, next offset, record count) of each batch."""
    found = []
    for segment in log.segments:
        for _, header in segment.headers():
            found.append((header.base_offset, header.next_offset, header.record_count))
    return found


def check_invariants(log: PartitionLog) -> None:
    """What must hold for any log: intact batches in order, segments without gaps between them, and correct indexes."""
    segments = list(log.segments)
    for segment, end in zip(segments, log.segments.ends(log.log_end_offset), strict=True):
        expected = segment.base_offset
        data = segment.pread(0, segment.size)
        for at, _ in batches(data):
            header = check_batch(data, at)
            assert header.base_offset >= expected
            expected = header.next_offset
        assert expected == end
    for offset in range(log.log_start_offset, log.log_end_offset):
        data = log.read(Offset(offset), max_bytes=1, end_offset=log.log_end_offset)
        assert check_batch(data).last_offset >= offset
        assert len(list(batches(data))) == 1
    newest = max((record.timestamp for record in records(log)), default=None)
    found = log.max_timestamp()
    assert (None if found is None else found[0]) == newest


class Model:
    """What compaction may and may not do to the records of a log."""

    def __init__(self, before: list[Record], cleaned_to: int, active_base: int) -> None:
        self.before = before
        self.latest: dict[bytes | None, int] = {r.key: r.offset for r in before if r.offset < cleaned_to}
        self.cleaned_to = cleaned_to
        self.active_base = active_base

    def check(self, after: list[Record], *, tombstones_may_go: bool = False) -> None:
        assert set(after) <= set(self.before), "a record has changed, or come from nowhere"
        kept = {record.offset for record in after}
        for record in self.before:
            if record.offset >= self.cleaned_to:
                assert record.offset in kept, "a record that was not to be cleaned is gone"
            elif self.latest[record.key] > record.offset:
                assert record.offset not in kept, "a record stays that has a later one"
            elif record.value is not None or not tombstones_may_go:
                assert record.offset in kept, "the last record of a key is gone"


@pytest.mark.job("long", keep=2)
@pytest.mark.job("slow")
@pytest.mark.parametrize("seed", range(25))
def test_a_cleaned_log_is_the_latest_of_each_key(seed: int) -> None:
    random = Random(seed)
    disk = CleanedDisk(dedupe_buffer_size=random.choice([1 << 20, 5 * BYTES_PER_KEY]))
    producers = {1: 0, 2: 0}
    for _ in range(3):
        fill(disk.log, random, 40, producers=producers)
        before, expected = records(disk.log), table(disk.log)
        active = disk.log.segments.active.base_offset
        rounds = 0
        while disk.clean():
            rounds += 1
        assert rounds
        assert disk.log.compaction.cleaned_to == active
        Model(before, active, active).check(records(disk.log))
        assert table(disk.log) == expected
        check_invariants(disk.log)
        if random.random() < 0.5:
            log_before, shape_before = records(disk.log), shape(disk.log)
            disk.checkpoint()
            disk = disk.restarted(clean=random.random() < 0.5)
            assert records(disk.log) == log_before
            assert shape(disk.log) == shape_before
            assert disk.log.compaction.cleaned_to == active
            check_invariants(disk.log)
    # Time passes: the tombstones' retention time is over.
    expected = table(disk.log)
    disk.clock.advance(DAY_MS)
    fill(disk.log, random, 40)
    expected, before = table(disk.log), records(disk.log)
    active = disk.log.segments.active.base_offset
    while disk.clean():
        pass
    Model(before, active, active).check(records(disk.log), tombstones_may_go=True)
    assert table(disk.log) == expected
    check_invariants(disk.log)


def test_tombstones_go_when_delete_retention_has_passed_since_their_first_cleaning() -> None:
    disk = CleanedDisk(config=replace(COMPACTED, delete_retention_ms=1_000))

    def more() -> None:
        for index in range(20):
            append_keyed(disk.log, (b"other", b"%d" % index * 20))

    append_keyed(disk.log, (b"key", b"value"))
    append_keyed(disk.log, (b"key", None))
    more()
    disk.clock.advance(DAY_MS)  # before the first cleaning no time counts
    assert disk.clean()
    assert [r.value for r in records(disk.log) if r.key == b"key"] == [None]
    disk.clock.advance(999)
    more()
    assert disk.clean()
    assert [r.value for r in records(disk.log) if r.key == b"key"] == [None]
    disk.clock.advance(1)
    more()
    assert disk.clean()
    assert [r.value for r in records(disk.log) if r.key == b"key"] == []


@pytest.mark.rules("42")
def test_a_clock_in_doubt_neither_begins_nor_ends_the_time_of_a_tombstone() -> None:
    disk = CleanedDisk(config=replace(COMPACTED, delete_retention_ms=DAY_MS))
    clock = disk.manager.cleaner._clock = ConfirmedClock(disk.clock)

    def stays(*, is_confirmed: bool, jump_ms: int) -> bool:
        disk.clock.jump(jump_ms)
        if is_confirmed:
            clock._look()
            clock._confirm(clock.own_wall_ms() - clock.monotonic_ms())  # the other nodes have jumped too
            disk.clock.advance(SETTLE_MS_MIN)
        for index in range(20):
            append_keyed(disk.log, (b"other", b"%d" % index * 20))
        assert disk.clean()
        return any(record.key == b"key" for record in records(disk.log))

    append_keyed(disk.log, (b"key", None))
    assert stays(is_confirmed=False, jump_ms=-8 * DAY_MS)
    assert stays(is_confirmed=True, jump_ms=8 * DAY_MS)
    assert stays(is_confirmed=False, jump_ms=8 * DAY_MS)
    assert not stays(is_confirmed=True, jump_ms=0)


@pytest.mark.rules("17")
def test_a_retry_is_distinguished_from_a_new_batch_after_cleaning_and_restart() -> None:
    disk = CleanedDisk()
    for sequence in range(8):
        append_keyed(disk.log, (b"key", b"%d" % sequence), producer_id=5, sequence=sequence)
    for _ in range(30):
        append_keyed(disk.log, (b"key", b"later" * 10))
    assert disk.clean()
    assert all(record.value == b"later" * 10 for record in records(disk.log))
    for way in ("as it is", "clean", "crash", "without snapshots"):
        if way in ("clean", "crash"):
            disk = disk.restarted(clean=way == "clean")
        elif way == "without snapshots":
            disk.disk.crash()
            for path in [path for path in disk.disk.files if path.endswith(".snapshot")]:
                disk.disk.remove(path)
            disk = CleanedDisk(disk.disk)
        end = disk.log.log_end_offset
        for sequence in range(3, 8):
            appended = append_keyed(disk.log, (b"key", b"%d" % sequence), producer_id=5, sequence=sequence)
            assert (appended.duplicate, appended.base_offset) == (True, sequence), way
        with pytest.raises(OutOfOrderSequenceNumberError):
            append_keyed(disk.log, (b"key", b"x"), producer_id=5, sequence=9)
        assert disk.log.log_end_offset == end


def test_a_new_follower_of_a_cleaned_log_knows_its_producers_too() -> None:
    disk = CleanedDisk()
    for sequence in range(8):
        append_keyed(disk.log, (b"key", b"%d" % sequence), producer_id=5, sequence=sequence)
    for _ in range(30):
        append_keyed(disk.log, (b"key", b"later" * 10))
    assert disk.clean()
    follower = CleanedDisk().log
    while follower.log_end_offset < disk.log.log_end_offset:
        end = disk.log.log_end_offset
        data = disk.log.read(follower.log_end_offset, max_bytes=200, end_offset=end)
        follower.append_as_follower(data, gaps=disk.log.state.has_gaps)
    assert records(follower) == records(disk.log)
    for sequence in range(3, 8):
        appended = append_keyed(follower, (b"key", b"x"), producer_id=5, sequence=sequence)
        assert (appended.duplicate, appended.base_offset) == (True, sequence)


def test_producers_that_are_forgotten_leave_no_batch() -> None:
    disk = CleanedDisk()
    append_keyed(disk.log, (b"key", b"value"), producer_id=5, sequence=0)
    for _ in range(20):
        append_keyed(disk.log, (b"key", b"later" * 10))
    assert disk.clean()
    assert shape(disk.log)[0] == (0, 1, 0)
    expire(disk.log.derived.producers, 1, 0)
    expire(disk.log.derived.producers, 2, 0)
    for _ in range(20):
        append_keyed(disk.log, (b"key", b"later" * 10))
    assert disk.clean()
    assert shape(disk.log)[0][0] > 0


@pytest.mark.rules("17")
def test_a_cleaned_log_that_is_read_again_may_lack_any_producer() -> None:
    disk = CleanedDisk()
    append_keyed(disk.log, (b"key", b"value"), producer_id=5, sequence=0)
    for now in (1, 2):
        expire(disk.log.derived.producers, now, 0)
    for _ in range(20):
        append_keyed(disk.log, (b"key", b"later" * 10))
    assert disk.clean()
    assert shape(disk.log)[0][0] > 0
    assert disk.log.derived.producers.forgotten_up_to == 5
    disk.log.derived.snapshots.remove_all()
    disk.log.truncate_to(Offset(disk.log.log_end_offset - 1))
    assert disk.log.derived.producers.forgotten_up_to == ANY_PRODUCER


# -- what is cleaned, and what is not


def filled(config_changes: dict[str, object] | None = None) -> CleanedDisk:
    disk = CleanedDisk(config=replace(COMPACTED, **(config_changes or {})))  # type: ignore[arg-type]
    fill(disk.log, Random(1), 60)
    return disk


def test_nothing_past_the_high_watermark_or_the_recovery_point_is_cleaned() -> None:
    disk = filled()
    before = records(disk.log)
    bases = [segment.base_offset for segment in disk.log.segments]
    assert asyncio.run(disk.manager.cleaner.clean_filthiest()) is False  # nothing is certain to be on the disk
    disk.high_watermark = bases[3] - 1
    assert disk.clean()
    assert disk.log.compaction.cleaned_to == bases[2]
    Model(before, bases[2], bases[-1]).check(records(disk.log))
    assert not disk.clean()
    disk.high_watermark = bases[3]
    assert disk.clean()
    assert disk.log.compaction.cleaned_to == bases[3]


def test_a_topic_that_is_not_compacted_is_left_alone() -> None:
    disk = filled({"compacted": False})
    assert not disk.clean()
    disk.manager.update_config(KEY, COMPACTED)
    assert disk.clean()


def test_the_dirtiest_log_comes_first() -> None:
    disk = CleanedDisk()
    other = disk.manager.create("other", KEY.topic_id, 1, COMPACTED)
    disk.manager.logs.high_watermarks.attach_replicas(None)
    disk.manager.logs.high_watermarks.noted = {
        TopicPartition("topic", 0): Offset(10**6),
        TopicPartition("other", 1): Offset(10**6),
    }
    fill(disk.log, Random(1), 60)
    assert disk.clean()
    fill(disk.log, Random(2), 30)
    fill(other, Random(3), 30)
    other.unsynced.flush_now(other.log_end_offset)
    assert disk.clean()
    assert other.compaction.cleaned_to == other.segments.active.base_offset
    assert disk.log.compaction.cleaned_to < disk.log.segments.active.base_offset
    assert disk.clean()
    assert not disk.clean()


def test_a_round_looks_at_each_log_once_and_again_only_at_what_it_cleans(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = CleanedDisk()
    logs = [disk.log, *(disk.manager.create("other", KEY.topic_id, number, COMPACTED) for number in range(1, 30))]
    disk.manager.logs.high_watermarks.attach_replicas(lambda key: disk.manager.logs[key].log_end_offset)
    for number, log in enumerate(logs):
        if number % 3 == 0:
            fill(log, Random(number), 30)
            log.unsynced.flush_now(log.log_end_offset)
    cleaner = disk.manager.cleaner
    cleaner._config = replace(cleaner._config, backoff_ms=1)
    looks: list[TopicIdPartition] = []
    cleanable = cleaner.cleanable

    def counted(key: TopicIdPartition, log: PartitionLog) -> Cleanable | None:
        looks.append(key)
        return cleanable(key, log)

    monkeypatch.setattr(cleaner, "cleanable", counted)

    async def main() -> None:
        cleaner.start()
        while not all(log.compaction.cleaned_to for log in logs[::3]):  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(0.0001)
        await cleaner.stop()

    run_in_line(main())
    assert len(looks) <= 2 * 30 + 2 * 10  # it may have begun another round


def test_deleted_records_do_not_come_back_and_their_segments_go() -> None:
    disk = filled()
    disk.log.advance_log_start_to(Offset(50))
    assert disk.clean()
    assert all(record.offset >= 50 for record in records(disk.log))
    apply_retention(
        disk.log, disk.clock.wall_ms() + 10 * DAY_MS, disk.log.log_end_offset, Limits.of_disk(ONLY_COMPACTED)
    )
    first, second = list(disk.log.segments)[:2]
    assert first.base_offset <= 50 < second.base_offset
    assert disk.log.log_start_offset == 50  # and the age of records does not count
    check_invariants(disk.log)
    before = records(disk.log)
    disk.checkpoint()
    assert records(disk.restarted().log) == before


def test_compact_and_delete_does_both() -> None:
    disk = filled()
    assert disk.clean()
    count, end = disk.log.segment_count - 2, disk.log.segments.active.base_offset
    last = list(disk.log.segments)[count]
    now_ms = last.largest[0] + 1_000
    assert apply_retention(disk.log, now_ms, disk.log.log_end_offset, Limits(retention_ms=1_000)) == count
    assert disk.log.log_start_offset == last.base_offset < end
    check_invariants(disk.log)


def test_small_segments_merge_and_the_snapshots_of_those_that_are_gone_go() -> None:
    disk = filled({"segment_bytes": 1 << 20})
    disk.log.update_config(replace(COMPACTED, segment_bytes=160))
    fill(disk.log, Random(5), 30)
    disk.log.update_config(COMPACTED)
    count = disk.log.segment_count
    assert count > 20
    assert disk.clean()
    assert disk.log.segment_count < count / 3
    names = {path.rpartition("/")[2] for path in disk.disk.files if path.startswith(DIRECTORY)}
    stems = {f"{segment.base_offset:020d}" for segment in disk.log.segments}
    for suffix in (".log", ".index", ".timeindex"):
        assert {name.removesuffix(suffix) for name in names if name.endswith(suffix)} == stems
    assert {name.removesuffix(".snapshot") for name in names if name.endswith(".snapshot")} <= stems
    assert not [name for name in names if name.endswith((".cleaned", ".swap"))]
    check_invariants(disk.log)


# -- the checkpoint


def checkpointed(disk: CleanedDisk) -> int | None:
    found = read_offsets(disk.disk, f"/data/{CLEANER_CHECKPOINT}")
    return found.get(TopicPartition("topic", 0))


def test_the_checkpoint_is_kafkas_and_goes_back_with_a_truncation_before_anything_is_appended() -> None:
    disk = filled()
    disk.checkpoint()
    assert f"/data/{CLEANER_CHECKPOINT}" not in disk.disk.files
    assert disk.clean()
    disk.checkpoint()
    text = bytes(disk.disk.files[f"/data/{CLEANER_CHECKPOINT}"].data).decode()
    assert text == f"0\n1\ntopic 0 {disk.log.compaction.cleaned_to}\n"
    bases = [segment.base_offset for segment in disk.log.segments]
    disk.log.truncate_to(Offset(bases[2]))
    assert disk.log.log_end_offset == disk.log.compaction.cleaned_to == checkpointed(disk) == bases[2]
    disk.log.truncate_fully_and_start_at(Offset(7))
    assert disk.log.compaction.cleaned_to == 0
    assert checkpointed(disk) is None


def test_a_checkpoint_past_the_end_of_the_log_is_forgotten() -> None:
    disk = filled()
    assert disk.clean()
    disk.checkpoint()
    for path in sorted(path for path in disk.disk.files if path.startswith(DIRECTORY) and path.endswith(".log"))[2:]:
        disk.disk.remove(path)
    again = disk.restarted()
    assert again.log.log_end_offset < disk.log.compaction.cleaned_to
    assert again.log.compaction.cleaned_to == 0
    assert checkpointed(again) is None


def test_a_new_topic_of_the_same_name_is_not_clean() -> None:
    disk = filled()
    assert disk.clean()
    disk.checkpoint()
    disk.manager.delete(KEY)
    disk.log = disk.manager.create("topic", KEY.topic_id, 0, COMPACTED)
    assert disk.log.compaction.cleaned_to == 0
    assert checkpointed(disk) is None


# -- failures


@pytest.mark.rules("39")
def test_compaction_records_damage_once_and_waits_for_its_repair(caplog: pytest.LogCaptureFixture) -> None:
    disk = filled()
    disk.flush()
    path = next(iter(disk.log.segments)).path
    disk.disk.flip_bit(path, 8 * 70)
    assert not disk.clean()
    assert not disk.clean()
    assert [each.first_offset for each in disk.log.damage.ranges] == [0]
    assert caplog.text.count("log_damaged partition=topic-0") == 1
    assert not [name for name in disk.disk.files if name.endswith((".cleaned", ".swap"))]
    disk.disk.flip_bit(path, 8 * 70)
    disk.log.damage.examine(0)
    assert disk.clean()


def test_a_record_that_cannot_be_decoded_makes_a_log_uncleanable_and_is_said_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    disk = filled()
    disk.flush()
    data = disk.disk.files[next(iter(disk.log.segments)).path].data
    data[HEADER_SIZE] ^= 0x40  # the length of the first record, with a CRC that fits: a producer has sent it so
    set_max_timestamp(data, parse_header(data).max_timestamp)
    assert not disk.clean()
    assert not disk.clean()
    assert [r.message for r in caplog.records if r.message.startswith("log_uncleanable partition=topic-0")] != []
    assert len([r for r in caplog.records if r.message.startswith("log_uncleanable")]) == 1
    assert disk.log.failure is None
    assert not [name for name in disk.disk.files if name.endswith((".cleaned", ".swap"))]
    append_keyed(disk.log, (b"key", b"value"))
    disk.log.truncate_fully_and_start_at(Offset(0))
    assert disk.log.compaction.uncleanable is None


@pytest.mark.job("slow")
@pytest.mark.parametrize("operation", ["open", "pread", "pwrite", "truncate", "sync", "sync_folder", "replace"])
@pytest.mark.parametrize("skip", range(0, 12, 2))
def test_a_disk_that_fails_once_leaves_the_log_intact(operation: str, skip: int) -> None:
    disk = filled()
    before, expected = records(disk.log), table(disk.log)
    disk.flush()
    disk.disk.fail_next(operation, errno.EIO, skip=skip)
    for _ in range(3):
        disk.clean() if disk.log.failure is None else None
    disk.disk.heal()
    if disk.log.failure is None:
        assert table(disk.log) == expected
        while disk.clean():
            pass
        assert set(records(disk.log)) <= set(before)
        check_invariants(disk.log)
    again = disk.restarted()
    assert table(again.log) == expected
    while again.clean():
        pass
    active = again.log.segments.active.base_offset
    Model(before, active, active).check(records(again.log))
    assert not [name for name in again.disk.files if name.endswith((".cleaned", ".swap"))]


def test_a_full_disk_leaves_the_log_as_it_was() -> None:
    disk = filled()
    disk.flush()
    before = records(disk.log)
    disk.disk.capacity = disk.disk.used
    assert not disk.clean()
    disk.disk.heal()
    assert records(disk.log) == before
    assert disk.clean()
    check_invariants(disk.log)


# -- rule 18: crashes


def prepared(seed: int) -> tuple[FakeFileSystem, FakeClock, list[Record]]:
    """A log that was cleaned once, with new dirty records and tombstones that are due; everything is on the disk."""
    random = Random(seed)
    disk = CleanedDisk(config=replace(COMPACTED, delete_retention_ms=10))
    fill(disk.log, random, 12, producers={1: 0})
    disk.clean()
    disk.clock.advance(100)
    disk.log.update_config(replace(COMPACTED, delete_retention_ms=10, segment_bytes=200))
    fill(disk.log, random, 9)
    disk = disk.restarted(clean=True)
    before = records(disk.log)
    disk.disk.crash()
    return disk.disk, disk.clock, before


@pytest.mark.job("recovery")
@pytest.mark.rules("18")
@pytest.mark.parametrize(
    ("power", "seed"), [(False, 0), (True, 0), (True, 1)], ids=["kill", "power failure", "another power failure"]
)
def test_a_crash_at_any_step_of_a_cleaning_loses_and_revives_nothing(power: bool, seed: int) -> None:
    original, clock, before = prepared(seed)
    last = {record.key: record.value for record in before}
    expected = {key: value for key, value in last.items() if value is not None}
    steps = 0
    while True:
        copy = original.copy()
        disk = CleanedDisk(copy, clock=clock)
        disk.flush()
        copy.changes_until_kill = steps
        try:
            disk.clean()
        except Killed:
            done = False
        else:
            done = True
        if power:
            copy.power_failure(Random(steps + seed))
        again = CleanedDisk(copy, clock=clock) if power else disk.restarted()
        assert table(again.log) == expected, f"step {steps}"
        assert not again.log.state.is_in_doubt, f"step {steps} looks like old files that were put back"
        assert again.log.log_end_offset == before[-1].offset + 1
        assert set(records(again.log)) <= set(before)
        check_invariants(again.log)
        while again.clean():
            pass
        active = again.log.segments.active.base_offset
        Model(before, active, active).check(records(again.log), tombstones_may_go=True)
        assert table(again.log) == expected
        assert not [name for name in copy.files if name.endswith((".cleaned", ".swap"))]
        if done:
            break
        steps += 1
    assert steps > 40


# -- changes of the log while it is cleaned


@pytest.mark.job("slow")
def test_whatever_is_done_to_the_log_during_a_swap_wins() -> None:
    """The log is truncated, emptied or shortened by retention between the steps of a swap, with a crash after each."""
    for change in ("truncate", "start over", "retain", "delete", "append"):
        for point in range(1, 4):
            disk = filled()
            disk.flush()
            whole = records(disk.log)
            bases = [segment.base_offset for segment in disk.log.segments]
            count = 0

            def interfere(path: str, sync: object = disk.disk.sync_folder) -> None:
                nonlocal count
                sync(path)  # type: ignore[operator]
                count += 1
                if count == point:  # noqa: B023
                    apply(change, disk, bases)  # noqa: B023

            disk.disk.sync_folder = interfere  # type: ignore[method-assign]
            disk.clean()
            del disk.disk.sync_folder
            check_after(change, disk, whole, bases)


def apply(change: str, disk: CleanedDisk, bases: list[int]) -> None:
    if change == "truncate":
        disk.log.truncate_to(Offset(bases[1]))
    elif change == "start over":
        disk.log.truncate_fully_and_start_at(Offset(1_000))
    elif change == "retain":
        disk.log.advance_log_start_to(Offset(bases[2]))
        delete_below_start(disk.log)
    elif change == "delete":
        disk.manager.delete(KEY)
    else:
        append_keyed(disk.log, (b"new", b"value"))


def check_after(change: str, disk: CleanedDisk, whole: list[Record], bases: list[int]) -> None:
    if change == "delete":
        assert not [path for path in disk.disk.files if path.startswith(DIRECTORY + "/")]
        return
    for _ in range(2):
        log = disk.log
        if change == "truncate":
            assert log.log_end_offset == bases[1]
            assert set(records(log)) <= {r for r in whole if r.offset < bases[1]}
        elif change == "start over":
            assert (log.log_start_offset, log.log_end_offset, records(log)) == (1_000, 1_000, [])
        else:
            if change == "retain":
                assert log.log_start_offset == bases[2]
            assert {r.key for r in records(log)} >= {r.key for r in whole if r.offset >= bases[2]}
        if log.log_end_offset > log.log_start_offset:
            check_invariants(log)
        disk.flush()
        disk.checkpoint()
        disk = disk.restarted()


async def test_a_stop_during_a_cleaning_waits_for_the_thread_and_leaves_the_log_intact() -> None:
    disk = filled()
    disk.flush()
    expected = table(disk.log)

    disk.disk.sync_gate.clear()
    disk.disk.sync_began.clear()
    cleaner = disk.manager.cleaner
    cleaner._task = asyncio.create_task(cleaner.clean_filthiest())  # type: ignore[assignment]
    assert await asyncio.to_thread(disk.disk.sync_began.wait, 10)
    stop = asyncio.create_task(cleaner.stop())
    await asyncio.sleep(0)
    assert not stop.done()
    disk.disk.sync_gate.set()
    await stop
    assert table(disk.log) == expected
    again = await asyncio.to_thread(disk.restarted, clean=True)
    assert again.manager.was_clean
    assert table(again.log) == expected
    check_invariants(again.log)


@pytest.mark.job("slow")
async def test_reads_go_on_while_a_log_is_cleaned() -> None:
    disk = filled()
    disk.flush()
    expected = table(disk.log)

    task = asyncio.create_task(disk.manager.cleaner.clean_filthiest())
    reads = 0
    while not task.done():
        assert table(disk.log) == expected
        reads += 1
        await asyncio.sleep(0.001)  # reads without a pause would leave the cleaner's thread little time
    assert await task
    assert reads > 1


@pytest.mark.job("slow")
def test_a_batch_as_large_as_a_segment_is_cleaned() -> None:
    disk = CleanedDisk(config=replace(COMPACTED, segment_bytes=1 << 20))
    big = keyed_batch([(b"key-%d" % index, b"x" * 100) for index in range(5_000)])
    for _ in range(3):
        disk.log.append_as_leader(bytearray(big), leader_epoch=LeaderEpoch(0), now_ms=1_000)
    append_keyed(disk.log, *[(b"key-%d" % index, b"last" * 100) for index in range(2_000)])
    disk.log.roller.begin_segment(disk.log.log_end_offset, disk.log.config, 0)
    assert disk.clean()
    assert [record.offset for record in records(disk.log)] == [*range(12_000, 17_000)]
    assert shape(disk.log) == [(0, 5_000, 0), (5_000, 10_000, 0), (10_000, 15_000, 3_000), (15_000, 17_000, 2_000)]


def test_a_failed_log_is_not_cleaned() -> None:
    disk = filled()
    disk.flush()
    disk.log.storage.fail("it broke")
    assert not disk.clean()
    with pytest.raises(KafkaStorageError):
        disk.log.close()
