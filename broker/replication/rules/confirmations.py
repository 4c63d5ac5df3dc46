"""Confirms that a leader still leads, by asking the replicas that could have replaced it (like Raft's read index).

A leader that is isolated, or was stopped for a while, does not know that it has been replaced. Its acknowledgements are
still safe, because they need the followers, but its answers to reads may be out of date. So before it gives an answer
that must be current, it begins a round. The number of the round goes to the followers with the next answer of their
streams, and comes back with the positions that they send then. Once all of `LeaderState.possible_successors` have sent
it back, in the leader's own epoch, no other leader had begun when the round did.

Rounds are numbered within one leadership, so a number never belongs to an earlier one. Pure.
"""

from collections.abc import Callable, Iterable

from ....proto.identifiers import BrokerId

type Done = Callable[[bool], None]
"""Told once: True if the leadership lasted to the begin of the round, False if it is over."""


class Confirmations:
    """The rounds of one leadership."""

    def __init__(self) -> None:
        self._round = 0
        self._confirmed_rounds: dict[BrokerId, int] = {}
        self.waiting: dict[Done, int] = {}  # those who have not been told yet, in the order of the rounds

    @property
    def begun(self) -> bool:
        """There has been a round at all."""
        return self._round > 0

    def wanted_from(self, broker_id: BrokerId) -> int:
        """Returns the round that this follower must send back; 0 if it has sent the last.

        That somebody waits no longer changes nothing: a follower that owes an answer does not count as in sync forever.
        """
        return self._round if self._confirmed_rounds.get(broker_id, 0) < self._round else 0

    def begin(self, done: Done) -> None:
        """Begins a round; `done` is told when it ends."""
        self._round += 1
        self.waiting[done] = self._round

    def forget(self, done: Done) -> None:
        """Forgets the request that began a round, because it has stopped waiting."""
        self.waiting.pop(done, None)

    def follower_confirmed(self, broker_id: BrokerId, confirmed_round: int) -> None:
        """Notes that a follower sent a round back."""
        if confirmed_round > self._confirmed_rounds.get(broker_id, 0):
            self._confirmed_rounds[broker_id] = min(confirmed_round, self._round)

    def settle(self, possible_successors: Iterable[BrokerId]) -> None:
        """Ends the rounds that all of these have sent back."""
        reached = min(
            (self._confirmed_rounds.get(broker_id, 0) for broker_id in possible_successors), default=self._round
        )
        ended = []
        for done, number in self.waiting.items():
            if number > reached:
                break
            ended.append(done)
        for done in ended:
            del self.waiting[done]
            done(True)

    def end(self) -> None:
        """Fails all waiting requests, because the leadership is over."""
        waiting, self.waiting = self.waiting, {}
        for done in waiting:
            done(False)
