"""How full the broker's disk is, and who may still write to it.

Replicas fill up together, so the broker does not wait for the first write to fail. The broker refuses records of
clients while some space is left. Metadata, committed offsets, compaction and retention need that space, also to make
room again. The reserve is a limit on free space and not a placeholder file: nothing has to be written or deleted for
it, it grows with the disk, and brokers that share a disk keep the same reserve.

    free space                      who may write
    above the reserve               everybody
    above half of the reserve       followers, because their leader has already accepted the records; coordinators
    below that                      coordinators, which store the state of groups
    none: a write has failed        nobody, until there is an eighth of the reserve

A limit that was reached holds until there is a quarter more, so that single batches do not switch it on and off.
"""

from typing import Final

from ....node.process.file_system import DiskSpace
from ....proto.controller_pb2 import DISK_FULL, DISK_NEARLY_FULL, DISK_OK, DISK_UNKNOWN, BrokerDisk, DiskState
from ..errors import DiskFullError

NO_LIMIT: Final = 1 << 62
_NOTHING: Final = NO_LIMIT + 1  # as a limit: nothing may be written
RESERVE_BYTES_MAX: Final = 1 << 30
"""The default reserve is a twentieth of the disk, but not more than this."""
_HOLD_MS: Final = 1_000
"""How long nothing is written after a write has failed, whatever the system says: it does not know about quotas."""
_HOLD_MS_MAX: Final = 60_000


