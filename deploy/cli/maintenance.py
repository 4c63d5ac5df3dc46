"""Implements `klamm broker maintenance` and `klamm broker may-stop`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from ...client.admin import Admin
from ...client.operations.reassignment import with_workers
from ...client.structs import ConfigResource, ConfigResourceType, PartitionInfo, QuorumInfo
from ...proto.errors import BrokerIdNotRegisteredError
from ..terminal.output import connected_admin, fail, say
from .partitions import known_workers

_MIN_INSYNC_REPLICAS: Final = "min.insync.replicas"
_TOPICS_PER_REQUEST: Final = 1_000
_REASONS_SHOWN_MAX: Final = 5


def set_maintenance(bootstrap_servers: str | None, broker: int, wanted: bool) -> None:
    """Switches it on or off. Says what the broker still leads."""
    with connected_admin(bootstrap_servers) as admin:
        admin.set_broker_maintenance(broker, wanted)
        meant = with_workers(broker, known_workers(admin)) if wanted else set()
        led = sum(partition.leader in meant for partition in _partitions(admin)) if wanted else 0
    if not wanted:
        say(f"broker-{broker} may lead again. The controllers give its partitions back to it within minutes.")
    elif led:
        say(f"broker-{broker} is in maintenance, but still leads {led} partitions that have no other replica in sync.")
    else:
        say(f"broker-{broker} is in maintenance, and leads no partition.")


def may_stop(bootstrap_servers: str | None, broker: int) -> None:
    """Ends with exit code 1 if clients could not go on writing without this broker. It stops with all its workers."""
    with connected_admin(bootstrap_servers) as admin:
        cluster = admin.describe_cluster()
        nodes = {each.broker_id: each.node_id for each in cluster.brokers}
        if broker not in nodes:
            raise BrokerIdNotRegisteredError(f"there is no broker-{broker}")
        held = [each for each in _partitions(admin) if nodes[broker] in map(nodes.get, each.isr)]
        needed = _min_insync_replicas(admin, {each.topic for each in held})
    reasons = [*_lost_majority(cluster.quorum, nodes[broker]), *_too_few_replicas(held, nodes, needed)]
    if not reasons:
        say(f"broker-{broker} may stop.")
        return
    shown = reasons[:_REASONS_SHOWN_MAX]
    if len(reasons) > len(shown):
        shown.append(f"and {len(reasons) - len(shown)} more")
    fail("\n  ".join((f"broker-{broker} must not stop now:", *shown)))


def _partitions(admin: Admin) -> list[PartitionInfo]:
    return [partition for topic in admin.describe_topics() for partition in topic.partitions]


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
    if len(quorum.nodes) > 1 and left <= len(quorum.nodes) // 2:
        yield f"only {left} of {len(quorum.nodes)} controllers would be left"


def _too_few_replicas(
    held: Iterable[PartitionInfo], nodes: Mapping[int, int], needed: Mapping[str, int]
) -> Iterator[str]:
    for each in held:
        left = len({nodes.get(member, member) for member in each.isr}) - 1
        wanted = min(needed[each.topic], len(each.replicas) - len(each.adding_replicas))
        if left < wanted:
            yield f"{each.topic}-{each.partition} would have {left} in-sync replicas, and needs {wanted}"
