"""The Raft journal on disk: what a crash may destroy, and which damage prevents a start."""

import errno
from pathlib import Path
from random import Random

import pytest
from harness.memory_disk import DiskDiedError, MemoryDisk
from klamm.base.invariant import InvariantError
from klamm.controller.raft.contract import NO_OP, DataFolderError, Entry
from klamm.controller.raft.durable_files import DiskFiles, JournalFile
from klamm.controller.raft.journal import Journal
from klamm.controller.raft.journal_format import HEADER_SIZE
from klamm.controller.raft.vote_store import VoteStore

FOLDER = Path("/data")
PATH = FOLDER / Journal.FILE_NAME


def new_journal(disk: MemoryDisk) -> Journal:
    votes = VoteStore.create(disk, FOLDER)
    votes.store(9, None)
    journal = Journal.create(disk, FOLDER, votes, [(NO_OP, 1, 0)])
    journal.preallocated_bytes = 2048
    return journal


def reopen(disk: MemoryDisk) -> list[Entry]:
    return Journal.open(disk, FOLDER, VoteStore.open(disk, FOLDER))[:]


def add(journal: Journal, count: int, term: int = 1) -> None:
    for _ in range(count):
        index = journal.last_index + 1
        journal.add(b"\x00" + bytes([index % 256]) * (index * 37 % 300), index, term)


def content(disk: MemoryDisk) -> bytes:
    data = disk.read(PATH)
    assert data is not None
    return data


def test_what_was_synced_is_read_back() -> None:
    disk = MemoryDisk(Random(0))
    journal = new_journal(disk)
    for _ in range(20):
        add(journal, 7)
        journal.sync()
    assert journal.synced_index == journal.last_index == 141
    assert reopen(disk) == journal[:]
    assert journal.term_at(141) == 1
    assert journal.term_at(142) is None


