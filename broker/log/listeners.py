"""What an open log needs from its log directory, and from the replica that it belongs to.

A log has at most one listener of each kind. It has neither while it is loaded, and no role until the metadata assign
its partition to this broker.
"""

from __future__ import annotations

from typing import Final, Protocol, TypeVar

from ...proto.identifiers import Offset

Log_contra = TypeVar("Log_contra", contravariant=True)
"""Stands for `PartitionLog`, whose module imports this one."""


class DirectoryListener(Protocol[Log_contra]):
    """The log directory that holds a log; see `PartitionLog.join_directory`."""

    def write_checkpoints(self, log: Log_contra) -> None:
        """Writes the directory's checkpoints at once, unless they have this log's start and promise no more. Blocks.

        :raises OSError: the disk failed.
        """

    def lower_checkpoints(self, log: Log_contra) -> None:
        """Lowers the recovery point and the log start on disk to those of the log, if they are past them. Blocks.

        :raises OSError: the disk failed.
        """

    def prepare_cut(self, log: Log_contra, offset: Offset) -> bool:
        """Returns True if a truncation to this offset should wait for `checkpoint`."""

    async def checkpoint(self) -> None:
        """Writes the checkpoints in a thread. A failure is only logged."""

    def log_changed(self, log: Log_contra) -> None:
        """Has the background work visit this log."""

    def flush_wanted(self, log: Log_contra) -> None:
        """Starts a flush in the background, because `flush_due` may have become true."""

    def allow_unsynced_acks(self) -> bool:
        """Notes on disk that records may be acknowledged without a sync. Returns False if that has failed. Blocks."""

    def log_failed(self, log: Log_contra) -> None:
        """Handles the failure of a log. It is called in the middle of the operation that has failed."""


class RoleListener(Protocol):
    """The replica that leads or follows with a log; see `PartitionLog.attach_role`."""

    @property
    def is_leader(self) -> bool:
        """True while the replica leads. Only then retention moves the log start (rule 36)."""

    @property
    def is_being_repaired(self) -> bool:
        """True until a repair of the log has done its last write."""

    def removable_below(self) -> int:
        """Returns the offset up to which all replicas are known to be compacted (rule 41)."""

    def log_flushed(self) -> None:
        """Signals that the recovery point or flush.messages may have changed."""

    def retention_applied(self) -> None:
        """Signals that retention has moved the log start."""

    def log_compacted(self, withheld_below: int) -> None:
        """Signals the end of a compaction. It had to keep records below this offset for other replicas; 0 if none."""

    def damage_found(self) -> None:
        """Signals that the log has new damage."""


class _NoMoreRole:
    """Allows nothing, unlike the lack of a role, and ignores all signals."""

    @property
    def is_leader(self) -> bool:
        return False

    @property
    def is_being_repaired(self) -> bool:
        return False

    def removable_below(self) -> int:
        return 0

    def log_flushed(self) -> None:
        pass

    def retention_applied(self) -> None:
        pass

    def log_compacted(self, withheld_below: int) -> None:
        pass

    def damage_found(self) -> None:
        pass


NO_MORE_ROLE: Final[RoleListener] = _NoMoreRole()
"""Takes the place of a replica that was removed, so that its log does not keep it alive."""
