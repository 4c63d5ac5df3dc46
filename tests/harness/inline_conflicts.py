"""Stands in for a broker's `Conflicts` where a test drives a `Partition` by hand, without an event loop."""

from klamm.broker.replication.guard import ReplicaGuard
from klamm.broker.replication.rules.follower import SetAsideFirst


class InlineConflicts:
    """Remembers what guards ask for. Records count as set aside at once, so the leader's next answer truncates them."""

    def __init__(self) -> None:
        self.told: list[ReplicaGuard] = []
        self.copies: list[SetAsideFirst] = []

    def tell(self, guard: ReplicaGuard) -> None:
        self.told.append(guard)

    def set_aside(self, guard: ReplicaGuard) -> None:
        wanted = guard.waits_for
        assert isinstance(wanted, SetAsideFirst)
        self.copies.append(wanted)
        guard.was_set_aside(wanted)

    def watch(self, guard: ReplicaGuard) -> None:
        """Does nothing: the test asks again."""
