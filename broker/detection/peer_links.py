"""Connects a broker's replication and heartbeats to its table of links (`node/links/link_table.py`). Pure.

Replication says which brokers it is waiting for, so that their links are probed at once, and learns which links are
broken. Heartbeats tell the active controller whom this broker cannot reach, and whom it can. If the followers of a
partition reach each other and not their leader, the controller lets one of them lead (rule 38).
"""

from collections.abc import Callable, Collection
from typing import NamedTuple

from ...cluster.image import MetadataImage
from ...node.links.link import Link, LinkState
from ...node.links.link_table import LinkTable
from ...proto.controller_pb2 import BrokerHeartbeat
from ...proto.identifiers import BrokerId
from ...proto.links import Node


class Reach(NamedTuple):
    """What a heartbeat says about other active brokers. Both lists are empty unless a link is broken."""

    unreachable: tuple[BrokerId, ...] = ()
    reachable: tuple[BrokerId, ...] = ()  # a large probe has passed since the latest break


class PeerLinks:
    """The links of one broker to the others. It is the listener of the broker's `LinkWatch`."""

    def __init__(
        self,
        table: LinkTable,
        now_ms: Callable[[], int],
        image: Callable[[], MetadataImage] = MetadataImage.empty,
        on_reach_changed: Callable[[Reach], None] = lambda _: None,
    ) -> None:
        """Creates the view. `now_ms` reads the monotonic clock. `on_reach_changed` should send a heartbeat."""
        self._table = table
        self._now_ms = now_ms
        self._image = image
        self._on_reach_changed = on_reach_changed
        self._on_new_connection: Callable[[BrokerId, int], None] = lambda _broker_id, _silent_since_ms: None
        self._reach = Reach()
        self._fellows: tuple[MetadataImage, set[BrokerId], set[BrokerId]] | None = None  # the last input and result

    # --- for replication -------------------------------------------------------------------------------------

    def suspect(self, broker_id: BrokerId) -> None:
        """Has the link to a broker checked at once, because records wait for it. Repeat the call while they do."""
        if self._image().is_active(broker_id):
            self._table.suspect(_broker(broker_id), self._now_ms())

    def records_arrived(self, broker_id: BrokerId) -> None:
        """Notes that this broker has received a response from a leader."""
        if (link := self._table.links.get(_broker(broker_id))) is not None:
            link.records_arrived()

    def watch_new_connections(self, callback: Callable[[BrokerId, int], None]) -> None:
        """Calls back when a new connection to a broker works, with the time since which the old one is silent."""
        self._on_new_connection = callback

    def broken_links(self) -> dict[BrokerId, int]:
        """Returns the active brokers whose link to this one is broken, with the time when the probes began to fail.

        A break at either end counts, because a firewall may block a follower's connections and let its leader's pass.
        """
        now_ms = self._now_ms()
        breaks = {link.node: self._table.break_at_either_end(link, now_ms) for link in self._active_links()}
        return {BrokerId(node.node_id): broken.since_ms for node, broken in breaks.items() if broken is not None}

    # --- for elections ---------------------------------------------------------------------------------------

    def reach(self) -> Reach:
        """Returns whom this broker cannot reach, and whom it can."""
        links = self._active_links()
        breaks_ms = {BrokerId(link.node.node_id): link.broken_ms for link in links if link.broken_ms is not None}
        if not breaks_ms:
            return Reach()
        # The fault may be this broker's own, so an answer from before the break says nothing about a possible
        # successor.
        latest_break_ms = max(breaks_ms.values())
        reachable = [
            BrokerId(link.node.node_id)
            for link in links
            if link.state is LinkState.ANSWERING and (link.passed_large_ms or 0) >= latest_break_ms
        ]
        return Reach(tuple(sorted(breaks_ms)), tuple(sorted(reachable)))

    def fill(self, heartbeat: BrokerHeartbeat) -> None:
        """Adds this broker's reach and its report to a heartbeat."""
        reach = self.reach()
        heartbeat.unreachable_brokers.extend(reach.unreachable)
        heartbeat.reachable_brokers.extend(reach.reachable)
        now_ms = self._now_ms()
        heartbeat.link_report.CopyFrom(self._table.own_report(now_ms).to_message(now_ms))

    # --- for the watch ---------------------------------------------------------------------------------------

    def link_changed(self, link: Link) -> None:
        """Asks for the probes that the next decision about a link needs, and passes on a change of the reach."""
        if link.node.is_controller:
            return
        if link.state is not LinkState.ANSWERING and self._image().is_active(BrokerId(link.node.node_id)):
            self._follow_up(link)
        if (reach := self.reach()) != self._reach:
            self._reach = reach
            self._on_reach_changed(reach)

    def connection_replaced(self, link: Link, silent_since_ms: int) -> None:
        """Passes on that a firewall may have forgotten the connections to a broker.

        On a slow link, the old connection has more likely lost a packet, and a new stream would take long to open.
        """
        if link.is_fast and not link.node.is_controller:
            self._on_new_connection(BrokerId(link.node.node_id), silent_since_ms)

    def _follow_up(self, link: Link) -> None:
        now_ms = self._now_ms()
        self._table.ask_soon(link.node, now_ms)
        if link.state is LinkState.SILENT:
            # The controllers know from its heartbeats whether the silent broker is running.
            for node in self._table.links:
                if node.is_controller:
                    self._table.ask_soon(node, now_ms)
        else:
            for broker_id in self._fellow_replicas(set(self.reach().unreachable)):
                self.suspect(broker_id)

    def _fellow_replicas(self, broken: set[BrokerId]) -> set[BrokerId]:
        """Returns the possible successors of unreachable brokers. This visits all partitions, so the result is kept."""
        image = self._image()
        if self._fellows is None or self._fellows[0] is not image or self._fellows[1] != broken:
            self._fellows = (image, broken, fellow_replicas(image, BrokerId(self._table.node.node_id), broken))
        return self._fellows[2]

    def _active_links(self) -> list[Link]:
        image = self._image()
        return [
            link
            for node, link in self._table.links.items()
            if not node.is_controller and image.is_active(BrokerId(node.node_id))
        ]


def fellow_replicas(image: MetadataImage, broker_id: BrokerId, broken: Collection[BrokerId]) -> set[BrokerId]:
    """Returns the other brokers that share a partition both with this one and with one of those in `broken`."""
    fellows: set[BrokerId] = set()
    for _, partition in image.partitions():
        if broker_id in partition.replicas and any(replica in broken for replica in partition.replicas):
            fellows.update(partition.replicas)
    return fellows - {broker_id, *broken}


def _broker(broker_id: BrokerId) -> Node:
    return Node(is_controller=False, node_id=broker_id)
