"""Faults of the nodes' processes. Most combine a disruption, such as `killed`, with a target, such as `a_leader`."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any

from klamm.deploy.machine.layout import BROKER, NodeSpec
from klamm.proto.broker_pb2 import PartitionDescription

from campaigns.cluster.cluster import Cluster
from campaigns.faults.injector import Injection, Skipped

type Disruption = Callable[[Cluster, NodeSpec], AbstractContextManager[None]]
type Target = Callable[[Injection[Any]], NodeSpec]


def hit(
    target: Target, disruption: Disruption, during: Callable[[Injection[Any]], None] = Injection.wait
) -> Callable[[Injection[Any]], None]:
    """Returns a fault that disrupts the target until `during` returns."""

    def inject(fault: Injection[Any]) -> None:
        node = target(fault)
        with fault.testbed.claim([node]) as held:
            if not held or not fault.cluster.is_running(node):
                raise Skipped(f"another fault holds {node.name}")
            fault.begin(node.name)
            with disruption(fault.cluster, node):
                during(fault)

    return inject


def kill_all(fault: Injection[Any]) -> None:
    """Kills all nodes at once, as a power failure does."""
    cluster = fault.cluster
    with fault.testbed.claim(cluster.layout.nodes) as held:
        if not held:
            raise Skipped("other faults hold some nodes")
        nodes = list(cluster.member_specs)
        fault.random.shuffle(nodes)
        fault.begin("all nodes")
        for node in nodes:
            cluster.kill(node)
        fault.wait()
        cluster.spawn(nodes)


def rolling_restart(fault: Injection[Any]) -> None:
    """Restarts one node after another cleanly. The fault's duration is the pause between two nodes."""
    cluster = fault.cluster
    for node in cluster.member_specs:
        if fault.testbed.ending.is_set():
            break
        with fault.testbed.claim([node]) as held:
            if not held or node.name not in cluster.members:
                continue
            if not fault.hits:
                fault.begin("all nodes, one after another")
            cluster.stop_node(node)
            cluster.spawn([node])
            if node.role == BROKER:
                cluster.await_unfenced(node)
        fault.wait()


# --- disruptions ---------------------------------------------------------------------------------------------------


@contextmanager
def killed(cluster: Cluster, node: NodeSpec) -> Iterator[None]:
    cluster.kill(node)
    yield
    cluster.spawn([node])


@contextmanager
def stopped(cluster: Cluster, node: NodeSpec) -> Iterator[None]:
    cluster.stop_node(node)
    yield
    cluster.spawn([node])


@contextmanager
def paused(cluster: Cluster, node: NodeSpec) -> Iterator[None]:
    cluster.processes.pause(node)
    try:
        yield
    finally:
        cluster.processes.resume(node)


@contextmanager
def disconnected(cluster: Cluster, node: NodeSpec) -> Iterator[None]:
    """The node loses the other nodes, but keeps its clients. This is for clusters without `own_hosts`."""
    cluster.processes.cut_off(node)
    try:
        yield
    finally:
        cluster.processes.reconnect(node)


# --- targets -------------------------------------------------------------------------------------------------------


def a_broker(fault: Injection[Any]) -> NodeSpec:
    return _one_of(fault, [node for node in fault.cluster.member_specs if node.role == BROKER])


def a_controller(fault: Injection[Any]) -> NodeSpec:
    return _one_of(fault, fault.cluster.layout.controllers)


def the_active_controller(fault: Injection[Any]) -> NodeSpec:
    active = fault.cluster.observer.active_controller()
    return _one_of(fault, [node for node in fault.cluster.layout.controllers if node.name == active])


def a_leader(fault: Injection[Any]) -> NodeSpec:
    return fault.cluster.layout.node(a_led_partition(fault).leader_id)


def a_led_partition(fault: Injection[Any]) -> PartitionDescription:
    """Chooses a partition of the workload that has a leader."""
    topics = fault.workload.target_topics
    led = [
        partition
        for (topic, _), partition in sorted(fault.cluster.partitions().items())
        if partition.leader_id >= 0 and (not topics or topic in topics)
    ]
    if not led:
        raise Skipped("no partition has a known leader")
    return fault.random.choice(led)


def _one_of(fault: Injection[Any], nodes: Sequence[NodeSpec]) -> NodeSpec:
    free = fault.testbed.free(nodes)
    if not free:
        raise Skipped("no such node is free")
    return fault.random.choice(free)
