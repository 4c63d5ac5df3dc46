"""What a replica remembers only until its leader epoch ends.

`Partition` replaces the whole value when a new epoch begins, so nobody has to reset a field. Other modules may read the
fields, but change them only through the methods of `Partition`.
"""

from __future__ import annotations

from ...transport.backoff import Backoff


class EpochState:
    """The state of one replica in one leader epoch."""

    def __init__(self) -> None:
        self.may_fetch = False
        """True once a follower has begun to fetch."""
        self.confirmed_round = 0
        """The last round in which the leader asked this follower to confirm its leadership."""
        self.backoff: Backoff | None = None
        """The follower's pauses between failed fetches, or None if the last fetch succeeded."""
        self.waits_for_space = False
        """True while a follower copies nothing because its disk is full."""
        self.offers_role = False
        """True while the controllers must be asked to move this replica's role, because its disk is full."""
        self.next_offer_ms = 0
        """The role is not offered again before this time."""
        self.ignore_failures_until_ms = 0
        """Until this time, a failure of the log suspends nothing, because no other replica could take over."""
