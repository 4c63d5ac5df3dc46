"""Progress of the controllers (rules 31 and 32): a healthy majority elects an active one, which stays, and commits."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import combinations

from klamm.controller.raft.core import RaftCore
from simulator.oracles.breach import Report
from simulator.oracles.progress.bounds import Bounds
from simulator.oracles.progress.health import Health
from simulator.oracles.progress.waits import NEVER, Wait
from simulator.worlds.cluster import ClusterWorld, ControllerNode


@dataclass(slots=True)
class _Tenure:
    """One term of an active controller."""

    node: ControllerNode
    core: RaftCore
    term: int
    began_s: float
    transferee: int | None = None  # of its last hand-over
    held_s: float = 0.0  # when it was last seen handing over


class ControllerProgress:
    """Call `look` after `Health.look`, and before any question."""

    def __init__(self, world: ClusterWorld, health: Health, bounds: Bounds, report: Report) -> None:
        self._world, self._health, self._bounds, self._report = world, health, bounds, report
        self._hosts = [node.host for node in world.controllers.values()]
        self._active: _Tenure | None = None
        self._handed_over: _Tenure | None = None  # it was settled, and no successor is active yet
        self._able_s = NEVER  # since when the active controller has been able to commit

    @property
    def active_host(self) -> str | None:
        """The host of the active controller."""
        return None if self._active is None else self._active.node.host

    @property
    def ready_s(self) -> float:
        """Since when the active controller must commit without delay."""
        return self._able_s + self._bounds.reconnect_s

    def serves_since_s(self, *hosts: str) -> float:
        """Since when these brokers have been healthy, and in touch with each other and with a working active
        controller, for long enough to have recovered from earlier faults."""
        if self._active is None:
            return NEVER
        return max(self._able_s, self._health.since_s(self._active.node.host, *hosts)) + self._bounds.recovery_s

    def hand_over_began(self, core: RaftCore) -> None:
        """Notes a hand-over at once, because it can be over before the next look."""
        active = self._active
        if active is not None and active.core is core and core.transferee is not None:
            active.transferee, active.held_s = core.transferee, self._world.loop.now_s

    def look(self) -> None:
        """Notes who is active, and reports a change for which there was no reason."""
        now_s, before = self._world.loop.now_s, self._active
        active = self._active = self._find_active(now_s)
        if before is not None and active is not before and self._was_settled(before, now_s):
            if before.transferee is None:
                self._report(32, f"{before.node.name} has lost its leadership of term {before.term} without a fault")
            else:
                self._handed_over = before
        if active is None:
            self._able_s = NEVER
            return
        if self._handed_over is not None:
            self._check_successor(self._handed_over, active)
            self._handed_over = None
        if active.core.transferee is not None:
            active.transferee, active.held_s = active.core.transferee, now_s
        self._able_s = max(active.began_s, active.held_s, self._followed_since_s(active.node.host))

    def waits(self) -> Iterator[Wait]:
        """What the controllers have yet to do."""
        health, bounds, active = self._health, self._bounds, self._active
        if active is None:
            majority_s = min(health.since_s(*some) for some in combinations(self._hosts, len(self._hosts) // 2 + 1))
            ready_s = max(majority_s, health.unchanged_since_s(*self._hosts)) + bounds.reconnect_s
            yield Wait(32, "no controller is active", bounds.election_s, ready_s)
            return
        core, name = active.core, active.node.name
        if core._transfer is not None:
            what = f"{name} holds proposals for the hand-over until {core._transfer.deadline_ms}"
            yield Wait(31, what, bounds.hand_over_s, health.since_s(active.node.host))
        if core.last_applied < core.last_index:
            yield Wait(32, f"{name} has not committed entry {core.last_applied + 1}", bounds.commit_s, self.ready_s)

    def _find_active(self, now_s: float) -> _Tenure | None:
        found = [
            (node, core)
            for node in self._world.controllers.values()
            if node.server is not None and node.server._controller.is_active and not self._is_paused(node)
            if (core := node.server._raft._core) is not None
        ]
        if not found:
            return None
        node, core = max(found, key=lambda each: each[1].term)
        known = self._active
        is_same = known is not None and known.core is core and known.term == core.term
        return known if is_same else _Tenure(node, core, core.term, now_s)

    def _is_paused(self, node: ControllerNode) -> bool:
        return node.process is not None and node.process.paused

    def _followed_since_s(self, leader: str) -> float:
        """Since when a leader has had healthy links to enough healthy followers."""
        followers = sorted(self._health.since_s(leader, host) for host in self._hosts if host != leader)
        return followers[len(self._hosts) // 2 - 1] if followers else self._health.since_s(leader)

    def _was_settled(self, tenure: _Tenure, now_s: float) -> bool:
        """True if nothing has happened to any controller for so long that nobody has a reason to campaign."""
        quiet_s = self._health.unchanged_since_s(*self._hosts)
        return max(tenure.began_s, quiet_s, self._followed_since_s(tenure.node.host)) + self._bounds.settled_s < now_s

    def _check_successor(self, before: _Tenure, active: _Tenure) -> None:
        was_healthy = self._health.since_s(*self._hosts) + self._bounds.settled_s < before.held_s
        if was_healthy and self._bounds.has_time_to_hand_over and active.node.node_id != before.transferee:
            self._report(
                31, f"{before.node.name} handed over to controller {before.transferee}; {active.node.name} took over"
            )
