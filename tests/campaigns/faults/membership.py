"""A broker joins the cluster, takes over replicas, gives them back and leaves, while other faults continue."""

import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import Any, Final

from klamm.client import Admin
from klamm.deploy.machine.layout import NodeSpec
from klamm.proto.broker_pb2 import PartitionDescription
from klamm.proto.errors import KafkaError

from campaigns.cluster.cluster import POLL_SECONDS, Cluster
from campaigns.faults.injector import Injection, Skipped

_MOVED_SHARE: Final = 0.4
_MOVE_SECONDS_MAX: Final = 240.0  # other faults can delay a reassignment
_WIPE_SHARE: Final = 0.5


def join_and_leave(fault: Injection[Any]) -> None:
    """The fault's duration is the time for which the new broker keeps its replicas."""
    cluster, random = fault.cluster, fault.random
    # Two of these faults at once would undo each other's reassignments.
    with fault.testbed.exclusive("the membership"):
        node = next((node for node in cluster.layout.brokers if node.name not in cluster.members), None)
        if node is None:
            raise Skipped("all spare brokers have joined already")
        with fault.testbed.claim([node]) as held:
            if not held:
                raise Skipped(f"another fault holds {node.name}")
            fault.begin(node.name)
            cluster.spawn([node])
            cluster.members.add(node.name)
        cluster.await_unfenced(node)
        before = {
            key: list(partition.replicas)
            for key, partition in cluster.partitions().items()
            if random.random() < _MOVED_SHARE and node.node_id not in partition.replicas
        }
        if _reassign(fault, {key: _replace_one(replicas, node.node_id, random) for key, replicas in before.items()}):
            fault.say(f"{node.name} has {len(before)} replicas")
            fault.wait()
        if not (_reassign(fault, before) and _leave(fault, node)):
            fault.say(f"{node.name} stays in the cluster")


def _replace_one(replicas: Sequence[int], newcomer: int, random: Random) -> list[int]:
    changed = list(replicas)
    changed[random.randrange(len(changed))] = newcomer
    return changed


def _reassign(fault: Injection[Any], wanted: Mapping[tuple[str, int], Sequence[int]]) -> bool:
    """Waits until the partitions have exactly these replicas. Returns False if that takes too long, or the time is up.

    Other faults can delay a reassignment, so this is no problem. The runner checks at the end that none is pending.
    """

    def request() -> None:
        with suppress(KafkaError), _admin(fault.cluster) as admin:  # `is_done` repeats a request that was lost
            admin.alter_partition_reassignments(wanted, timeout_ms=5000)

    def is_done() -> bool:
        partitions = fault.cluster.partitions()
        if all(_has_replicas(partitions.get(key), replicas) for key, replicas in wanted.items()):
            return True
        if partitions and not any(one.adding_replicas or one.removing_replicas for one in partitions.values()):
            request()
        return False

    if not wanted:
        return True
    request()
    deadline = time.monotonic() + _MOVE_SECONDS_MAX
    while not is_done():
        if time.monotonic() >= deadline or fault.testbed.ending.wait(POLL_SECONDS):
            return False
    return True


def _has_replicas(partition: PartitionDescription | None, replicas: Sequence[int]) -> bool:
    return (
        partition is not None
        and list(partition.replicas) == list(replicas)
        and not partition.adding_replicas
        and not partition.removing_replicas
    )


def _leave(fault: Injection[Any], node: NodeSpec) -> bool:
    """Stops and unregisters the broker. Returns False if it must stay."""
    cluster = fault.cluster

    def unregister() -> bool:
        try:
            with _admin(cluster) as admin:
                admin.unregister_broker(node.node_id, timeout_ms=5000)
        except KafkaError:
            described = cluster.observer.cluster()
            return described is not None and node.node_id not in {broker.broker_id for broker in described.brokers}
        return True

    with fault.testbed.claim([node]) as held:
        # An internal topic that was created in the meantime can have a replica on this broker.
        if not held or any(node.node_id in partition.replicas for partition in cluster.partitions().values()):
            return False
        cluster.stop_node(node)
        cluster.members.discard(node.name)
        cluster.wait_until(unregister, timeout_s=_MOVE_SECONDS_MAX, what=f"{node.name} to be unregistered")
        if fault.random.random() < _WIPE_SHARE:
            cluster.remove_data(node)
    return True


def _admin(cluster: Cluster) -> Admin:
    return Admin(**cluster.connection("klamm"), request_timeout_ms=5000)