@pytest.mark.job("long", keep=10)
@pytest.mark.rules("25")
@pytest.mark.parametrize("seed", range(150))
def test_a_crash_anywhere_leaves_a_prefix_with_all_that_was_synced(seed: int) -> None:
    random = Random(seed)
    disk = MemoryDisk(random)
    journal = new_journal(disk)
    synced: list[Entry] = journal[:]
    disk.crash_after = random.randrange(60)
    written = list(synced)
    try:
        for _ in range(30):
            add(journal, random.randrange(1, 5), term=1 + len(written) // 20)
            written = journal[:]
            journal.sync()
            synced = journal[:]
            if random.random() < 0.3:
                journal.mark_synced()
            if random.random() < 0.15 and len(journal) > 4:
                position = random.randrange(2, len(journal))
                synced = journal[:position]
                journal.deleteEntriesFrom(position)
                written = journal[:]
    except DiskDiedError:
        pass
    if random.random() < 0.5:
        disk.lose_power()
    disk.kill()
    found = reopen(disk)
    assert found[: len(synced)] == synced
    assert found == written[: len(found)]
    assert reopen(disk) == found


@pytest.mark.job("slow")
def test_a_torn_end_that_was_never_synced_is_truncated(caplog: pytest.LogCaptureFixture) -> None:
    disk = MemoryDisk(Random(0))
    journal = new_journal(disk)
    add(journal, 3)
    journal.sync()
    journal.mark_synced()
    end = journal.size_bytes
    before = journal[:]
    add(journal, 1)
    journal.sync()
    intact = content(disk)
    for kept_bytes in range(end, journal.size_bytes):
        disk.replace(PATH, intact[:kept_bytes] + bytes(len(intact) - kept_bytes))
        assert reopen(disk) == before
    assert "journal_tail_truncated" in caplog.text


def test_a_truncated_end_takes_new_entries() -> None:
    disk = MemoryDisk(Random(0))
    journal = new_journal(disk)
    add(journal, 3)
    journal.sync()
    journal.mark_synced()
    data = content(disk)
    disk.replace(PATH, data[: journal.size_bytes] + b"\x01\x02\x03torn" + data[journal.size_bytes + 7 :])
    opened = Journal.open(disk, FOLDER, VoteStore.open(disk, FOLDER))
    add(opened, 2)
    opened.sync()
    assert reopen(disk) == opened[:]


@pytest.mark.rules("25")
@pytest.mark.job("slow")
def test_a_flipped_byte_below_the_synced_end_stops_the_start() -> None:
    disk = MemoryDisk(Random(0))
    journal = new_journal(disk)
    for _ in range(4):
        add(journal, 2)
        journal.sync()
    journal.mark_synced()
    intact = content(disk)
    for offset in range(journal.size_bytes):
        disk.replace(PATH, intact)
        disk.flip_byte(PATH, offset)
        with pytest.raises(DataFolderError, match=r"metadata.journal: the file is corrupt at byte .*readmit"):
            reopen(disk)


@pytest.mark.rules("25")
def test_damage_before_a_later_group_stops_the_start_even_past_the_noted_end() -> None:
    disk = MemoryDisk(Random(0))
    journal = new_journal(disk)
    add(journal, 1)
    journal.sync()
    begin = journal.size_bytes
    add(journal, 3)
    journal.sync()
    middle = journal.size_bytes
    add(journal, 1)
    journal.sync()
    intact = content(disk)
    for offset in range(begin, middle):
        disk.replace(PATH, intact)
        disk.flip_byte(PATH, offset)
        with pytest.raises(DataFolderError, match="an intact one follows"):
            reopen(disk)


@pytest.mark.rules("25")
@pytest.mark.parametrize("data", [b"", b"KLAMMRJ1", bytes(4096), b"\x80\x04pickle" * 100])
def test_a_file_that_is_no_journal_stops_the_start(data: bytes) -> None:
    disk = MemoryDisk(Random(0))
    new_journal(disk)
    disk.replace(PATH, data)
    with pytest.raises(DataFolderError, match="corrupt"):
        reopen(disk)


@pytest.mark.rules("25")
def test_a_journal_without_entries_stops_the_start() -> None:
    disk = MemoryDisk(Random(0))
    new_journal(disk)
    disk.replace(PATH, content(disk)[:HEADER_SIZE])
    with pytest.raises(DataFolderError, match="corrupt"):
        reopen(disk)


def test_a_journal_with_a_term_that_the_vote_file_does_not_know_stops_the_start() -> None:
    disk = MemoryDisk(Random(0))
    journal = new_journal(disk)
    add(journal, 1, term=9)
    journal.sync()
    VoteStore.open(disk, FOLDER).store(8, None)
    with pytest.raises(DataFolderError, match="entries of term 9, but quorum-state ends at term 8"):
        reopen(disk)


class RefusingDisk(MemoryDisk):
    """Once `refuses` is set, syncs fail as on Linux: data that could not be written counts as written afterwards."""

    refuses = False

    def open(self, path: Path) -> JournalFile:
        handle, file = super().open(path), self._files[path]
        sync = handle.sync

        def refuse_or_sync() -> None:
            if self.refuses:
                file.unsynced.clear()
                raise OSError(errno.EIO, "the disk refuses")
            sync()

        handle.sync = refuse_or_sync  # type: ignore[method-assign]
        return handle


@pytest.mark.rules("25")
def test_what_a_failed_sync_left_in_the_page_cache_is_written_again_before_it_counts() -> None:
    disk = RefusingDisk(Random(0))
    journal = new_journal(disk)
    add(journal, 3)
    journal.sync()
    journal.mark_synced()
    add(journal, 5)
    disk.refuses = True
    with pytest.raises(OSError, match="the disk refuses"):
        journal.sync()
    disk.refuses = False
    found = reopen(disk)
    assert found == journal[:]
    disk.lose_power()
    assert reopen(disk) == found


@pytest.mark.rules("25")
def test_a_truncation_whose_sync_failed_is_no_damage(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = RefusingDisk(Random(0))
    journal = new_journal(disk)
    add(journal, 5)
    journal.sync()
    kept = journal[:3]
    truncate = journal._file.truncate

    def truncate_before_the_disk_fails(size: int) -> None:
        truncate(size)
        disk.refuses = True

    monkeypatch.setattr(journal._file, "truncate", truncate_before_the_disk_fails)
    with pytest.raises(OSError, match="the disk refuses"):
        journal.deleteEntriesFrom(3)
    journal.close()
    disk.refuses = False
    assert reopen(disk) == kept


def test_a_journal_whose_new_file_cannot_be_opened_closes_the_old_one_intact(monkeypatch: pytest.MonkeyPatch) -> None:
    disk = MemoryDisk(Random(0))
    journal = new_journal(disk)
    add(journal, 5)
    journal.sync()
    kept = journal[3:]
    closed: list[str] = []
    monkeypatch.setattr(journal._file, "close", lambda: closed.append("old"))

    def refuse(path: Path) -> JournalFile:
        raise OSError(errno.EMFILE, f"too many open files: {path}")

    with monkeypatch.context() as context:
        context.setattr(disk, "open", refuse)
        with pytest.raises(OSError, match="too many open files"):
            journal.deleteEntriesTo(3)
    assert closed == []  # the number may belong to another file by the time the journal writes its end
    journal.close()
    assert closed == ["old"]
    assert reopen(disk) == kept


def test_nothing_counts_as_committed_before_it_is_synced() -> None:
    journal = new_journal(MemoryDisk(Random(0)))
    add(journal, 5)
    assert journal.synced_index == 1
    journal.setRaftCommitIndex(4)
    assert journal.synced_index == 6


def test_compaction_keeps_the_rest() -> None:
    disk = MemoryDisk(Random(0))
    journal = new_journal(disk)
    add(journal, 50)
    journal.sync()
    kept = journal[30:]
    journal.deleteEntriesTo(30)
    assert journal.first_index == 31
    assert reopen(disk) == kept
    add(journal, 3)
    journal.sync()
    assert reopen(disk) == journal[:]


def test_entries_must_follow_one_another() -> None:
    journal = new_journal(MemoryDisk(Random(0)))
    with pytest.raises(InvariantError):
        journal.add(b"\x00", 3, 1)
    journal.add(b"\x00", 2, 5)
    with pytest.raises(InvariantError):
        journal.add(b"\x00", 3, 4)
    with pytest.raises(InvariantError):
        journal.clear()


def test_on_a_real_disk(tmp_path: Path) -> None:
    disk = DiskFiles()
    votes = VoteStore.create(disk, tmp_path)
    journal = Journal.create(disk, tmp_path, votes, [(NO_OP, 1, 0)])
    votes.store(3, None)
    for _ in range(50):
        add(journal, 10)
        journal.sync()
    journal.deleteEntriesFrom(400)
    journal.deleteEntriesTo(100)
    add(journal, 5, term=3)
    journal.sync()
    expected = journal[:]
    journal.close()
    opened = Journal.open(disk, tmp_path, VoteStore.open(disk, tmp_path))
    assert opened[:] == expected
    opened.close()
    assert sorted(path.name for path in tmp_path.iterdir()) == ["metadata.journal", "quorum-state"]
