"""What a log must remember beside its batches. It is kept in `klamm-state` (see `state_file.py`).

    field                what it says                                                     on disk before
    topic_id, partition  whose log this is                                                the first flush ends
    generation           how often batches were replaced; see `summaries.py`              a summary repeats it
    log_start_offset     where the log starts, so a missing first segment is noticed      a segment below it is deleted
    explained_to         retention or DeleteRecords deleted what is below (rule 36)       (with the log start)
    due_ms               the leader's time at that deletion, if age was the reason        (with the log start)
    hidden_below         the records below it were deleted, although their segment stays  the deletion is acknowledged
    cleaned_by           compaction has left gaps, because of records below this offset   the first gap is
    removed_below        tombstones and markers below it may be gone (rule 41)            they are removed
    copied_clean_below   the log was copied from logs that were compacted up to here      the records are copied
    truncation_pending   a truncated tail may still be on disk                            (it need only survive a kill)
    doubt                the log must be compared with another replica's                  its evidence is removed

`log_start.py` alone changes the four fields of the log start.

Only compaction makes gaps in the offsets. In any other log, each batch begins where the previous one ended, and
anything else is damage (rule 18). A log that is truncated below `cleaned_by` lacks records whose replacements are gone
too. `cleaned_by_epoch`, the leader epoch of the last record below that offset, lets a later leader detect this.

Methods that change a field block, and raise OSError if the disk fails. The field then keeps its old value. With
`is_deferred`, they only write the file, and no record may be appended until `is_sync_deferred` is False again.
"""

import logging

from ....node.process.file_system import is_out_of_space, sync_file, write_all
from ....proto.identifiers import LeaderEpoch, Offset, TopicId
from ..formats.state_file import NO_GAPS, STATE_FILE, Doubt, FoundState, StoredState, read_state
from .log_storage import LogStorage
from .rolling import UnpreparedAppend

logger = logging.getLogger(__name__)


