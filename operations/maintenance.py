"""Checks before a broker is stopped: what it still leads, and whether clients can keep writing without it."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Final

from ..client.structs import ConfigResource, ConfigResourceType, PartitionInfo, ProblemList, QuorumInfo
from ..proto.errors import BrokerIdNotRegisteredError
from .brokers import workers_among
from .partitions import all_partitions
from .reassignment import with_workers
from .status.health import is_majority
from .status.problems import subject_of

if TYPE_CHECKING:
    from ..client.admin import Admin

_MIN_INSYNC_REPLICAS: Final = "min.insync.replicas"
_DAMAGE: Final = frozenset({"damaged", "unrepairable"})


def partitions_led_by(admin: Admin, broker_id: int) -> list[PartitionInfo]:
    """Returns the partitions that a broker or one of its workers leads."""
    leaders = with_workers(broker_id, workers_among(admin.describe_cluster().brokers))
    return [partition for partition in all_partitions(admin) if partition.leader in leaders]


def reasons_not_to_stop(admin: Admin, broker_id: int) -> list[str]:
    """Returns why clients could not go on writing if this broker stopped with all its workers, or why records
    would then have no intact copy on a running broker. Empty if it may stop.

    :raises BrokerIdNotRegisteredError: there is no such broker
    """
    cluster = admin.describe_cluster()
    nodes = {broker.broker_id: broker.node_id for broker in cluster.brokers}
    if broker_id not in nodes:
        raise BrokerIdNotRegisteredError(f"there is no broker-{broker_id}")
    if not cluster.may_describe_cluster:
        return ["you need Describe on the cluster to check its controllers"]
    partitions = all_partitions(admin)
    held = [partition for partition in partitions if nodes[broker_id] in map(nodes.get, partition.isr)]
    needed = _min_insync_replicas(admin, {partition.topic for partition in held})
    return [
        *_lost_majority(cluster.quorum, nodes[broker_id]),
        *_unchecked_topics(cluster.hidden_topics.total),
        *_too_few_replicas(held, nodes, needed),
        *_last_copies(partitions, nodes, nodes[broker_id], cluster.problems),
    ]


def _min_insync_replicas(admin: Admin, topics: Iterable[str]) -> dict[str, int]:
    resources = [
        ConfigResource(ConfigResourceType.TOPIC, name, {_MIN_INSYNC_REPLICAS: None}) for name in sorted(topics)
    ]
    return {resource.name: int(entries[0].value) for resource, entries in admin.describe_configs(resources).items()}


def _lost_majority(quorum: QuorumInfo | None, broker: int) -> Iterator[str]:
    """Checks that the controllers keep their majority. The one with the broker's number may share its process."""
    if quorum is None:
        yield "there is no active controller"
        return
    left = sum(node.reachable and node.controller_id != broker for node in quorum.nodes)
    if len(quorum.nodes) > 1 and not is_majority(left, len(quorum.nodes)):
        yield f"only {left} of {len(quorum.nodes)} controllers would be left"


def _unchecked_topics(hidden: int) -> Iterator[str]:
    if hidden:
        yield f"you need Describe and DescribeConfigs on all topics to check their replicas; you cannot see {hidden}"


def _too_few_replicas(
    held: Iterable[PartitionInfo], nodes: Mapping[int, int], needed: Mapping[str, int]
) -> Iterator[str]:
    for info in held:
        left = len({nodes.get(member, member) for member in info.isr}) - 1
        wanted = min(needed[info.topic], len(info.replicas) - len(info.adding_replicas))
        if left < wanted:
            yield f"{info.topic}-{info.partition} would have {left} in-sync replicas, and needs {wanted}"


def _last_copies(
    partitions: Iterable[PartitionInfo], nodes: Mapping[int, int], node: int, reported: ProblemList
) -> Iterator[str]:
    """Yields reasons not to stop a node that may hold the last intact copy of a partition.

    A damaged replica stays in sync, so the size of the ISR does not tell how many intact copies there are.
    """
    if reported.faults_left_out or any(nodes.get(broker) != node for broker in reported.unheard_brokers):
        yield "it is not known which other replicas are intact; see `klamm status`"
    damaged: dict[tuple[str | None, int | None], set[int | None]] = defaultdict(set)
    for fault in reported.faults:
        is_here = fault.broker_id is not None and nodes.get(fault.broker_id) == node
        is_of_replica = fault.partition is not None and fault.kind not in ("delayed_records_wait", "bucket_damaged")
        if is_of_replica or fault.kind in _DAMAGE:  # the partition of a hidden topic is None
            damaged[fault.topic, fault.partition].add(fault.broker_id)
        if fault.kind == "conflict" and is_here:
            yield f"{subject_of(fault)} has committed records that its leader lacks"
    if any(broker is not None and nodes.get(broker) != node for broker in damaged.get((None, None), ())):
        yield "another broker has a damaged replica of a topic that you may not describe"
    for info in partitions:
        faulty = damaged.get((info.topic, info.partition))
        others = {member for member in info.isr if nodes.get(member) != node}
        if faulty and others and others <= faulty and node in map(nodes.get, info.replicas):
            yield f"{info.topic}-{info.partition} would have only damaged replicas in sync; see `klamm status`"
