"""What a replica remembers only until its leader epoch ends.

`ReplicaState` replaces the whole value when a new epoch begins, so nobody has to reset a field. Other modules may read
the fields, but only the replica calls the methods.
"""


class EpochState:
    """The state of one replica in one leader epoch."""

    def __init__(self) -> None:
        self.may_fetch = False
        """True once a follower has begun to fetch."""
        self.waits_for_space = False
        """True while a follower copies nothing because its disk is full."""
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

    def disk_filled(self, *, is_follower: bool) -> None:
        """Makes a follower wait for space. A leader goes on, and refuses new records."""
        self.waits_for_space = is_follower

    def stop_waiting_for_space(self) -> None:
        self.waits_for_space = False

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
