"""The uniform assignor: it balances the number of partitions, and moves as few as possible. Pure and deterministic.

In a homogeneous group, where all members subscribe to the same topics, the numbers of any two members differ by at most
one, and no partition moves without need. In a heterogeneous group the result comes close. As in Apache Kafka, each
topic's partitions move from its fullest to its emptiest subscriber, topic after topic, until none moves or a limit is
reached. An imbalance that only a chain of moves over several topics could fix may remain.
"""

import heapq
from collections.abc import Mapping
from typing import Final

from ....proto.identifiers import TopicId
from .records import Assignment

_ROUNDS_MAX: Final = 16
"""As in Apache Kafka. Each round about halves the remaining imbalance."""


def assign_uniformly(
    subscriptions: Mapping[str, frozenset[TopicId]],
    last_targets: Mapping[str, Assignment],
    partition_counts: Mapping[TopicId, int],
) -> dict[str, Assignment]:
    """Returns the target assignment of each member.

    :param subscriptions: by member id; all topics are in `partition_counts`.
    """
    if not subscriptions:
        return {}
    balance = _Balance(subscriptions, last_targets, partition_counts)
    if len(set(subscriptions.values())) == 1:
        balance.revoke_over_quota()
        balance.assign_the_rest()
    else:
        balance.assign_the_rest()
        balance.even_out()
    return balance.assignments(last_targets)


def _subscribers_by_topic(subscriptions: Mapping[str, frozenset[TopicId]]) -> dict[TopicId, list[str]]:
    """Goes through each subscription once, however many members share it."""
    members_by_subscription: dict[frozenset[TopicId], list[str]] = {}
    for member_id, topic_ids in subscriptions.items():
        members_by_subscription.setdefault(topic_ids, []).append(member_id)
    subscribers: dict[TopicId, list[str]] = {}
    for topic_ids, member_ids in members_by_subscription.items():
        for topic_id in topic_ids:
            subscribers.setdefault(topic_id, []).extend(member_ids)
    return subscribers


class _Balance:
    """An assignment in the making."""

    def __init__(
        self,
        subscriptions: Mapping[str, frozenset[TopicId]],
        last_targets: Mapping[str, Assignment],
        partition_counts: Mapping[TopicId, int],
    ) -> None:
        self._members = sorted(subscriptions)
        self._counts = partition_counts
        self._owned: dict[str, dict[TopicId, set[int]]] = {}
        self._size: dict[str, int] = {}
        self._subscribers = _subscribers_by_topic(subscriptions)
        self._unassigned = {topic_id: set(range(partition_counts[topic_id])) for topic_id in self._subscribers}
        for member_id in self._members:
            owned: dict[TopicId, set[int]] = {}
            for topic_id, partitions in last_targets[member_id].items():
                if topic_id not in subscriptions[member_id]:
                    continue
                # No partition should have had two owners, or not exist. If one did, it is assigned again.
                free = self._unassigned[topic_id]
                if kept := free.intersection(partitions):
                    free -= kept
                    owned[topic_id] = kept
            self._owned[member_id] = owned
            self._size[member_id] = sum(map(len, owned.values()))
        # Topics with the least choice come first, as in Apache Kafka.
        self._topics = sorted(
            self._unassigned,
            key=lambda topic_id: (
                -partition_counts[topic_id] / len(self._subscribers[topic_id]),
                len(self._subscribers[topic_id]),
                topic_id,
            ),
        )

    def revoke_over_quota(self) -> None:
        """Revokes the partitions that members of a homogeneous group have above their fair share.

        If the partitions do not divide evenly, the members that have the most keep one more, so that the fewest move.
        """
        quota, extra = divmod(sum(self._counts[topic_id] for topic_id in self._topics), len(self._members))
        fullest_first = sorted(self._members, key=lambda member_id: (-self._size[member_id], member_id))
        for position, member_id in enumerate(fullest_first):
            allowed = quota + (1 if position < extra else 0)
            if self._size[member_id] <= allowed:
                continue
            for topic_id in sorted(self._owned[member_id], reverse=True):
                surplus = max(0, self._size[member_id] - allowed)
                for partition in sorted(self._owned[member_id][topic_id], reverse=True)[:surplus]:
                    self._take(member_id, topic_id, partition)
                    self._unassigned[topic_id].add(partition)

    def assign_the_rest(self) -> None:
        """Gives each unassigned partition to the subscriber that has the fewest."""
        for topic_id in self._topics:
            if not self._unassigned[topic_id]:
                continue
            emptiest = [(self._size[member_id], member_id) for member_id in self._subscribers[topic_id]]
            heapq.heapify(emptiest)
            for partition in sorted(self._unassigned[topic_id]):
                member_id = emptiest[0][1]
                self._give(member_id, topic_id, partition)
                heapq.heapreplace(emptiest, (self._size[member_id], member_id))

    def even_out(self) -> None:
        for _ in range(_ROUNDS_MAX):
            if not sum(self._even_out_topic(topic_id) for topic_id in self._topics):
                return

    def _even_out_topic(self, topic_id: TopicId) -> int:
        """Moves partitions of one topic from full to empty subscribers, and returns how many."""
        emptiest = [(self._size[member_id], member_id) for member_id in self._subscribers[topic_id]]
        fullest = [(-size, member_id) for size, member_id in emptiest if self._owned[member_id].get(topic_id)]
        heapq.heapify(emptiest)
        heapq.heapify(fullest)
        moves = 0
        while fullest:
            giver = fullest[0][1]
            taker = emptiest[0][1]
            if self._size[giver] - self._size[taker] <= 1:
                break
            partition = max(self._owned[giver][topic_id])
            self._take(giver, topic_id, partition)
            self._give(taker, topic_id, partition)
            moves += 1
            # The giver still has no fewer than the taker, so neither can be the next one in the other's heap: an entry
            # that is out of date is never the first of its heap.
            heapq.heapreplace(emptiest, (self._size[taker], taker))
            if self._owned[giver].get(topic_id):
                heapq.heapreplace(fullest, (-self._size[giver], giver))
            else:
                heapq.heappop(fullest)
        return moves

    def assignments(self, last_targets: Mapping[str, Assignment]) -> dict[str, Assignment]:
        return {
            member_id: {topic_id: frozenset(partitions) for topic_id, partitions in self._owned[member_id].items()}
            for member_id in last_targets
        }

    def _give(self, member_id: str, topic_id: TopicId, partition: int) -> None:
        self._owned[member_id].setdefault(topic_id, set()).add(partition)
        self._size[member_id] += 1

    def _take(self, member_id: str, topic_id: TopicId, partition: int) -> None:
        partitions = self._owned[member_id][topic_id]
        partitions.remove(partition)
        self._size[member_id] -= 1
        if not partitions:
            del self._owned[member_id][topic_id]
