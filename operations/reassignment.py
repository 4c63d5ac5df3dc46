"""Plans which brokers should hold which partitions. Pure: it takes the current replicas and returns the new ones.

It moves as few replicas as possible, because each move copies a partition. New replicas go to the brokers that hold the
fewest, and to other racks than the rest of their partition if that is possible. If the sizes of partitions are known,
brokers also get about equally many bytes.

`workers` always has the workers of the cluster, each with the broker that has started it. No partition gets two
replicas among a broker and its workers (rule 30).
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from ..client.structs import PartitionInfo
from ..proto.errors import InvalidReplicationAssignmentError
from ..proto.identifiers import TopicPartition

Assignment = dict[TopicPartition, list[int]]
"""The replicas of partitions. The first one is the preferred leader."""

_PASSES_MAX: Final = 100
_EVEN_BYTES: Final = 0.1
"""Disk use is even enough if the fullest and the emptiest broker differ by less than this share of the average."""
_EXCHANGES_MAX: Final = 1_000


def plan_exchange(
    partitions: Collection[PartitionInfo],
    old: int,
    new: int,
    brokers: Mapping[int, str | None],
    *,
    sizes: Mapping[TopicPartition, int] | None = None,
    workers: Mapping[int, int] | None = None,
) -> Assignment:
    """Returns new replicas for all partitions of the broker `old` and its workers, with `new` or its workers in their
    place.

    Where those have a replica already, another one of these brokers (id and rack) takes the place.

    :raises InvalidReplicationAssignmentError: there is no such broker, so that a partition would lose a replica
    """
    leaving = with_workers(old, workers)
    wanted = [broker for broker in with_workers(new, workers) if broker == new or broker in brokers]
    moved = [partition for partition in partitions if not leaving.isdisjoint(target_of(partition))]
    plan = _Plan(partitions, {new: None, **brokers}, moved, sizes, workers)
    for partition, replicas in plan.replicas.items():
        position = next(at for at, broker in enumerate(replicas) if broker in leaving)
        other = plan.best(replicas, position, wanted)
        if other is None:
            other = plan.best(replicas, position)
        if other is None:
            raise InvalidReplicationAssignmentError(
                f"{partition} has a replica on every other broker already, so it would have only {len(replicas) - 1} "
                "replicas; start another broker first"
            )
        plan.replace(partition, position, other)
    return plan.replicas


def with_workers(broker: int, workers: Mapping[int, int] | None) -> set[int]:
    """Returns the ids of a broker and of its workers."""
    return {broker, *(worker for worker, owner in (workers or {}).items() if owner == broker)}


def plan_spread(
    partitions: Collection[PartitionInfo],
    brokers: Mapping[int, str | None],
    *,
    moved: Collection[PartitionInfo],
    balance: bool,
    onto: int | None = None,
    sizes: Mapping[TopicPartition, int] | None = None,
    workers: Mapping[int, int] | None = None,
) -> Assignment:
    """Returns new replicas for the `moved` partitions, so that they are only on these brokers (id and rack).

    Replicas on other brokers move. With `balance`, others move too, until all brokers hold equally many replicas and,
    by the `sizes` of partitions in bytes, about as much data, and lead equally many partitions if each preferred leader
    leads. With `onto`, they move to this broker and its workers only. `partitions` are all of the cluster: what a
    broker holds already counts.

    :raises InvalidReplicationAssignmentError: a partition has more replicas than there are brokers
    """
    plan = _Plan(partitions, brokers, moved, sizes, workers)
    plan.leave_other_brokers()
    if onto is not None:
        for broker in sorted(with_workers(onto, workers) & brokers.keys()):
            plan.fill(broker)
        plan.balance_leaders()
    elif balance:
        plan.spread_over_racks()
        plan.balance_replicas()
        plan.balance_sizes()
        plan.balance_leaders()
    return {partition: replicas for partition, replicas in plan.replicas.items() if replicas != plan.before[partition]}


class _Plan:
    def __init__(
        self,
        partitions: Collection[PartitionInfo],
        brokers: Mapping[int, str | None],
        moved: Collection[PartitionInfo],
        sizes: Mapping[TopicPartition, int] | None,
        workers: Mapping[int, int] | None,
    ) -> None:
        self._racks = brokers
        self._workers = workers or {}
        self._sizes = sizes or {}
        self.before = {TopicPartition(p.topic, p.partition): target_of(p) for p in moved}
        self.replicas = {partition: list(replicas) for partition, replicas in self.before.items()}
        self._load: Counter[int] = Counter()  # the number of replicas on each broker
        self._led: Counter[int] = Counter()  # the number of partitions that prefer it as leader
        self._bytes: Counter[int] = Counter()
        for partition in partitions:
            replicas = target_of(partition)
            self._load.update(replicas)
            self._led.update(replicas[:1])
            size_bytes = self._sizes.get(TopicPartition(partition.topic, partition.partition), 0)
            for broker in replicas:
                self._bytes[broker] += size_bytes

    def leave_other_brokers(self) -> None:
        """Moves the replicas away from all brokers that are not among the targets.

        :raises InvalidReplicationAssignmentError: a partition has more replicas than there are brokers
        """
        node_count = len(set(map(self._node_of, self._racks)))
        for partition, replicas in self.replicas.items():
            if len(replicas) > node_count:
                raise InvalidReplicationAssignmentError(
                    f"{partition.topic} has {len(replicas)} replicas of each partition, which is more than the "
                    f"{node_count} brokers to choose from"
                )
            for position, broker in enumerate(replicas):
                if broker not in self._racks:
                    other = self.best(replicas, position)
                    assert other is not None  # the other replicas are on fewer nodes than there are
                    self.replace(partition, position, other)

    def spread_over_racks(self) -> None:
        """Moves replicas that share a rack with another one of their partition, if a rack is left."""
        for partition, replicas in self.replicas.items():
            for position in reversed(range(len(replicas))):
                others = self._racks_of(replicas, position)
                if self._racks[replicas[position]] in others:
                    other = self.best(replicas, position)
                    if other is not None and self._racks[other] not in others:
                        self.replace(partition, position, other)

    def fill(self, broker: int) -> None:
        """Moves replicas to this broker, until it holds as many as the others: partitions of all sizes."""
        by_size = sorted(self.replicas, key=lambda partition: self._sizes.get(partition, 0))
        step = len(self._racks)
        for partition in (partition for first in range(step) for partition in by_size[first::step]):
            replicas = self.replicas[partition]
            if broker in replicas:
                continue
            positions = [at for at in range(len(replicas)) if self._is_apart(broker, replicas, at)]
            position = max(positions, key=lambda at, r=replicas: self._load[r[at]])  # type: ignore[misc]
            if self._load[broker] + 1 < self._load[replicas[position]] and self._may_take(broker, replicas, position):
                self.replace(partition, position, broker)

    def balance_replicas(self) -> None:
        """Moves replicas from the brokers that hold most to those that hold fewest, small ones first."""
        by_size = sorted(self.replicas, key=lambda partition: self._sizes.get(partition, 0))
        for _ in range(_PASSES_MAX):
            changed = False
            for partition in by_size:
                replicas = self.replicas[partition]
                for position, broker in enumerate(replicas):
                    other = self.best(replicas, position)
                    if other is None:
                        continue
                    if self._load[other] + 1 < self._load[broker] and self._may_take(other, replicas, position):
                        self.replace(partition, position, other)
                        changed = True
            if not changed:
                return

    def balance_sizes(self) -> None:
        """Lets the fullest broker exchange a large replica for a small one of another, so that their number stays."""
        if not any(self._sizes.values()):
            return
        even_bytes = round(_EVEN_BYTES * sum(self._bytes[broker] for broker in self._racks) / len(self._racks))
        done: set[int] = set()  # brokers that no exchange makes emptier, perhaps because of one huge partition
        for _ in range(_EXCHANGES_MAX):
            by_use = sorted(self._racks, key=lambda broker: (self._bytes[broker], broker))
            fullest = next((broker for broker in reversed(by_use) if broker not in done), None)
            if fullest is None or self._bytes[fullest] - self._bytes[by_use[0]] < even_bytes:
                return
            if not any(self._exchange(fullest, other, even_bytes) for other in by_use if other != fullest):
                done.add(fullest)

    def _exchange(self, fullest: int, other: int, even_bytes: int) -> bool:
        """Makes two brokers as equal as one exchange can. Returns False if none is worth what it copies."""
        gap_bytes = self._bytes[fullest] - self._bytes[other]
        if gap_bytes < even_bytes:
            return False
        small = min(self._movable(other, fullest), key=lambda partition: self._sizes.get(partition, 0), default=None)
        if small is None:
            return False
        small_bytes = self._sizes.get(small, 0)

        def left_bytes(partition: TopicPartition) -> int:
            return abs(gap_bytes - 2 * (self._sizes.get(partition, 0) - small_bytes))

        large = min(self._movable(fullest, other), key=left_bytes, default=None)
        if large is None or gap_bytes - left_bytes(large) < even_bytes / 10:
            return False
        self.replace(large, self.replicas[large].index(fullest), other)
        self.replace(small, self.replicas[small].index(other), fullest)
        return True

    def _movable(self, broker: int, other: int) -> Iterator[TopicPartition]:
        """Yields the partitions whose replica may move from one broker to the other."""
        for partition, replicas in self.replicas.items():
            if broker in replicas and other not in replicas and self._may_take(other, replicas, replicas.index(broker)):
                yield partition

    def _may_take(self, other: int, replicas: Sequence[int], position: int) -> bool:
        """Returns False if the partition would lose a rack, or have two replicas on one machine."""
        if not self._is_apart(other, replicas, position):
            return False
        others = self._racks_of(replicas, position)
        return self._racks[other] not in others or self._racks[replicas[position]] in others

    def _is_apart(self, broker: int, replicas: Sequence[int], position: int) -> bool:
        """Returns True if the broker shares its machine with none of the other replicas."""
        node_id = self._node_of(broker)
        return all(self._node_of(other) != node_id for at, other in enumerate(replicas) if at != position)

    def _node_of(self, broker: int) -> int:
        return self._workers.get(broker, broker)

    def balance_leaders(self) -> None:
        """Spreads the preferred leaders evenly. This only changes the order of replicas, which copies nothing."""
        for _ in range(_PASSES_MAX):
            changed = False
            for replicas in self.replicas.values():
                position = min(range(len(replicas)), key=lambda at, r=replicas: self._led[r[at]])  # type: ignore[misc]
                if self._led[replicas[position]] + 1 < self._led[replicas[0]]:
                    self._led[replicas[0]] -= 1
                    self._led[replicas[position]] += 1
                    replicas[0], replicas[position] = replicas[position], replicas[0]
                    changed = True
            if not changed:
                return

    def best(self, replicas: Sequence[int], position: int, among: Collection[int] | None = None) -> int | None:
        """Returns the broker that should get this replica: on a new rack, and with the least load. None if none may."""
        racks = self._racks_of(replicas, position)
        nodes = {self._node_of(other) for at, other in enumerate(replicas) if at != position}
        brokers = self._racks if among is None else among
        free = [broker for broker in brokers if broker not in replicas and self._node_of(broker) not in nodes]

        def burden(broker: int) -> tuple[int, ...]:
            led = 0 if position else self._led[broker]
            return self._racks[broker] in racks, self._load[broker], led, self._bytes[broker], broker

        return min(free, key=burden, default=None)

    def _racks_of(self, replicas: Sequence[int], position: int) -> set[str | None]:
        """Returns the racks of the other replicas. Brokers without a rack do not count."""
        others = (*replicas[:position], *replicas[position + 1 :])
        return {self._racks.get(broker) for broker in others} - {None}

    def replace(self, partition: TopicPartition, position: int, broker: int) -> None:
        """Moves one replica of a partition to another broker."""
        replicas = self.replicas[partition]
        size_bytes = self._sizes.get(partition, 0)
        self._bytes[replicas[position]] -= size_bytes
        self._bytes[broker] += size_bytes
        for counts in (self._load, *([self._led] if position == 0 else [])):
            counts[replicas[position]] -= 1
            counts[broker] += 1
        replicas[position] = broker


def target_of(partition: PartitionInfo) -> list[int]:
    """Returns the replicas of a partition after the move that is in progress, if there is one."""
    return [broker for broker in partition.replicas if broker not in partition.removing_replicas]


def is_moving(partition: PartitionInfo) -> bool:
    """Returns True if replicas of the partition are being added or removed."""
    return bool(partition.adding_replicas or partition.removing_replicas)


def has_replicas(partition: PartitionInfo, replicas: Sequence[int]) -> bool:
    """Returns True if the partition has exactly these replicas, in this order, and is not moving."""
    return list(partition.replicas) == list(replicas) and not is_moving(partition)
