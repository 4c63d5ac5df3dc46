"""The Raft journal: entries, term and vote on disk, with the interface that pysyncobj expects of its `Journal`.

It has what the library's own journal lacks (tests/unit/controller/raft/test_holes.py): a checksum for each entry, a
sync before anything is acked, a compaction that a crash cannot tear, and a start that rejects a damaged file instead of
treating it as empty.

`add` keeps an entry in memory until `sync`, which writes all of them at once and returns when they are on disk. The
node calls it before any message is sent and before anything counts as committed, so that a burst costs one sync.
"""

import logging
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import overload, override

from ...base.invariant import invariant
from ...node.process.file_system import is_out_of_space
from ...proto.identifiers import NodeId
from .contract import VOTERS, WAY_OUT, DataFolderError, Entry
from .durable_files import DurableFiles, JournalFile, read_or_refuse
from .journal_format import SYNCED_END_AT, encode_entry, encode_file, encode_synced_end, scan_journal
from .library_names import LibraryJournal
from .vote_store import VoteStore
from .voters import VoterHistory

logger = logging.getLogger(__name__)


class Journal(LibraryJournal):
    """Holds the entries from `first_index` to `last_index`. Those up to `synced_index` are on disk."""

    FILE_NAME = "metadata.journal"
    preallocated_bytes = 256 * 1024

    def __init__(
        self,
        file_system: DurableFiles,
        path: Path,
        votes: VoteStore,
        entries: list[Entry],
        offsets: list[int],
        end: int,
    ) -> None:
        self._file_system = file_system
        self._path = path
        self._votes = votes
        self._entries = entries
        self._offsets = offsets  # where each synced entry begins; unsynced entries have none
        self._end = end
        self._allocated = end  # the file's size: zeros from _end on
        self._marked = end  # the synced end in the header of the file
        self._file: JournalFile = file_system.open(path)
        self.voters = VoterHistory()
        self._note_voters(entries)

    @classmethod
    def create(cls, file_system: DurableFiles, folder: Path, votes: VoteStore, entries: Iterable[Entry]) -> Journal:
        """Creates the first journal of a node, and syncs it."""
        kept = list(entries)
        data, offsets = encode_file(kept)
        path = folder / cls.FILE_NAME
        file_system.replace(path, data)
        return cls(file_system, path, votes, kept, offsets, len(data))

    @classmethod
    def open(cls, file_system: DurableFiles, folder: Path, votes: VoteStore) -> Journal:
        """Opens a journal. Truncates a torn end, which was never acked.

        :raises DataFolderError: it is missing, or durable entries are damaged
        """
        path = folder / cls.FILE_NAME
        data = read_or_refuse(file_system, path)
        if data is None:
            raise DataFolderError(
                f"{path}: the file is missing, so this controller does not know what it has acknowledged. {WAY_OUT}"
            )
        scan = scan_journal(data, path)
        if not scan.entries:
            raise DataFolderError(
                f"{path}: the file is corrupt: it has no entries, but a journal always has some. {WAY_OUT}"
            )
        if scan.entries[-1][2] > votes.term:
            raise DataFolderError(
                f"{path}: the journal has entries of term {scan.entries[-1][2]}, but quorum-state ends at term "
                f"{votes.term}; one of the two files is old or belongs to another controller. {WAY_OUT}"
            )
        journal = cls(file_system, path, votes, scan.entries, scan.offsets, scan.end)
        if scan.torn:
            logger.warning("journal_tail_truncated file=%s offset=%d bytes=%d", path, scan.end, len(data) - scan.end)
        journal._file.truncate(scan.end)
        # A process that was killed between write and sync leaves bytes that are only in the page cache. If a sync had
        # failed, the kernel considers them written and would skip them. So they are written again.
        journal._file.write_at(data[scan.synced_end : scan.end], scan.synced_end)
        journal._file.sync()
        journal._mark(scan.end)
        return journal

    @property
    def first_index(self) -> int:
        """Index of the first entry kept."""
        return self._entries[0][1]

    @property
    def last_index(self) -> int:
        """Index of the last entry, synced or not."""
        return self._entries[-1][1]

    @property
    def last_term(self) -> int:
        """Term of the last entry."""
        return self._entries[-1][2]

    @property
    def synced_index(self) -> int:
        """Index of the last entry on disk."""
        return self.first_index + len(self._offsets) - 1

    @property
    def size_bytes(self) -> int:
        """The size of the file without preallocated space."""
        return self._end

    def entry_at(self, index: int) -> Entry:
        """Returns the entry with this index, which must exist."""
        return self._entries[index - self.first_index]

    def term_at(self, index: int) -> int | None:
        """Returns the term of the entry with this index; None if there is none."""
        position = index - self.first_index
        return self._entries[position][2] if 0 <= position < len(self._entries) else None

    def sync(self) -> None:
        """Returns once every entry is on disk.

        :raises OSError: the disk failed; nothing may be acked any more
        """
        unsynced = self._entries[len(self._offsets) :]
        if not unsynced:
            return
        offsets: list[int] = []
        parts: list[bytes] = []
        end = self._end
        for position, entry in enumerate(unsynced):
            offsets.append(end)
            parts.append(encode_entry(entry, position))
            end += len(parts[-1])
        if end > self._allocated:
            self._write_and_allocate(b"".join(parts), end)
        else:
            self._file.write_at(b"".join(parts), self._end)
        self._file.sync()
        self._offsets += offsets
        self._end = end

    def _write_and_allocate(self, data: bytes, end: int) -> None:
        """Writes entries past the allocated end, with zeros after them for the next ones if there is space."""
        try:
            self._file.write_at(data + bytes(self.preallocated_bytes), self._end)
            self._allocated = end + self.preallocated_bytes
        except OSError as error:
            if not is_out_of_space(error):
                raise
            self._file.write_at(data, self._end)
            self._allocated = end  # some zeros may follow, and are written over

    def mark_synced(self) -> None:
        """Writes into the file how far it was synced, to tell damage from a torn end. Call it now and then. The note is
        not synced itself: after a power failure it may be an older one, which says less but nothing wrong."""
        if self._marked != self._end:
            self._mark(self._end)

    def replace_all(self, entries: Iterable[Entry]) -> None:
        """Takes these entries in place of all it holds; a crash leaves the old ones or the new ones."""
        kept = list(entries)
        invariant(bool(kept), "a journal holds at least one entry")
        data, offsets = encode_file(kept)
        self._file_system.replace(self._path, data)
        file = self._file_system.open(self._path)  # first: if that fails, closing must not write to what is closed
        self._file.close()
        self._file = file
        self._entries = kept
        self._offsets = offsets
        self._end = self._allocated = self._marked = len(data)
        self.voters.truncate_from(self.last_index + 1)

    def repair(self) -> list[str]:
        """Writes the journal and the vote again if their files are damaged or missing. Returns the names of these."""
        repaired = [VoteStore.FILE_NAME] if self._votes.repair() else []
        with suppress(OSError, DataFolderError):
            on_disk = scan_journal(self._file_system.read(self._path) or b"", self._path).entries
            if on_disk == self._entries[: len(self._offsets)]:
                return repaired
        self.replace_all(self._entries)
        return [*repaired, self.FILE_NAME]

    def _note_voters(self, entries: Iterable[Entry]) -> None:
        for command, index, _ in entries:
            if command.startswith(VOTERS):
                self.voters.add(index, command[len(VOTERS) :])

    def _mark(self, offset: int) -> None:
        self._file.write_at(encode_synced_end(offset), SYNCED_END_AT)
        self._marked = offset

    # The journal, with the methods that pysyncobj calls. Positions count from the first entry kept.

    def add(self, command: bytes, idx: int, term: int) -> None:
        """Appends an entry; not durable before `sync`."""
        invariant(idx == self.last_index + 1, f"entry {idx} appended after {self.last_index}")
        invariant(term >= self.last_term, f"entry of term {term} appended after one of term {self.last_term}")
        self._entries.append((command, idx, term))
        if command.startswith(VOTERS):
            self.voters.add(idx, command[len(VOTERS) :])

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        """Removes the end, durably: what takes its place is of another leader."""
        self.sync()
        if entryFrom >= len(self._entries):
            return
        self.voters.truncate_from(self.first_index + entryFrom)
        end = self._offsets[entryFrom]
        self._mark(end)
        self._file.sync()  # before the truncation, or a crash between the two would look like damage
        self._file.truncate(end)
        # Noted before the sync: where that fails, a closing journal would mark as synced what is truncated already.
        del self._entries[entryFrom:], self._offsets[entryFrom:]
        self._end = self._allocated = end
        self._file.sync()

    def deleteEntriesTo(self, entryTo: int) -> None:
        """Drops the entries that a snapshot covers."""
        if entryTo > 0:
            self.replace_all(self._entries[entryTo:])

    def clear(self) -> None:
        """Fails, because it must never be called: only a wiped node has an empty journal.

        `replace_all` clears and fills it in one step.
        """
        invariant(False, "a journal is never cleared")

    @overload
    def __getitem__(self, item: int) -> Entry: ...
    @overload
    def __getitem__(self, item: slice) -> list[Entry]: ...
    def __getitem__(self, item: int | slice) -> Entry | list[Entry]:
        return self._entries[item]

    def __len__(self) -> int:
        return len(self._entries)

    @override
    def close(self) -> None:
        """Notes how far the file is synced, and closes it."""
        try:
            self.mark_synced()
        finally:
            self._file.close()

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        """Does not store the index, which Raft learns again. But committed entries must be on disk."""
        if raftCommitIndex > self.synced_index:
            self.sync()

    def getRaftCommitIndex(self) -> int:
        """Returns an index that is certainly committed: the end of a snapshot, or the first entry of all journals."""
        return self.first_index

    def setCurrentTerm(self, term: int, votedForNodeId: NodeId | None) -> None:
        """Returns once the term and the vote are on disk."""
        self._votes.store(term, votedForNodeId)

    def getCurrentTerm(self) -> int:
        return self._votes.term

    def getVotedForNodeId(self) -> NodeId | None:
        return self._votes.voted_for

    def onOneSecondTimer(self) -> None:
        """Does nothing, because nothing was postponed."""
