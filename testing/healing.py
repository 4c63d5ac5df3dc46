"""Brings back the nodes that a test has killed, paused or cut off, and waits until the cluster is healthy."""

from typing import TYPE_CHECKING

from ..deploy.machine.node_process import ProcessState
from .kit_client import CHANGE_TIMEOUT_MS, KitClient
from .waiting import NotYet, wait_for

if TYPE_CHECKING:
    from ..deploy.local import LocalCluster
    from ..deploy.machine.layout import NodeSpec


def revive_nodes(cluster: LocalCluster) -> bool:
    """Starts, resumes and reconnects nodes as needed. Returns False if none needed it.

    :raises DeployError: a node does not start
    """
    was_broken = False
    # A node can be both paused and cut off, and the first hides the second.
    for state, restore in ((ProcessState.PAUSED, cluster.resume), (ProcessState.CUT_OFF, cluster.reconnect)):
        for spec in cluster.layout.members:
            if cluster.state_of(spec) is state:
                restore(spec.name)
                _await_end_of(cluster, spec, state)
                was_broken = True
    if any(cluster.state_of(spec) is ProcessState.DOWN for spec in cluster.layout.members):
        cluster.start()
        return True
    return was_broken


def await_health(cluster: LocalCluster, timeout_s: float) -> None:
    """Waits until all brokers serve and all replicas are in sync.

    :raises WaitTimeoutError: names the problems
    """

    def look() -> NotYet | None:
        problems = cluster.describe().problems
        return NotYet("; ".join(problems)) if problems else None

    wait_for(look, "the cluster to be healthy", timeout_s)


def restore_leaders(client: KitClient) -> None:
    """Gives leaderships back to restarted brokers now. The controller would do so in the middle of a later test."""

    def look() -> None:
        partitions = (partition for topic in client.admin.describe_topics() for partition in topic.partitions)
        if moved := [
            (partition.topic, partition.partition)
            for partition in partitions
            if partition.leader != partition.replicas[0]
        ]:
            client.admin.elect_leaders(moved, timeout_ms=CHANGE_TIMEOUT_MS)
            client.await_metadata()

    wait_for(look, "the preferred leaders")


def _await_end_of(cluster: LocalCluster, spec: NodeSpec, state: ProcessState) -> None:
    wait_for(lambda: NotYet(f"it is {state.value}") if cluster.state_of(spec) is state else None, f"{spec.name} to run")
