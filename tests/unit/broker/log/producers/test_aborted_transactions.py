"""The index of aborted transactions: Kafka's format, and what happens to it with the log."""

import asyncio
import errno
import struct
from random import Random

import pytest
from harness.committed_reader import read_committed
from harness.fake_file_system import FakeFileSystem
from harness.log_builder import DIRECTORY, append, end, new_log, reopened, write
from harness.retention import delete_below_start
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.producers import transaction_index
from klamm.broker.log.producers.aborted_transactions import AbortedTransactions
from klamm.broker.log.producers.open_transactions import AbortMarker
from klamm.proto.errors import KafkaStorageError
from klamm.proto.identifiers import Offset

LARGE = LogConfig()


def indexes(disk: FakeFileSystem) -> dict[int, bytes]:
    """The content of the files, by base offset."""
    return {
        int(path.rpartition("/")[2].partition(".")[0]): bytes(file.data)
        for path, file in disk.files.items()
        if path.startswith(DIRECTORY) and path.endswith(".txnindex")
    }


def aborted(log: PartitionLog, start: int, end_offset: int) -> list[tuple[int, int]]:
    return [tuple(each) for each in log.aborted_transactions(Offset(start), Offset(end_offset))]  # type: ignore[misc]


def filled(disk: FakeFileSystem, config: LogConfig | None = None, transactions: int = 30) -> PartitionLog:
    """A log of several segments, in which two of three transactions were aborted."""
    log = new_log(disk) if config is None else new_log(disk, config)
    for number in range(transactions):
        write(log, 7, b"%d" % number * 10, epoch=number)
        write(log, 8, b"%d" % number * 10, epoch=number)
        append(log, b"plain")
        end(log, 7, epoch=number + 1, version=2, commits=number % 3 == 0)
        end(log, 8, epoch=number + 1, version=2, commits=number % 3 == 1)
    return log


def test_the_entries_are_kafkas() -> None:
    disk = FakeFileSystem()
    log = new_log(disk, LARGE)
    write(log, 7, b"a")
    write(log, 8, b"b")
    assert not indexes(disk)
    end(log, 8, commits=False)
    end(log, 7, commits=False)
    end(log, 9, commits=False)  # it has written nothing here
    entry = struct.Struct(">hqqqq")
    assert entry.size == 34
    assert indexes(disk) == {0: entry.pack(0, 8, 1, 2, 0) + entry.pack(0, 7, 0, 3, 4)}


def test_they_are_found_by_the_offsets_that_a_fetch_returns() -> None:
    log = new_log(FakeFileSystem(), LARGE)
    write(log, 7, b"a")  # 0 to 4
    write(log, 8, b"b")  # 1 to 3
    append(log, b"c")
    end(log, 8, commits=False)
    end(log, 7, commits=False)
    write(log, 8, b"d", sequence=1)  # 5 to 6
    end(log, 8)
    write(log, 7, b"e", sequence=1)  # 7 to 8
    end(log, 7, commits=False)
    assert aborted(log, 0, 9) == [(7, 0), (8, 1), (7, 7)]
    assert aborted(log, 0, 1) == [(7, 0)]
    assert aborted(log, 2, 3) == [(7, 0), (8, 1)]
    assert aborted(log, 4, 7) == [(7, 0)]
    assert aborted(log, 5, 7) == []
    assert aborted(log, 8, 9) == [(7, 7)]


def test_each_segment_has_its_own_and_loses_it_with_retention() -> None:
    disk = FakeFileSystem()
    log = filled(disk)
    bases = [segment.base_offset for segment in log.segments]
    assert len(indexes(disk)) > 5
    assert set(indexes(disk)) <= set(bases)
    assert sum(map(len, indexes(disk).values())) == 40 * 34
    log.advance_log_start_to(Offset(bases[9]))
    delete_below_start(log)
    assert min(indexes(disk)) >= bases[9]
    log.truncate_fully_and_start_at(Offset(7))
    assert not indexes(disk)


def test_a_log_without_aborted_transactions_has_no_file_and_pays_nothing() -> None:
    disk = FakeFileSystem()
    log = new_log(disk)
    for number in range(20):
        write(log, 7, b"v" * 30, sequence=number)
        end(log, 7)
    disk.fail_next("open")
    assert aborted(log, 0, log.log_end_offset) == []
    disk.heal()
    log.close()
    assert not indexes(disk)


