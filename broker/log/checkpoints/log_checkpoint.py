"""The changes of one log that must reach the checkpoints at once; see `checkpointer.py`.

A log that belongs to no directory has no checkpoints. Methods that write block, and raise OSError if the disk fails.
"""

from ....proto.identifiers import Offset
from .checkpointed_log import CheckpointedLog
from .checkpointer import Checkpointer


class LogCheckpoint:
    """One per log."""

    def __init__(self, log: CheckpointedLog) -> None:
        self._log = log
        self._checkpointer: Checkpointer | None = None
        # This write has failed or was left for later, although the log in memory looks as if it was done.
        self._owes_cleaned = False

    def join_directory(self, checkpointer: Checkpointer | None) -> None:
        self._checkpointer = checkpointer

    def write(self) -> None:
        """Writes the checkpoints, unless they have this log's start and promise no more than it holds."""
        if self._checkpointer is not None:
            self._checkpointer.write_now(self._log)

    def lower(self) -> None:
        """Lowers the recovery point and the log start on disk to those of the log, if they are past them."""
        if self._checkpointer is not None:
            self._checkpointer.lower(self._log)

    def prepare_truncation(self, offset: Offset) -> bool:
        """Returns True if a truncation to `offset` would hold up the event loop to write the checkpoints.

        To avoid that, wait for the directory's next checkpoint, and ask again.
        """
        if self._checkpointer is None or self._log.storage.is_offline:
            return False
        return self._checkpointer.prepare_truncation(self._log, offset)

    def uncleaned_from(self, offset: Offset) -> None:
        """Makes compaction process the log again from `offset` on."""
        if offset < self._log.compaction.cleaned_to:
            self._log.compaction.advance_to(offset)
            self._owes_cleaned = True
        if self._owes_cleaned:
            self.write()
            self._owes_cleaned = False
