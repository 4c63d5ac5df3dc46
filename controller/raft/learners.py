"""The leader's side of re-admitting a wiped controller. Pure.

A wiped node W may have acked entries and cast votes that it no longer knows about. It may safely vote again once

1. it holds every entry that was committed before it came back, and
2. nobody can still use a vote that it gave before it was wiped.

When the leader first hears from a learner (each re-admission has its own id), it appends a new no-op, the *target*. The
learner's responses do not count for a commit. Both conditions hold once the target is committed without the learner AND
every other controller has acked the target in this term. Those acks came after W was back, so no other node was in a
later term then. Hence none had won a later term, or was campaigning in one, with W's old vote, and the leader's log
holds everything that was committed with W's old acks. The next append that proves that W holds the target carries the
id of the re-admission, which admits it.

Every other controller has to respond, and not only a majority. That is a disadvantage in a quorum of five: if another
controller is away too, a wiped one waits until that one is back, or was wiped and re-admitted itself.
"""

from collections.abc import Collection, Hashable, Mapping
from dataclasses import dataclass


@dataclass(slots=True)
class _Learner:
    learner_id: int
    target_index: int
    match_index: int = 0


class Learners:
    """The learners that this leader has heard from in its term."""

    def __init__(self) -> None:
        self._learners: dict[Hashable, _Learner] = {}

    def clear(self) -> None:
        """Forgets all learners, because a leadership began or ended."""
        self._learners.clear()

    @property
    def nodes(self) -> frozenset[Hashable]:
        """The controllers that are being re-admitted."""
        return frozenset(self._learners)

    def is_new(self, node: Hashable, learner_id: int) -> bool:
        """Returns True if this re-admission is new, so that a target must be appended."""
        learner = self._learners.get(node)
        return learner is None or learner.learner_id != learner_id

    def add(self, node: Hashable, learner_id: int, target_index: int) -> None:
        """Notes a re-admission and its target."""
        self._learners[node] = _Learner(learner_id, target_index)

    def acked(self, node: Hashable, match_index: int) -> None:
        """Notes that a learner has the entries up to `match_index`."""
        learner = self._learners[node]
        learner.match_index = max(learner.match_index, match_index)

    def forget(self, node: Hashable) -> None:
        """Forgets a learner that responds as a voter now."""
        self._learners.pop(node, None)

    def admits(
        self,
        node: Hashable,
        append_end_index: int,
        commit_index: int,
        match_index: Mapping[Hashable, int],
        others: Collection[Hashable],
    ) -> int:
        """Returns the re-admission id for an append to `node` that proves entries up to `append_end_index`, or 0."""
        learner = self._learners.get(node)
        if learner is None:
            return 0
        target = learner.target_index
        if min(append_end_index, commit_index, learner.match_index) < target:
            return 0
        for other in others:
            second = self._learners.get(other)
            if other != node and max(match_index[other], second.match_index if second else 0) < target:
                return 0
        return learner.learner_id
