"""What a replica remembers only until its leader epoch ends.

`Partition` replaces the whole value when a new epoch begins, so nobody has to reset a field. Other modules may read the
fields, but only `Partition` calls the methods.
"""

from __future__ import annotations

from ...proto.identifiers import Offset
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
        self.leaders_log_start = Offset(0)
        """As the follower has last heard it while it waited for space."""
        self.waits_for_flush = False
        """True while a follower must send its position as soon as its log is flushed."""
        self.offers_role = False
        """True while the controllers must be asked to move this replica's role, because its disk is full."""
        self.next_offer_ms = 0
        """The role is not offered again before this time."""
        self.ignore_failures_until_ms = 0
        """Until this time, a failure of the log suspends nothing, because no other replica could take over."""

    def start_fetching(self) -> None:
        self.may_fetch = True

    def stop_fetching(self) -> None:
        self.may_fetch = False

    def fetch_succeeded(self, confirm_round: int) -> None:
        self.backoff = None
        if confirm_round > self.confirmed_round:
            self.confirmed_round = confirm_round

    def fetch_failed(self, first_pause_ms: int, pause_ms_max: int) -> float:
        """Returns the pause before the next fetch, in milliseconds."""
        if self.backoff is None:
            self.backoff = Backoff(first_pause_ms, pause_ms_max)
        return self.backoff.next_ms()

    def disk_filled(self, *, is_follower: bool) -> None:
        """Makes a follower wait for space. A leader goes on, and refuses new records."""
        self.waits_for_space = is_follower

    def heard_log_start(self, offset: Offset) -> None:
        self.leaders_log_start = offset

    def stop_waiting_for_space(self) -> None:
        self.waits_for_space = False

    def set_waiting_for_flush(self, is_waiting: bool) -> None:
        self.waits_for_flush = is_waiting

    def offer_role(self, *, next_offer_ms: int) -> None:
        self.offers_role = True
        self.next_offer_ms = next_offer_ms

    def allow_offer(self) -> None:
        """Lets the role be offered again without a pause."""
        self.next_offer_ms = 0

    def stop_offering_role(self) -> None:
        self.offers_role = False

    def ignore_failures_until(self, until_ms: int) -> None:
        self.ignore_failures_until_ms = until_ms
