"""Rule 44: nodes raise no false alarm, and a heartbeat brings the controller's list of problems up to date.

This holds in every run, also in those without damage.
"""

from typing import TYPE_CHECKING, Any

from klamm.broker.membership import lifecycle
from klamm.controller.session_driver import SessionDriver, SessionStream
from klamm.node.problems import Finding, Problems
from klamm.proto.controller_pb2 import BrokerHeartbeat
from klamm.proto.identifiers import BrokerId
from klamm.proto.problems_pb2 import ProblemKind, ProblemReport
from simulator.machine.process import current_process
from simulator.oracles.hooks import Hooks
from simulator.worlds.cluster import BrokerNode, Node

if TYPE_CHECKING:
    from simulator.oracles import Oracles


class ReportOracle:
    """Sees each report by itself."""

    def __init__(self, oracles: Oracles, hooks: Hooks) -> None:
        self._oracles, self._world = oracles, oracles.world
        self._told: set[tuple[object, str, int, int]] = set()
        hooks.after(Problems, "_keep", self._reported)
        self._when_sent: dict[tuple[int, int], list[ProblemReport]] = {}  # by broker epoch and the heartbeat's time
        hooks.after(lifecycle, "BrokerHeartbeat", self._heartbeat_made)
        hooks.after(SessionDriver, "_heartbeat", self._heartbeat_taken)

    def _heartbeat_made(self, heartbeat: BrokerHeartbeat, **_: Any) -> None:
        server = self._world.brokers[heartbeat.broker_id].server
        if server is not None:
            problems = server.components.replica_manager.partitions.problems.summary()
            self._when_sent.setdefault((heartbeat.broker_epoch, heartbeat.clock.monotonic_ms), []).append(problems)

    def _heartbeat_taken(self, _: None, driver: SessionDriver, stream: SessionStream, sent: BrokerHeartbeat) -> None:
        known = self._when_sent.get((sent.broker_epoch, sent.clock.monotonic_ms))
        if known and stream.heartbeat is sent and driver.problems()[BrokerId(sent.broker_id)] not in known:
            self._oracles.findings.report(
                44, f"after its heartbeat, broker-{sent.broker_id} seems to have other problems"
            )

    def _reported(self, _: None, __: Problems, ___: object, finding: Finding) -> None:
        kind, message, topic, partition = finding[:4]
        process = current_process.get()
        node = next((each for each in self._world.nodes if each.process is process), None)
        if node is None or (process, topic, partition, kind) in self._told:
            return
        self._told.add((process, topic, partition, kind))
        what = f"{node.name} reports {ProblemKind.Name(kind)} of {topic}-{partition}"
        self._world.transcript.note(what)
        if not self._has_cause(node, f"{topic}-{partition}" if topic else None, kind):
            self._oracles.findings.report(44, f"{what} without a cause: {message}")

    def _has_cause(self, node: Node, name: str | None, kind: Any) -> bool:
        world, damage = self._world, self._world.damage
        if kind in (ProblemKind.DAMAGED, ProblemKind.UNREPAIRABLE, ProblemKind.FILE_DAMAGED):
            return self._may_be_damaged(node, name)
        metadata = self._oracles.metadata
        if kind == ProblemKind.SET_ASIDE and (metadata.removed or metadata.unassigned):
            return True  # a broker may have been down when its replica was removed (rule 24)
        if kind in (ProblemKind.CONFLICT, ProblemKind.SET_ASIDE):
            if name in self._oracles.unconfirmed_after_power_failure:
                return True  # nobody can know that the last records of a late replica were never committed
            return bool(world.ledger.unclean) or any(self._may_be_damaged(each, name) for each in world.nodes)
        if kind == ProblemKind.CLOCK_OFF:
            return damage.has_moved_clocks
        if kind == ProblemKind.CONTROLLERS_BEHIND:
            return any(damage.has_hit(each) for each in world.controllers.values())
        return True

    def _may_be_damaged(self, node: Node, name: str | None) -> bool:
        if self._world.damage.has_hit(node, name):
            return True
        oracles = self._oracles
        return isinstance(node, BrokerNode) and (
            node.broker_id in oracles.commits.distrusted or oracles.commits.lost_power_in(node.broker_id) >= 0
        )