class DiskGauge:
    """The state of one disk. `measured` must be called regularly."""

    def __init__(self, reserved_bytes: int | None = None) -> None:
        self._reserved_bytes = reserved_bytes
        self.space: DiskSpace | None = None
        self.state: DiskState.ValueType = DISK_UNKNOWN
        self.free_bytes = NO_LIMIT
        """As measured, less what was written since."""
        self._client_floor = 0  # leaders append records of clients only if this much stays free
        self._copy_floor = 0  # the same for followers
        self.refuses_copies = False  # followers copy no more records of clients
        self.has_waiting = False  # some follower waits until there is space
        self.is_exhausted = False  # nothing can be written
        self.refused = 0  # batches since the disk became full
        self.had_space_ms = 0  # when a measurement last found the disk not full, by the monotonic clock
        self._held_until_ms = 0
        self._hold_ms = _HOLD_MS
        self._last_limits = (False, False)  # `refuses_copies` and `is_exhausted` at the last `release_waiting`

    @property
    def is_full(self) -> bool:
        """True if records of clients are refused."""
        return self.state == DISK_FULL

    @property
    def is_short(self) -> bool:
        """True if the disk is full, or nearly so."""
        return self.state in (DISK_FULL, DISK_NEARLY_FULL)

    @property
    def spare_bytes(self) -> int:
        """What compaction may use. The rest is left to the coordinators, and to a controller on the same disk."""
        return self.free_bytes - self.kept_bytes

    @property
    def kept_bytes(self) -> int:
        """The free space that compaction leaves."""
        return self.reserve_bytes // 8

    def would_alarm(self, space: DiskSpace) -> bool:
        """Returns True if this measurement would begin a warning, or is close to the reserve."""
        begins_warning = not self.is_short and _state_if_not_full(space, self.state) == DISK_NEARLY_FULL
        return begins_warning or space.free_bytes < 2 * self._reserve_of(space)

    @property
    def has_nothing_left(self) -> bool:
        """True if a write has failed, and the system still reports next to no space."""
        return self.is_exhausted and self.space is not None and self.space.free_bytes < self.reserve_bytes // 8

    @property
    def reserve_bytes(self) -> int:
        """The free space at which records of clients are refused."""
        return self._reserve_of(self.space)

    def _reserve_of(self, space: DiskSpace | None) -> int:
        if self._reserved_bytes is not None:
            return self._reserved_bytes
        return 0 if space is None else min(space.total_bytes // 20, RESERVE_BYTES_MAX)

    @property
    def is_crowded(self) -> bool:
        """True if this broker should not take over from one whose disk is full: its own would be full soon."""
        return self.is_full or (self.space is not None and self.space.free_bytes < 2 * self.reserve_bytes)

    def measured(self, space: DiskSpace | None, now_ms: int) -> None:
        """Takes the space that the system reports, or None if it is unknown."""
        self.space = space
        free = self.free_bytes = NO_LIMIT if space is None else space.free_bytes
        reserve = self.reserve_bytes
        is_held = now_ms < self._held_until_ms
        self.is_exhausted = self.is_exhausted and (is_held or free < reserve // 8)
        self.refuses_copies = self.is_exhausted or free < (_more(reserve) if self.refuses_copies else reserve // 2)
        if self.is_exhausted or free < (_more(reserve) if self.is_full else reserve):
            self.state = DISK_FULL
        else:
            self.state = DISK_UNKNOWN if space is None else _state_if_not_full(space, self.state)
            self.had_space_ms = now_ms
        self._client_floor = _NOTHING if self.is_full else reserve
        self._copy_floor = _NOTHING if self.refuses_copies else reserve // 2

    def ran_out(self, now_ms: int) -> None:
        """Notes that a write has failed because there was no space for it."""
        if self.is_exhausted:
            return
        # If a hold has just ended, the system reports space that this process does not get.
        again = self._held_until_ms and now_ms - self._held_until_ms < _HOLD_MS_MAX
        self._hold_ms = min(2 * self._hold_ms, _HOLD_MS_MAX) if again else _HOLD_MS
        self._held_until_ms = now_ms + self._hold_ms
        self.is_exhausted = self.refuses_copies = True
        self.state = DISK_FULL
        self._client_floor = self._copy_floor = _NOTHING

    def admit(self, size_bytes: int, *, is_own_state: bool, is_copy: bool = False) -> None:
        """Checks that a batch may be written. Call this before each append, and `note_written` for what is appended.

        :param size_bytes: the size of the batch
        :param is_own_state: the batch is a coordinator's state, which may use the reserve
        :param is_copy: a follower copies the batch from its leader
        :raises DiskFullError: there is no space for the batch
        """
        if self.free_bytes - size_bytes >= (self._copy_floor if is_copy else self._client_floor):
            return
        if is_own_state and not self.is_exhausted:
            return
        if is_copy:
            self.refuses_copies = True
            self._copy_floor = _NOTHING
        if not is_own_state:
            self.state = DISK_FULL
            self._client_floor = _NOTHING
        raise self.refusal()

    def note_written(self, size_bytes: int) -> None:
        """Subtracts a write from the free space, because a small disk can fill up between two measurements."""
        self.free_bytes -= size_bytes

    def note_waiting(self) -> None:
        """Notes that a follower copies nothing until `release_waiting` lets it try again."""
        self.has_waiting = True

    def release_waiting(self) -> bool:
        """Returns True if the followers that wait for space should try again. Call this regularly.

        They should if copies are accepted, or if the limits have changed since the last call.
        """
        limits = (self.refuses_copies, self.is_exhausted)
        have_limits_changed = limits != self._last_limits
        self._last_limits = limits
        if not self.has_waiting or (self.refuses_copies and not have_limits_changed):
            return False
        self.has_waiting = self.refuses_copies
        return True

    def take_refused(self) -> int:
        """Returns how many batches were refused, and starts counting again."""
        refused, self.refused = self.refused, 0
        return refused

    def refusal(self) -> DiskFullError:
        """Returns the error for a batch that is not written; it is counted."""
        self.refused += 1
        if self.space is None:
            return DiskFullError("the broker's disk is full")
        free, total = map(_megabytes, self.space[::-1])
        return DiskFullError(
            f"the broker's disk is full: {free} of {total} MB are free, and {_megabytes(self.reserve_bytes)} MB are "
            "reserved"
        )

    def report(self, broker_id: int) -> BrokerDisk | None:
        """Returns what the controllers are told; None if it is unknown."""
        if self.space is None and not self.is_full:
            return None
        total, free = (-1, -1) if self.space is None else self.space
        return BrokerDisk(
            broker_id=broker_id, total_bytes=total, free_bytes=free, state=self.state, crowded=self.is_crowded
        )


def _more(limit: int) -> int:
    return limit * 5 // 4


def _state_if_not_full(space: DiskSpace, before: DiskState.ValueType) -> DiskState.ValueType:
    percent = 11 if before == DISK_NEARLY_FULL else 10
    return DISK_NEARLY_FULL if space.free_bytes * 100 < space.total_bytes * percent else DISK_OK


def _megabytes(size_bytes: int) -> str:
    return f"{size_bytes / 1e6:.{0 if size_bytes >= 10_000_000 else 1}f}"
