"""Records when the leader last heard from each follower, and when the follower was last caught up (KIP-836). Pure.

The times are only shown. No decision of the quorum depends on them.
"""

from typing import NamedTuple


class FollowerTimes(NamedTuple):
    """The times of one follower, in seconds of the leader's monotonic clock."""

    heard_at: float
    caught_up_at: float | None  # it has all that the leader had at this time; None: not in this term
    leader_index: int  # the leader's last entry at `heard_at`


def after_response(before: FollowerTimes | None, match_index: int, leader_index: int, now: float) -> FollowerTimes:
    """Returns the times after a response that shows that the follower has the entries up to `match_index`.

    While entries keep coming, a follower may never have the newest one. It was caught up at its previous response if
    it now has what the leader had then.
    """
    if match_index >= leader_index:
        return FollowerTimes(now, now, leader_index)
    if before is None:
        return FollowerTimes(now, None, leader_index)
    caught_up_at = before.heard_at if match_index >= before.leader_index else before.caught_up_at
    return FollowerTimes(now, caught_up_at, leader_index)