class LogState:
    """The state of one open log."""

    def __init__(self, storage: LogStorage, stored: StoredState) -> None:
        self._storage = storage
        self.stored = stored
        self.has_gaps = stored.cleaned_by != NO_GAPS  # an attribute, because every read needs it
        # Summaries and the checkpoint repeat this version. If they were ahead of the file, it would seem to be old.
        self.durable_version = stored.version
        self._is_owed = False  # a full disk has refused a change
        self._changes = 1  # counts those that need a sync; the last process may have left one
        self._changes_synced = 0
        self._is_name_synced = False
        self.is_sync_deferred = False
        self._has_deferred_sync_failed = False

    # -- the file

    @property
    def path(self) -> str:
        return f"{self._storage.directory}/{STATE_FILE}"

    def write(self, stored: StoredState, *, needs_sync: bool = True) -> None:
        """Overwrites the file, or creates it. Does not wait for the disk."""
        file_system = self._storage.file_system
        if file_system.status(self.path) is None:
            self._is_name_synced = False
            needs_sync = True
        descriptor = self._storage.pool.with_descriptor_retry(lambda: file_system.open(self.path, create=True))
        try:
            write_all(file_system, descriptor, stored.encode(), 0)
        finally:
            file_system.close(descriptor)
        self._take(stored)
        if needs_sync:
            self._changes += 1

    def _take(self, stored: StoredState) -> None:
        self.stored = stored
        self.has_gaps = stored.cleaned_by != NO_GAPS

    @property
    def is_synced(self) -> bool:
        """True if the file's last version is on disk."""
        return self._changes_synced >= self._changes

    def sync(self, *, with_name: bool = True) -> None:
        """Returns once the file is on disk. It may be called in a thread."""
        changes = self._changes
        storage = self._storage
        if self._changes_synced < changes:
            sync_file(storage.file_system, self.path)
            self._changes_synced = changes
        if with_name and not self._is_name_synced:
            storage.file_system.sync_folder(storage.directory)
            self._is_name_synced = True

    def store(self, stored: StoredState) -> None:
        """Writes the file and waits for the disk."""
        before = self.stored
        self.write(stored)
        try:
            self._storage.pool.with_descriptor_retry(self.sync)
        except OSError:
            self._take(before)  # so that the caller's next attempt writes it again
            raise
        self.durable_version = stored.version
        self._is_owed = False
        self.is_sync_deferred = self._has_deferred_sync_failed = False
        self._storage.note_change()

    def _change(self, stored: StoredState, is_deferred: bool) -> None:
        if is_deferred and not self._has_deferred_sync_failed:
            if stored != self.stored:
                self.write(stored)
                self.is_sync_deferred = True
        elif stored != self.stored or self.is_sync_deferred:
            self.store(stored)

    def require_synced(self, *, may_wait: bool) -> None:
        """Makes sure that no change waits for its sync. Blocks, unless the caller `may_wait`.

        :raises UnpreparedAppend: a thread must sync the file first.
        """
        if self.is_sync_deferred:
            if may_wait and not self._has_deferred_sync_failed:
                raise UnpreparedAppend(self._sync_deferred)
            self.store(self.stored)

    async def _sync_deferred(self) -> None:
        changes = self._changes
        version = self.stored.version
        try:
            await self._storage.threads.call(self.sync)
        except OSError:
            self._has_deferred_sync_failed = True  # the append then writes the file again, and reports an error
            return
        if changes == self._changes:
            self.durable_version = version
            self.is_sync_deferred = False
            self._storage.note_change()

    def store_if_space(self, stored: StoredState) -> None:
        """Stores the state.

        On a full disk, the change stays in memory until `store_owed` succeeds. That happens on file systems that never
        overwrite in place, and there a log must still be able to free space.
        """
        try:
            self.store(stored)
        except OSError as error:
            self._tolerate_full_disk(stored, error)

    def write_if_space(self, stored: StoredState) -> None:
        """Writes the state without waiting for the disk. See `store_if_space` for a full disk."""
        try:
            self.write(stored)
        except OSError as error:
            self._tolerate_full_disk(stored, error)

    def _tolerate_full_disk(self, stored: StoredState, error: OSError) -> None:
        if not is_out_of_space(error):
            raise error
        logger.warning("log_state_not_written path=%s error=%s", self.path, error)
        self._take(stored)
        self._is_owed = True

    def store_owed(self) -> None:
        """Tries again to store what a full disk has refused. A failure is only logged."""
        if self._is_owed:
            try:
                self.store(self.stored)
            except OSError as error:
                logger.info("log_state_not_written path=%s error=%s", self.path, error)

    def verify(self) -> None:
        """Reads the file again, and replaces it if it is damaged, old or missing."""
        if read_state(self._storage.file_system, self._storage.directory) != FoundState(self.stored, True):
            self.store(self.stored)
            self._storage.note_rebuilt(f"{self.path} is damaged, old or missing", "memory")

    def assume_durable(self, stored: StoredState) -> None:
        """Lets summaries and the checkpoint repeat the version of `stored`, even if a full disk has refused it."""
        self.durable_version = stored.version

    def begin_generation(self) -> None:
        """Makes all summaries old ones. Call this before compaction replaces segments."""
        self.store(self.stored._replace(generation=self.stored.generation + 1))

    # -- identity

    @property
    def topic_id(self) -> TopicId:
        return self.stored.topic_id

    @property
    def is_in_doubt(self) -> bool:
        """True if this log may lead only if no other can, and must be compared with its leader's as a follower."""
        return self.stored.doubt != Doubt.NONE

    @property
    def has_stale_segments(self) -> bool:
        return self.stored.doubt == Doubt.STALE_SEGMENTS

    def clear_doubt(self) -> None:
        """Clears the doubt about a log that was elected, or found to match its leader's.

        A failure is only logged, because the worst result is another comparison after a restart.
        """
        if self.is_in_doubt:
            self._take(self.stored._replace(doubt=Doubt.NONE))
            try:
                self.store(self.stored)
            except OSError as error:
                logger.warning("log_state_not_written path=%s error=%s", self.path, error)

    # -- compaction

    @property
    def cleaned_by(self) -> Offset:
        """It is past the log end while a follower still copies those records, or if they were lost."""
        return Offset(max(self.stored.cleaned_by, 0))

    @property
    def cleaned_by_epoch(self) -> LeaderEpoch:
        return LeaderEpoch(self.stored.cleaned_by_epoch)

    @property
    def removed_below(self) -> int:
        return self.stored.removed_below

    @property
    def copied_clean_below(self) -> int:
        return self.stored.copied_clean_below

    def allow_gaps(self, cleaned_by: int, epoch: int = 0, *, is_deferred: bool = False) -> None:
        """Notes that records may be missing because later ones, below `cleaned_by`, replaced them."""
        stored = self.stored
        if cleaned_by > self.stored.cleaned_by:
            stored = stored._replace(cleaned_by=cleaned_by, cleaned_by_epoch=epoch)
        self._change(stored, is_deferred)

    def set_removal_marks(self, removed_below: int, copied_clean_below: int, *, is_deferred: bool = False) -> None:
        stored = self.stored._replace(removed_below=removed_below, copied_clean_below=copied_clean_below)
        self._change(stored, is_deferred)

    def note_removed(self, below: int) -> None:
        """Notes that tombstones or markers below this offset are removed. Call this before they are."""
        self.set_removal_marks(max(self.removed_below, below), self.copied_clean_below)

    def limit_removal_marks(self, offset: int) -> None:
        """Lowers the removal marks to `offset`, because the offsets from there on will be given to other records."""
        self.set_removal_marks(min(self.removed_below, offset), min(self.copied_clean_below, offset))

    # -- truncation

    def set_truncation_pending(self, is_pending: bool) -> None:
        """Notes whether a truncation has yet to be synced.

        A truncation does not wait for the disk. If the process is killed before the next flush, this tells the next one
        to sync it. A failure is only logged, because it matters only if a kill and a power failure follow soon.
        """
        if is_pending != self.stored.truncation_pending and not self._storage.closed:
            try:
                self.write(self.stored._replace(truncation_pending=is_pending), needs_sync=False)
            except OSError as error:
                logger.warning("log_state_not_written path=%s error=%s", self.path, error)

    def log_was_emptied(self) -> None:
        """Forgets what was known about the old records. Gaps stay allowed, because the next records may have some."""
        stored = self.stored
        # Without the sync, a power failure could bring back removed segments, and nothing would explain their gaps.
        if stored.cleaned_by > 0:
            self._storage.file_system.sync_folder(self._storage.directory)
        emptied = stored._replace(
            generation=stored.generation + 1,
            cleaned_by=min(stored.cleaned_by, 0),
            cleaned_by_epoch=0,
            removed_below=0,
            copied_clean_below=0,
            doubt=Doubt.NONE,
        )
        if stored.copied_clean_below:  # after a kill, the old mark would pass the next records off as compacted
            self.store(emptied)
        else:
            self.store_if_space(emptied)
