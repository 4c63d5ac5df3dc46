"""The deadlines of a group's members: the end of the session, and of the time to revoke partitions. Pure.

They are not in the log: a coordinator that loads a group gives every member a full time-out again. Times are the
clock's monotonic time in ms.
"""

from collections.abc import Iterable
from typing import Final, Protocol

FENCING_RETRY_MS: Final = 500
"""After this time a member is overdue again if the record that fences it could not be written, as in Kafka."""
_FENCING_BYTES: Final = 32 * 1024
"""Members are fenced about a hundred at a time: the records of all might not fit into one batch."""
_TOMBSTONE_OVERHEAD: Final = 40
"""More than a tombstone takes besides the two ids in its key. A member has three tombstones."""


class TimedMember(Protocol):
    """What the deadlines need to know about a member of any kind of group."""

    @property
    def member_epoch(self) -> int: ...

    @property
    def revocation_timeout_ms(self) -> int | None:
        """How long the member may take to give up what it must revoke in this epoch; None: it has no such deadline."""


class MemberDeadlines:
    """Has an entry for every member for which `set` was called."""

    def __init__(self) -> None:
        self._session_ends: dict[str, int] = {}
        self._must_revoke_by: dict[str, tuple[int, int]] = {}  # time and member epoch, by member
        self._next: int | None = None  # a lower bound of all

    @property
    def next_ms(self) -> int | None:
        """May be too early, never too late."""
        return self._next

    def set(self, member_id: str, member: TimedMember | None, session_ms: int, now_ms: int) -> None:
        """Updates a member's deadlines. Call it after each record of the member. None: the member was removed.

        A record is no sign of life, as the heartbeat of another member may have caused it.
        """
        if member is None:
            self._session_ends.pop(member_id, None)
            self._must_revoke_by.pop(member_id, None)
            return
        if member_id not in self._session_ends:
            self.extend_session(member_id, session_ms, now_ms)
        timeout_ms = member.revocation_timeout_ms
        if timeout_ms is None:
            self._must_revoke_by.pop(member_id, None)
        elif self._must_revoke_by.get(member_id, (0, None))[1] != member.member_epoch:
            end_ms = now_ms + max(0, timeout_ms)
            self._must_revoke_by[member_id] = (end_ms, member.member_epoch)
            self._expect(end_ms)

    def extend_session(self, member_id: str, session_ms: int, now_ms: int) -> None:
        """Restarts the session of a member that has given a sign of life."""
        self._session_ends[member_id] = now_ms + session_ms
        self._expect(now_ms + session_ms)

    def session_end_ms(self, member_id: str) -> int | None:
        return self._session_ends.get(member_id)

    def must_revoke_by_ms(self, member_id: str) -> int | None:
        """Returns the member's deadline for revoking, or None if it has nothing to revoke."""
        return self._must_revoke_by.get(member_id, (None, 0))[0]

    def _expect(self, end_ms: int) -> None:
        self._next = end_ms if self._next is None else min(self._next, end_ms)

    def overdue(self, now_ms: int) -> dict[str, str]:
        """Returns the members to fence now, each with the reason. Call `postpone` afterwards."""
        if self._next is None or now_ms < self._next:
            return {}
        overdue = {member_id: "session_expired" for member_id, end_ms in self._session_ends.items() if end_ms <= now_ms}
        for member_id, (end_ms, _) in self._must_revoke_by.items():
            if end_ms <= now_ms:
                overdue.setdefault(member_id, "not_revoked")
        return overdue

    def postpone(self, overdue: Iterable[str], now_ms: int) -> None:
        """Makes the members overdue again a little later. Only `set` removes a member, when its records say so."""
        later_ms = now_ms + FENCING_RETRY_MS
        for member_id in overdue:
            if self._session_ends[member_id] <= now_ms:
                self._session_ends[member_id] = later_ms
            end_ms, epoch = self._must_revoke_by.get(member_id, (later_ms, 0))
            if end_ms <= now_ms:
                self._must_revoke_by[member_id] = later_ms, epoch
        ends = [*self._session_ends.values(), *(end_ms for end_ms, _ in self._must_revoke_by.values())]
        self._next = min(ends, default=None)


def one_batch_of(group_id: str, member_ids: Iterable[str]) -> list[str]:
    """Returns the first of these members, as many as are fenced at a time."""
    fitting: list[str] = []
    size = 0
    for member_id in member_ids:
        size += 3 * (_TOMBSTONE_OVERHEAD + len(group_id.encode()) + len(member_id.encode()))
        if fitting and size > _FENCING_BYTES:
            break
        fitting.append(member_id)
    return fitting
