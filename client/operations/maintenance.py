"""What to know before a broker is stopped: what it still leads, and whether clients can go on writing without it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Final

from ...proto.errors import BrokerIdNotRegisteredError
from ..structs import ConfigResource, ConfigResourceType, PartitionInfo, QuorumInfo
from .brokers import workers_among
from .partitions import all_partitions
from .reassignment import with_workers
from .status.health import is_majority

if TYPE_CHECKING:
    from ..admin import Admin

_MIN_INSYNC_REPLICAS: Final = "min.insync.replicas"
_TOPICS_PER_REQUEST: Final = 1_000


def partitions_led_by(admin: Admin, broker_id: int) -> list[PartitionInfo]:
    """Returns the partitions that a broker or one of its workers leads."""
    leaders = with_workers(broker_id, workers_among(admin.describe_cluster().brokers))
    return [partition for partition in all_partitions(admin) if partition.leader in leaders]


def reasons_not_to_stop(admin: Admin, broker_id: int) -> list[str]:
    """Returns why clients could not go on writing if this broker stopped with all its workers. Empty if they could.

    :raises BrokerIdNotRegisteredError: there is no such broker
    """
    cluster = admin.describe_cluster()
    nodes = {each.broker_id: each.node_id for each in cluster.brokers}
    if broker_id not in nodes:
        raise BrokerIdNotRegisteredError(f"there is no broker-{broker_id}")
    held = [each for each in all_partitions(admin) if nodes[broker_id] in map(nodes.get, each.isr)]
    needed = _min_insync_replicas(admin, {each.topic for each in held})
    return [*_lost_majority(cluster.quorum, nodes[broker_id]), *_too_few_replicas(held, nodes, needed)]


def _min_insync_replicas(admin: Admin, topics: Iterable[str]) -> dict[str, int]:
    names, found = sorted(topics), {}
    for first in range(0, len(names), _TOPICS_PER_REQUEST):
        some = [
            ConfigResource(ConfigResourceType.TOPIC, name, {_MIN_INSYNC_REPLICAS: None})
            for name in names[first : first + _TOPICS_PER_REQUEST]
        ]
        for resource, entries in admin.describe_configs(some).items():
            found[resource.name] = int(entries[0].value)
    return found


def _lost_majority(quorum: QuorumInfo | None, broker: int) -> Iterator[str]:
    """The controller with the same number may be in the same process."""
    if quorum is None:
        yield "there is no active controller"
        return
    left = sum(node.reachable and node.controller_id != broker for node in quorum.nodes)
    if len(quorum.nodes) > 1 and not is_majority(left, len(quorum.nodes)):
        yield f"only {left} of {len(quorum.nodes)} controllers would be left"


def _too_few_replicas(
    held: Iterable[PartitionInfo], nodes: Mapping[int, int], needed: Mapping[str, int]
) -> Iterator[str]:
    for each in held:
        left = len({nodes.get(member, member) for member in each.isr}) - 1
        wanted = min(needed[each.topic], len(each.replicas) - len(each.adding_replicas))
        if left < wanted:
            yield f"{each.topic}-{each.partition} would have {left} in-sync replicas, and needs {wanted}"
