"""Where a log starts, why it starts there, and how much of that is on the disk. No other file changes these facts.

    the start           when                                                    it is on the disk before
    advances            a leader deletes records, or a follower learns of that  the deletion is acknowledged, and before
                                                                                a segment below it is deleted
    goes back           a truncation cuts below it, or a repair is to bring     the files change, or for a repair the
                        back records that were lost and not deleted             checkpoints
    begins again        the log is emptied                                      the old segments are removed

The state file has the start and its reason (`storage/log_state.py`). The checkpoints and the epoch checkpoint repeat
the offset. With the reason, followers can tell a deletion from a loss (rule 36).

Unless they say otherwise, methods that write raise OSError if the disk fails. They tolerate a full disk, because only
a deletion may be able to free it.
"""

import logging
from collections.abc import Iterator
from contextlib import contextmanager

from ...proto.identifiers import Offset
from .formats.state_file import StoredState
from .storage.log_state import LogState

logger = logging.getLogger(__name__)


class LogStart:
    """One per log. The fields are plain attributes, because every append reads some of them."""

    def __init__(self, state: LogState) -> None:
        self._state = state
        self.offset = Offset(0)
        # These two may be ahead of the file, which gets them with the next offset.
        self.explained_to = state.stored.explained_to  # retention or DeleteRecords has deleted what is below
        self.due_ms = state.stored.due_ms  # the leader's time at that deletion, if age was the reason
        self.synced: Offset | None = None  # a start that is on the disk, while a later one waits for a sync
        self.writes = 0  # counts the later starts, so that a sync knows whether it has covered the last one
        self.owes_checkpoint = False  # the checkpoints must get the start before the log is truncated
        self._is_ahead_of_checkpoint = False

    # -- recovery

    def checkpointed_at(self, offset: int) -> None:
        """Takes the start that recovery has found in other files as explained, unless the state file contradicts that.

        In a log that an earlier build wrote, a start that moved without deleting a segment is only in the checkpoint.
        """
        self._is_ahead_of_checkpoint = self._state.stored.hidden_below > offset
        if not self._is_stored_unexplained:
            self.explained_to = max(self.explained_to, offset)

    def log_opened(self, base_offset: Offset) -> None:
        """Owes a sync if recovery has found the start only in the state file, which may not be on the disk yet."""
        if self._is_ahead_of_checkpoint:
            self._await_sync(base_offset)

    # -- the offset

    def move_to(self, offset: Offset) -> None:
        """Moves the start in memory. The table above says when the caller must write it."""
        self.offset = offset

    @contextmanager
    def lowered_to(self, end_offset: Offset) -> Iterator[None]:
        """Stores the start that a truncation to `end_offset` will leave, and shows it to the checkpoints meanwhile."""
        offset = self.offset
        self.offset = min(offset, end_offset)
        try:
            if end_offset < self._state.stored.hidden_below:
                self.store()
            yield
        finally:
            self.offset = offset

    # -- the reason

    @property
    def is_lost(self) -> bool:
        """True if the log starts later than any deletion explains."""
        return self.explained_to < self.offset

    @property
    def _is_stored_unexplained(self) -> bool:
        stored = self._state.stored
        return stored.explained_to < stored.log_start_offset

    def deletion_is_due(self, due_ms: int) -> None:
        """Notes the time at which the next records to be deleted were too old. With 0, followers ask no clock."""
        self.due_ms = max(self.due_ms, due_ms) if due_ms else 0

    def explain(self, offset: int) -> None:
        """Notes that the records below `offset` were deleted on purpose. A failure is only logged."""
        if offset > self.explained_to:
            self.explained_to = offset
            if self._is_stored_unexplained:
                try:
                    self.write()
                except OSError as error:  # after a restart, followers would keep more than they need
                    logger.warning("log_state_not_written path=%s error=%s", self._state.path, error)

    def accept_explanation(self, offset: int, due_ms: int) -> None:
        """Takes over the leader's explanation of a deletion, if it reaches further than this log's; see `explain`."""
        if offset > self.explained_to:
            self.due_ms = due_ms
            self.explain(offset)

    # -- the state file

    def write(self, *, hidden_below: int = 0) -> None:
        """Writes the start and its reason, without waiting for the disk.

        :param hidden_below: recovery must not show the records below this offset again, even if it finds them.
        """
        stored = self._starting_at(self.offset)
        stored = stored._replace(hidden_below=max(stored.hidden_below, hidden_below))
        if stored != self._state.stored:
            self._state.write_if_space(stored)

    def hide_below(self, offset: Offset, base_offset: Offset) -> None:
        """Writes that the records below `offset` are deleted although their segment stays, and owes a sync for that.

        :param base_offset: where the first segment begins
        """
        previous = Offset(max(self._state.stored.hidden_below, base_offset))
        if offset > previous:
            self.write(hidden_below=offset)
            self._await_sync(previous)

    def store(self) -> None:
        """Returns once the start is on the disk. Call this before the segments below it are deleted."""
        self.store_next(self.offset)

    def store_next(self, offset: Offset) -> None:
        """Stores the offset at which an emptied log is about to begin again."""
        state = self._state
        stored = self._starting_at(offset)
        if stored != state.stored or (offset > 0 and not state.is_synced):
            state.store_if_space(stored)
        elif offset > 0:
            state.sync()

    def _starting_at(self, offset: Offset) -> StoredState:
        explained_to, due_ms = (self.explained_to, self.due_ms) if offset else (0, 0)
        stored = self._state.stored
        stored = stored._replace(hidden_below=min(stored.hidden_below, offset))
        return stored._replace(log_start_offset=offset, explained_to=explained_to, due_ms=due_ms)

    # -- what is synced

    def _await_sync(self, previous: Offset) -> None:
        self.writes += 1
        if self.synced is None or previous < self.synced:
            self.synced = previous

    def sync_ended(self, writes: int, hidden_below: int, *, was_truncated: bool) -> None:
        """Notes a sync of the state file. `writes` and `hidden_below` are the values from when it began."""
        if writes == self.writes:
            self.synced = None
        elif not was_truncated:  # a truncation may have lowered the start
            self.synced = Offset(hidden_below)

    def set_checkpoint_owed(self, is_owed: bool) -> None:
        """Notes whether the checkpoints must get the start before the log is truncated."""
        self.owes_checkpoint = is_owed
