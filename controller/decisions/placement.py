"""Chooses the brokers that hold the replicas of new partitions.

Within a topic, leaders and replicas are spread as evenly as possible, and the replicas of each partition over as many
racks as there are. If that leaves a choice for the leader, the broker that is the preferred leader of the fewest
partitions is taken, so that many topics with one partition are spread too. Remaining choices are drawn from the seed in
the command.

A broker that is away, perhaps because it restarts, leads nothing. It gets a replica only if there are too few live
brokers, whatever their racks, because a topic keeps the replication factor that it was created with.

A partition never gets two replicas on workers of the same broker (rule 30). Among brokers with equally many workers,
the second worker of one shares its partitions with the second workers of the others. So each talks to few, and its
messages to them stay large.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from ...cluster.image import MetadataImage, PartitionImage
from ...proto.errors import ErrorCode
from ...proto.identifiers import BrokerId
from .result import ItemError

_MASK: Final = 2**64 - 1


@dataclass(slots=True)
class _Candidate:
    """A broker that may get replicas, and what it got so far."""

    broker_id: BrokerId
    rack: str  # "" is a rack like any other: brokers without one share it
    preferred_elsewhere: int
    away: bool  # fenced or leaving
    node_id: BrokerId  # the same for a broker and its workers
    worker_number: int  # its position among them
    worker_count: int
    rank: int = 0  # random; breaks ties
    leaders: int = 0  # in this topic
    replicas: int = 0


class ReplicaPlacer:
    """Places the partitions of several topics. Those of earlier topics count for the later ones."""

    def __init__(self, image: MetadataImage, seed: int) -> None:
        self._random = SeededRandom(seed)
        preferred = _preferred_leaders(image)
        nodes: dict[BrokerId, list[BrokerId]] = {}
        for broker_id in sorted(image.brokers):
            nodes.setdefault(image.node_of(broker_id), []).append(broker_id)
        self._candidates = [
            _Candidate(
                broker.broker_id,
                broker.rack or "",
                preferred.get(broker.broker_id, 0),
                not broker.active,
                broker.node_id,
                nodes[broker.node_id].index(broker.broker_id),
                len(nodes[broker.node_id]),
            )
            for broker in image.brokers.values()
        ]

    @property
    def broker_count(self) -> int:
        """The number of brokers that can take a replica, without workers. It limits the replication factor."""
        return len({candidate.node_id for candidate in self._candidates})

    @property
    def has_leader(self) -> bool:
        """True if there is a broker that can lead."""
        return not all(candidate.away for candidate in self._candidates)

    def place(
        self, partition_count: int, replication_factor: int, existing: Iterable[PartitionImage] = ()
    ) -> list[tuple[BrokerId, ...]]:
        """Chooses replicas for each new partition of a topic with the `existing` ones. The first one will lead.

        `replication_factor` is 1 to `broker_count`, and somebody can lead.
        """
        candidates = self._candidates
        by_id = {candidate.broker_id: candidate for candidate in candidates}
        for candidate in candidates:
            candidate.leaders = candidate.replicas = 0
        for partition in existing:
            _count(by_id, partition.replicas)
        placed = []
        for number in range(partition_count):
            if number % len(candidates) == 0:
                self._draw_ranks()
            replicas = self._replicas(replication_factor)
            _count(by_id, replicas)
            by_id[replicas[0]].preferred_elsewhere += 1
            placed.append(replicas)
        return placed

    def _draw_ranks(self) -> None:
        ranks = list(range(len(self._candidates)))
        self._random.shuffle(ranks)
        for candidate, rank in zip(self._candidates, ranks, strict=True):
            candidate.rank = rank

    def _replicas(self, replication_factor: int) -> tuple[BrokerId, ...]:
        leader = min(
            self._candidates,
            key=lambda load: (load.away, load.leaders, load.preferred_elsewhere, load.replicas, load.rank),
        )
        chosen = [leader]
        nodes = {leader.node_id}
        rack_use = {leader.rack: 1}
        while len(chosen) < replication_factor:
            follower = min(
                (candidate for candidate in self._candidates if candidate.node_id not in nodes),
                # A live broker is more important than another rack, because one that is away may never return.
                key=lambda load: (
                    load.away,
                    rack_use.get(load.rack, 0),
                    load.worker_count == leader.worker_count and load.worker_number != leader.worker_number,
                    load.replicas,
                    load.rank,
                ),
            )
            chosen.append(follower)
            nodes.add(follower.node_id)
            rack_use[follower.rack] = rack_use.get(follower.rack, 0) + 1
        return tuple(candidate.broker_id for candidate in chosen)


def replication_factor_error(replication_factor: int, placer: ReplicaPlacer) -> ItemError | None:
    """Returns the error if partitions cannot have this replication factor now."""
    if not placer.has_leader:
        return ItemError(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            f"Unable to replicate the partition {replication_factor} time(s): All brokers are currently fenced or in "
            "controlled shutdown.",
        )
    if replication_factor > placer.broker_count:
        return ItemError(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            f"Unable to replicate the partition {replication_factor} time(s): The target replication factor of "
            f"{replication_factor} cannot be reached because only {placer.broker_count} broker(s) are registered.",
        )
    return None


def _count(candidates: Mapping[BrokerId, _Candidate], replicas: Sequence[BrokerId]) -> None:
    for position, replica in enumerate(replicas):
        candidate = candidates.get(replica)
        if candidate is not None:
            candidate.replicas += 1
            candidate.leaders += position == 0


def _preferred_leaders(image: MetadataImage) -> dict[BrokerId, int]:
    counts: dict[BrokerId, int] = {}
    for topic in image.topics.values():
        for partition in topic.partitions:
            leader = partition.replicas[0]
            counts[leader] = counts.get(leader, 0) + 1
    return counts


class SeededRandom:
    """Random numbers that are the same on every controller (SplitMix64). They are not fit for secrets.

    Python's own generator cannot be used, because the result of its `shuffle` may change between versions of Python.
    """

    def __init__(self, seed: int) -> None:
        self._state = seed & _MASK

    def next_number(self) -> int:
        """Returns the next number, from 0 to 2**64 - 1."""
        self._state = (self._state + 0x9E3779B97F4A7C15) & _MASK
        mixed = self._state
        mixed = ((mixed ^ (mixed >> 30)) * 0xBF58476D1CE4E5B9) & _MASK
        mixed = ((mixed ^ (mixed >> 27)) * 0x94D049BB133111EB) & _MASK
        return mixed ^ (mixed >> 31)

    def shuffle(self, items: list[int]) -> None:
        """Shuffles the items in place (Fisher and Yates)."""
        for last in range(len(items) - 1, 0, -1):
            other = self.next_number() % (last + 1)
            items[last], items[other] = items[other], items[last]
