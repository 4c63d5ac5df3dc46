"""Plans to move partitions to other brokers: reads the cluster, and lets `reassignment.py` choose the new replicas.

Planning changes nothing. `moves.py` carries a plan out.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Self

from ..client.structs import BrokerInfo, PartitionInfo
from ..proto.errors import KafkaError, KafkaTimeoutError
from ..proto.identifiers import TopicPartition
from .brokers import find_broker, workers_among
from .partitions import Scope, all_partitions, name_of, select_partitions
from .reassignment import Assignment, has_replicas, is_moving, plan_exchange, plan_spread, target_of, with_workers

if TYPE_CHECKING:
    from ..client.admin import Admin


@dataclass(frozen=True)
class MovePlan:
    """The new replicas of the partitions that should change, and what that costs."""

    before: Mapping[TopicPartition, PartitionInfo]  # all partitions of the cluster
    after: Assignment
    sizes: Mapping[TopicPartition, int] = field(default_factory=dict)  # in bytes
    brokers: Mapping[int, BrokerInfo] = field(default_factory=dict)  # those that could get replicas
    sizes_error: KafkaError | None = None  # why `sizes` is empty; a plan is possible without them

    def with_moves_of(self, partitions: Iterable[PartitionInfo]) -> Self:
        """Adds the moves of these partitions that are under way, so that they are throttled and waited for too."""
        moving = {name_of(partition): target_of(partition) for partition in partitions if is_moving(partition)}
        return replace(self, after=moving | self.after)

    def copied_bytes(self, partition: TopicPartition) -> int:
        """Returns how much the move of a partition copies: 0 if only the order of its replicas changes."""
        new = set(self.after[partition]) - set(self.before[partition].replicas)
        return len(new) * self.sizes.get(partition, 0)

    @property
    def total_bytes(self) -> int:
        """How much all moves copy."""
        return sum(map(self.copied_bytes, self.after))


def plan_assignment(admin: Admin, assignment: Assignment) -> MovePlan:
    """Plans exactly this assignment.

    :raises UnknownTopicOrPartitionError: one of its partitions does not exist
    """
    cluster = _Snapshot(admin)
    named: dict[str, set[int]] = {}
    for topic, number in assignment:
        named.setdefault(topic, set()).add(number)
    select_partitions(cluster.partitions, named)
    return cluster.plan(assignment, cluster.running())


def plan_replicas(admin: Admin, scope: Scope | None, replicas: Sequence[int]) -> MovePlan:
    """Plans to put each partition of the scope on exactly these brokers, the preferred leader first.

    :raises UnknownTopicOrPartitionError: a topic or partition of the scope does not exist
    """
    cluster = _Snapshot(admin)
    chosen = select_partitions(cluster.partitions, scope)
    after = {name_of(partition): list(replicas) for partition in chosen if not has_replicas(partition, replicas)}
    return cluster.plan(after, cluster.running())


def plan_balance(admin: Admin, scope: Scope | None = None, broker_ids: Sequence[int] | None = None) -> MovePlan:
    """Plans to spread the partitions of the scope evenly over these brokers. Default: all over all that are running.

    :raises UnknownTopicOrPartitionError: a topic or partition of the scope does not exist
    :raises BrokerIdNotRegisteredError: a broker does not exist
    :raises InvalidReplicationAssignmentError: a partition has more replicas than there are brokers
    """
    cluster = _Snapshot(admin)
    chosen = select_partitions(cluster.partitions, scope)
    targets = cluster.running() if broker_ids is None else {n: find_broker(cluster.brokers, n) for n in broker_ids}
    return cluster.spread(chosen, targets, balance=True)


def plan_fill(admin: Admin, broker_id: int) -> MovePlan:
    """Plans to give one broker, such as a new one, its share of the replicas.

    :raises KafkaError: the broker does not exist, or is not running
    """
    cluster = _Snapshot(admin)
    cluster.check_running(broker_id)
    targets = cluster.running()
    # Replicas on brokers that are down stay there.
    movable = [partition for partition in cluster.partitions if set(target_of(partition)) <= targets.keys()]
    return cluster.spread(movable, targets, balance=False, onto=broker_id)


def plan_drain(admin: Admin, broker_id: int) -> MovePlan:
    """Plans to move all replicas of a broker and its workers to the other brokers.

    :raises BrokerIdNotRegisteredError: the broker does not exist
    :raises InvalidReplicationAssignmentError: too few brokers would be left
    """
    cluster = _Snapshot(admin)
    leaving = cluster.with_workers(broker_id)
    return cluster.spread(cluster.held_by(leaving), cluster.running(without=leaving), balance=False)


def plan_replacement(admin: Admin, old: int, new: int | None) -> MovePlan:
    """Plans to move all replicas of a broker and its workers to `new`, or with None to all other brokers. The plan
    includes the moves of these partitions that are under way.

    :raises KafkaError: a broker does not exist, `new` cannot take over, or too few brokers would be left
    """
    cluster = _Snapshot(admin)
    leaving = cluster.with_workers(old)
    if new in leaving:
        raise KafkaError("a broker cannot replace itself; name another one")
    targets = cluster.running(without=leaving)
    if new is None:
        plan = cluster.spread(cluster.held_by(leaving), targets, balance=False)
    else:
        cluster.check_running(new)
        plan = cluster.plan({}, targets)
        after = plan_exchange(cluster.partitions, old, new, _racks(targets), sizes=plan.sizes, workers=cluster.workers)
        plan = replace(plan, after=after)
    return plan.with_moves_of(cluster.held_by(leaving))


class _Snapshot:
    """What a plan needs to know about a cluster."""

    def __init__(self, admin: Admin) -> None:
        self._admin = admin
        self.brokers = admin.describe_cluster().brokers
        self.workers = workers_among(self.brokers)
        self.partitions = all_partitions(admin)

    def running(self, without: Set[int] = frozenset()) -> dict[int, BrokerInfo]:
        return {
            broker.broker_id: broker for broker in self.brokers if not broker.fenced and broker.broker_id not in without
        }

    def check_running(self, broker_id: int) -> None:
        if find_broker(self.brokers, broker_id).fenced:
            raise KafkaError(f"broker-{broker_id} is not running; start it first")

    def with_workers(self, broker_id: int) -> set[int]:
        return with_workers(find_broker(self.brokers, broker_id).broker_id, self.workers)

    def held_by(self, broker_ids: Set[int]) -> list[PartitionInfo]:
        return [partition for partition in self.partitions if not broker_ids.isdisjoint(partition.replicas)]

    def spread(
        self,
        moved: Collection[PartitionInfo],
        targets: Mapping[int, BrokerInfo],
        *,
        balance: bool,
        onto: int | None = None,
    ) -> MovePlan:
        plan = self.plan({}, targets)
        after = plan_spread(
            self.partitions,
            _racks(targets),
            moved=moved,
            balance=balance,
            onto=onto,
            sizes=plan.sizes,
            workers=self.workers,
        )
        return replace(plan, after=after)

    def plan(self, after: Assignment, targets: Mapping[int, BrokerInfo]) -> MovePlan:
        """Asks for the sizes only now, after all checks: that takes long if a broker hangs."""
        before = {name_of(partition): partition for partition in self.partitions}
        try:
            return MovePlan(before, after, _partition_sizes(self._admin), targets)
        except KafkaTimeoutError as error:
            return MovePlan(before, after, {}, targets, sizes_error=error)


def _racks(brokers: Mapping[int, BrokerInfo]) -> dict[int, str | None]:
    return {broker_id: broker.rack for broker_id, broker in brokers.items()}


def _partition_sizes(admin: Admin) -> dict[TopicPartition, int]:
    """Returns the size of each partition's largest replica, because the others may still be copying."""
    sizes: dict[TopicPartition, int] = {}
    for folder in (log_dir for folders in admin.describe_log_dirs().values() for log_dir in folders):
        for partition, size_bytes in folder.log_sizes.items():
            sizes[partition] = max(size_bytes, sizes.get(partition, 0))
    return sizes
