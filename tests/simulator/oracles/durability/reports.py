"""Rule 44: nodes raise no false alarm. This holds in every run, also in those without damage."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from klamm.cluster.problems import Problems
from klamm.proto.problems_pb2 import ProblemKind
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
        hooks.after(Problems, "report", self._reported)

    def _reported(self, _: None, __: Problems, topic: str, partition: int, kind: Any, message: str, **___: Any) -> None:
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