def test_a_truncation_forgets_the_markers_that_it_removes() -> None:
    log = new_log(FakeFileSystem(), LARGE)
    write(log, 7, b"a")
    for _ in range(10):
        append(log, b"v")
    end(log, 7, commits=False)
    log.truncate_to(Offset(5))
    assert (aborted(log, 0, 5), log.last_stable_offset(Offset(5))) == ([], 0)
    write(log, 8, b"b")  # 5 to 6
    end(log, 8, commits=False)
    end(log, 7)
    assert aborted(log, 0, log.log_end_offset) == [(8, 5)]


@pytest.mark.rules("18")
def test_entries_past_the_recovery_point_are_made_again_from_the_batches() -> None:
    """A power failure may restore an index, or a part of it, that was written before a truncation."""
    disk = FakeFileSystem()
    log = new_log(disk, LARGE)
    write(log, 7, b"a")
    end(log, 7, commits=False)
    log.unsynced.flush_now(log.log_end_offset)
    write(log, 8, b"removed")
    for _ in range(5):
        append(log, b"removed")
    end(log, 8, commits=False)
    before = indexes(disk)[0]
    log.truncate_to(Offset(2))
    write(log, 9, b"b")
    end(log, 9, commits=False)
    for _ in range(5):
        append(log, b"v")
    disk.files[f"{DIRECTORY}/{0:020d}.txnindex"].data[:] = before
    again = reopened(disk, LARGE, recovery_point=2)
    assert aborted(again, 0, again.log_end_offset) == [(7, 0), (9, 2)]


@pytest.mark.job("long", keep=10)
@pytest.mark.parametrize("seed", range(30))
def test_truncation_and_every_kind_of_restart_leave_what_the_batches_say(seed: int) -> None:
    random, disk = Random(seed), FakeFileSystem()
    log = filled(disk)
    disk.sync_folder("/")
    log.unsynced.flush_now(Offset(random.randrange(log.log_end_offset)))
    if random.random() < 0.5:
        log.truncate_to(Offset(random.randrange(log.log_end_offset)))
    expected = read_committed(log, 0)
    how = random.choice(["clean", "killed", "power failure"])
    if how == "clean":
        log.close()
    elif how == "power failure":
        disk.power_failure(random)
    again = reopened(disk, clean=how == "clean", recovery_point=log.recovery_point)
    if how != "power failure":
        assert read_committed(again, 0) == expected
        assert again.derived.producers.encode() == log.derived.producers.encode()
    found = aborted(again, 0, again.log_end_offset)
    for path in [path for path in disk.files if path.endswith((".txnindex", ".snapshot"))]:
        disk.remove(path)
    disk.crash()
    from_batches = reopened(disk)
    assert aborted(from_batches, 0, from_batches.log_end_offset) == found


@pytest.mark.rules("18")
async def test_entries_are_on_the_disk_before_the_recovery_point_passes_them() -> None:
    disk = FakeFileSystem()

    log = new_log(disk, LARGE)
    for number in range(10):
        write(log, 7, b"v", epoch=number)
        end(log, 7, epoch=number + 1, version=2, commits=False)
        path = f"{DIRECTORY}/{0:020d}.txnindex"
        assert disk.files[path].durable != disk.files[path].data
        await log.flush()
        assert disk.files[path].durable == disk.files[path].data
    syncs = disk.syncs
    append(log, b"v")
    await log.flush()
    assert disk.syncs == syncs + 1


def test_a_disk_that_cannot_take_an_entry_gets_it_with_the_next_flush() -> None:
    disk = FakeFileSystem()
    log = filled(disk, LARGE, 3)
    before = indexes(disk)
    write(log, 7, b"v", epoch=5)
    disk.fail_next("open", errno.ENOSPC, path_end=".txnindex")
    end(log, 7, epoch=6, version=2, commits=False)
    assert indexes(disk) == before
    assert aborted(log, 0, log.log_end_offset)[-1] == (7, 15)
    disk.fail_next("open", errno.ENOSPC, path_end=".txnindex")
    with pytest.raises(KafkaStorageError):
        asyncio.run(log.flush())
    assert (log.recovery_point, log.failure) == (0, None)
    asyncio.run(log.flush())
    assert log.recovery_point == log.log_end_offset
    assert len(indexes(disk)[0]) == len(before[0]) + 34


