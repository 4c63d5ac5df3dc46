"""Progress of the status (rule 44): whatever a broker knows to be wrong reaches the active controller."""

from collections.abc import Iterator

from klamm.controller.problems import cluster_report
from klamm.proto.problems import is_fault
from simulator.oracles.progress.bounds import Bounds
from simulator.oracles.progress.controllers import ControllerProgress
from simulator.oracles.progress.health import Health
from simulator.oracles.progress.waits import Wait
from simulator.oracles.sight import problems_of, replicas
from simulator.worlds.cluster import ClusterWorld


class StatusProgress:
    """A broker need not be healthy for this: it is enough that it runs, and reaches the active controller."""

    def __init__(self, world: ClusterWorld, health: Health, controllers: ControllerProgress, bounds: Bounds) -> None:
        self._world, self._health, self._controllers, self._bounds = world, health, controllers, bounds

    def waits(self) -> Iterator[Wait]:
        """What the status has yet to tell."""
        health, host = self._health, self._controllers.active_host
        for node in self._world.brokers.values():
            if (
                host is None
                or not node.serving
                or health.is_silent(node.host, host)
                or health.is_silent(host, node.host)
            ):
                continue
            known = {str(replica) for replica in replicas(node) if replica.log.damage}
            known |= {f"{each.topic}-{each.partition}" for each in problems_of(node) if is_fault(each.kind)}
            for name in sorted(known and known - self._told(host, node.broker_id)):
                ready_s = max(self._controllers.ready_s, health.unchanged_since_s(node.host, host))
                what = f"{node.name} knows of a fault of {name}, and the status does not tell"
                yield Wait(44, what, self._bounds.status_s, ready_s)

    def _told(self, host: str, broker_id: int) -> set[str]:
        server = next(each.server for each in self._world.controllers.values() if each.host == host)
        assert server is not None
        report = cluster_report(server._problems, server._sessions.problems(), server._machine.image)
        faults = [each for each in report.problems if is_fault(each.kind) and each.broker_id == broker_id]
        return {f"{each.topic}-{each.partition}" for each in faults}
