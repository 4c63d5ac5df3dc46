"""Brings back the nodes that a test has killed, paused or cut off, and waits until the cluster is whole again."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..machine.node_process import ProcessState
from .waiting import NotYet, wait_for

if TYPE_CHECKING:
    from ..local import LocalCluster


def revive_nodes(cluster: LocalCluster) -> bool:
    """Lets every node run and reach the others. Returns False if they all did.

    :raises DeployError: a node does not start
    """
    was_broken = False
    # A node can be both paused and cut off, and the first hides the second.
    for state, mend in ((ProcessState.PAUSED, cluster.resume), (ProcessState.CUT_OFF, cluster.reconnect)):
        for spec in {spec.process: spec for spec in cluster.layout.nodes}.values():
            if cluster.state_of(spec) is state:
                mend(spec.name)
                was_broken = True
                wait_for(
                    lambda spec=spec, state=state: NotYet(state.value) if cluster.state_of(spec) is state else None,  # type: ignore[misc]
                    f"{spec.name} to run",
                )
    if any(cluster.state_of(spec) is ProcessState.DOWN for spec in cluster.layout.nodes):
        cluster.start()
        return True
    return was_broken


def await_health(cluster: LocalCluster, timeout_s: float) -> None:
    """Waits until all brokers serve and all replicas are in sync. :raises WaitTimeoutError: names the problems"""

    def look() -> NotYet | None:
        problems = cluster.describe().problems
        return NotYet("; ".join(problems)) if problems else None

    wait_for(look, "the cluster to be healthy", timeout_s)