@pytest.mark.parametrize("clean", [True, False])
@pytest.mark.parametrize("seed", range(10))
def test_a_damaged_file_is_made_again(seed: int, clean: bool) -> None:
    random, disk = Random(seed), FakeFileSystem()
    log = filled(disk)
    expected = aborted(log, 0, log.log_end_offset)
    records = read_committed(log, 0)
    log.close()
    path = random.choice(sorted(path for path in disk.files if path.endswith(".txnindex")))
    data = disk.files[path].data
    damage = random.choice(["short", "empty", "version", "order", "past the end"])
    if damage == "short":
        del data[-random.randrange(1, 34) :]
    elif damage == "empty":
        data[:] = bytes(34)
    elif damage == "version":
        data[1] = 9
    elif damage == "order":
        data += data[:34]
    else:
        data[18] = 1
    again = reopened(disk, clean=clean, recovery_point=log.log_end_offset)
    assert aborted(again, 0, again.log_end_offset) == expected
    assert read_committed(again, 0) == records


def test_a_file_that_is_damaged_while_the_log_is_open_is_made_again() -> None:
    disk = FakeFileSystem()
    log = filled(disk)
    expected = aborted(log, 0, log.log_end_offset)
    for path in [path for path in disk.files if path.endswith(".txnindex")]:
        disk.files[path].data[1] = 9
    assert aborted(log, 0, log.log_end_offset) == expected
    for path in [path for path in disk.files if path.endswith(".txnindex")]:
        disk.files[path].data[1] = 9
    log.truncate_to(Offset(100))
    assert aborted(log, 0, 100) == [each for each in expected if each[1] < 100]


def test_a_file_without_its_segment_goes_with_the_next_start() -> None:
    disk = FakeFileSystem()
    log = filled(disk)
    log.close()
    first = min(indexes(disk))
    for suffix in (".log", ".index", ".timeindex"):
        disk.remove(f"{DIRECTORY}/{first:020d}{suffix}")
    reopened(disk, clean=True)
    assert first not in indexes(disk)


class TestManyEntries:
    """Groups of entries are passed over, so a search reads few of them."""

    @pytest.fixture(autouse=True)
    def _small(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(transaction_index, "_GROUP_BYTES", 4 * 34)

    @pytest.mark.parametrize("seed", range(20))
    def test_a_search_finds_what_a_look_at_every_entry_finds(self, seed: int) -> None:
        random, disk = Random(seed), FakeFileSystem()
        disk.make_folder(DIRECTORY)
        found = AbortedTransactions(disk, DIRECTORY, lambda _: (), lambda error: pytest.fail(str(error)))
        markers: list[AbortMarker] = []
        open_since: dict[int, int] = {}
        offset = segment = 0
        for offset in range(400):
            producer_id = random.randrange(random.choice([2, 12]))
            if producer_id not in open_since:
                open_since[producer_id] = offset
                continue
            first = open_since.pop(producer_id)
            marker = AbortMarker(producer_id, first, offset, min(open_since.values(), default=offset + 1))
            if random.random() < 0.1:
                segment = offset
            markers.append(marker)
            found.add(segment, marker)
            if random.random() < 0.02:
                new_end = offset - random.randrange(60)
                markers = [each for each in markers if each.offset < new_end]
                found.truncate_to(new_end)
                open_since = {each: since for each, since in open_since.items() if since < new_end}
                if segment >= new_end:
                    segment = max((each for each in indexes(disk) if each < new_end), default=0)
        assert len(found) == len(markers)
        for _ in range(300):
            start = random.randrange(offset)
            end_offset = start + random.randrange(1, 50)
            expected = [each for each in markers if each.offset >= start and each.first_offset < end_offset]
            response = found.find(Offset(start), Offset(end_offset))
            assert [tuple(each) for each in response] == sorted(
                ((each.producer_id, each.first_offset) for each in expected), key=lambda each: each[1]
            )

    def test_a_search_reads_few_groups_even_below_a_transaction_that_stays_open(self) -> None:
        disk = FakeFileSystem()
        log = new_log(disk, LARGE)
        write(log, 1, b"open for long")
        for number in range(400):
            write(log, 7, b"v", epoch=number)
            end(log, 7, epoch=number + 1, version=2, commits=False)
        read = []
        pread = disk.pread

        def note(descriptor: int, size: int, position: int, /) -> bytes:
            read.append(size)
            return pread(descriptor, size, position)

        disk.pread = note  # type: ignore[method-assign]
        assert aborted(log, 401, 403) == [(7, 401)]
        assert sum(read) <= 2 * 4 * 34
