"""Since when processes and the links between them have been free of faults.

It looks only at what the simulator does to the cluster, and never at whether the cluster copes: a stuck node counts as
healthy. The exceptions follow from faults of disks: a replica that has failed may need an operator, and a broker keeps
off a disk that was full for up to a minute.
"""

import math
from collections.abc import Collection
from itertools import combinations
from typing import Final, NamedTuple

from klamm.broker.replication import assignment
from simulator.machine.network import End, Network
from simulator.machine.process import Process
from simulator.oracles.hooks import Hooks
from simulator.oracles.progress.waits import NEVER
from simulator.oracles.sight import replicas, serving_server
from simulator.worlds.cluster import BrokerNode, ClusterWorld, Node

_LAST_MESSAGE_S: Final = 0.1
"""The end of a stranded connection arrives a moment after its messages."""
_DISK_RETRY_S: Final = assignment._RETRY_MS / 1000
"""A broker tries again after this time to create a log that its disk has refused."""


class _State(NamedTuple):
    process: Process | None
    runs: bool  # alive, and not paused
    is_slow: bool
    is_impaired: bool  # it is stopping, or its disk is faulty


class Health:
    """Call `look` after each fault, and before any question. Processes are named by their hosts."""

    def __init__(self, world: ClusterWorld, hooks: Hooks, damaged: Collection[tuple[int, object]]) -> None:
        """`damaged` has the replicas with damaged segments, each with its broker first; its owner keeps it current."""
        self._world = world
        self._damaged = damaged
        self._states: dict[str, _State] = {}
        self._broken: set[tuple[str, str]] = set()
        self._impaired_links: set[tuple[str, str]] = set()
        self._slow_ms: dict[str, float] = {}
        self._changed_s: dict[str | tuple[str, str], float] = {}  # of hosts, and of links in both directions
        self.clients: list[str] = []
        self.clients_changed_s = 0.0
        """When a client last started or ended."""
        hooks.after(Node, "resume", lambda *_: self.look())  # the next pause may come before the next look
        hooks.after(Network, "reset", lambda _, __, end: self._disturb(end, 0.0))
        hooks.after(Network, "strand", lambda _, __, end, hold_s, late_s: self._disturb(end, hold_s + late_s))

    def look(self) -> None:
        """Notes what has changed."""
        world, now_s = self._world, self._world.loop.now_s
        network = world.network
        if network.slow_hosts != self._slow_ms:
            for host in self._slow_ms:  # until its last slow message has arrived
                self._change(host, now_s + sum(self._slow_ms.values()) / 1000)
            self._slow_ms = dict(network.slow_hosts)
        if network._broken != self._broken:
            for source, target in network._broken ^ self._broken:
                self._change_link(source, target, now_s)
            self._broken = set(network._broken)
        if network.impairments.keys() != self._impaired_links:
            for source, target in network.impairments.keys() ^ self._impaired_links:
                self._change_link(source, target, now_s)
            self._impaired_links = set(network.impairments)
        for node in world.nodes:
            self._note(node.host, node.process, is_impaired=self._is_impaired(node))
        clients = world.clients()
        for process in clients:
            self._note(process.host, process, is_impaired=False)
        if (hosts := [process.host for process in clients]) != self.clients:
            self.clients, self.clients_changed_s = hosts, now_s

    def since_s(self, *hosts: str) -> float:
        """Since when these hosts and all links between them have been healthy; NEVER if one is not."""
        for host in hosts:
            state = self._states.get(host)
            if state is None or not state.runs or state.is_slow or state.is_impaired:
                return NEVER
        if self._broken and any((one, other) in self._broken for one in hosts for other in hosts):
            return NEVER
        return self.unchanged_since_s(*hosts)

    def unchanged_since_s(self, *hosts: str) -> float:
        """When a fault of these hosts, or of a link between them, last began or ended. NEVER if a host is slow or a
        link is impaired: they are neither absent nor reliable."""
        if self._slow_ms and any(host in self._slow_ms for host in hosts):
            return NEVER
        if any(source in hosts and target in hosts for source, target in self._impaired_links):
            return NEVER
        return self.changed_s(*hosts)

    def changed_s(self, *hosts: str) -> float:
        """Like `unchanged_since_s`, but also for slow hosts and impaired links."""
        changed_s = self._changed_s
        return max(changed_s.get(each, 0.0) for each in (*hosts, *combinations(hosts, 2)))

    def is_silent(self, source: str, target: str) -> bool:
        """True if nothing from `source` reaches `target`."""
        state = self._states.get(source)
        return state is None or not state.runs or (source, target) in self._broken

    def is_narrow(self, source: str, target: str) -> bool:
        """True if messages from `source` to `target` take time in proportion to their size."""
        impairment = self._world.network.impairments.get((source, target))
        return impairment is not None and impairment.bytes_per_s < math.inf

    def loses(self, source: str, target: str, size_bytes: int) -> bool:
        """True if the link from `source` to `target` is impaired so that it loses messages of this size."""
        impairment = self._world.network.impairments.get((source, target))
        return impairment is not None and size_bytes > impairment.largest_bytes

    def _note(self, host: str, process: Process | None, *, is_impaired: bool) -> None:
        runs = process is not None and process.alive and not process.paused
        state = _State(process, runs, host in self._slow_ms, is_impaired)
        before = self._states.get(host)
        if state == before:
            return
        self._states[host] = state
        self._change(host, self._world.loop.now_s)
        if before is not None and before.process is process and before.is_impaired and not is_impaired:
            self._change(host, self._world.loop.now_s + _DISK_RETRY_S)

    def _is_impaired(self, node: Node) -> bool:
        if node._stop is not None and node._stop.is_set():
            return True
        if self._world.damage.controller is node or self._world.damage.is_quorum_lost:
            return True
        if not isinstance(node, BrokerNode) or node.server is None:
            return False
        server = serving_server(node)
        return (
            node.disk.capacity is not None
            or (server is not None and any(gauge.is_exhausted for gauge in server._log_dirs.gauges))
            or (server is not None and bool(server._log_dirs.failures))
            or bool(node.disk._faults)
            or node.server.failure is not None
            or any(broker_id == node.broker_id for broker_id, _ in self._damaged)
            or any(each.failure is not None or each.log.failure is not None for each in replicas(node))
        )

    def _disturb(self, end: End, for_s: float) -> None:
        self._change_link(end.host, end.peer.host, self._world.loop.now_s + for_s + _LAST_MESSAGE_S)

    def _change_link(self, one: str, other: str, at_s: float) -> None:
        self._change((one, other), at_s)
        self._change((other, one), at_s)

    def _change(self, what: str | tuple[str, str], at_s: float) -> None:
        self._changed_s[what] = max(self._changed_s.get(what, 0.0), at_s)
