"""Tracks which brokers each controller hears, and finds a standby that is better connected than the active one. Pure.

A broker sends heartbeats to the active controller, and asks each standby once a second who is active. Controllers tell
each other with their Raft messages whom they hear. Nothing here decides whether a broker is fenced (sessions.py).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from typing import Final, NamedTuple

from ..cluster.clock import Clock
from ..cluster.image import MetadataImage
from ..proto.controller_pb2 import ControllerContacts
from ..proto.identifiers import BrokerId, NodeId
from .raft.voters import is_majority

WINDOW_MS_MIN: Final = 2_000
"""Twice the time between a broker's questions to a standby, and between its attempts to reach a silent controller."""
REPORT_INTERVAL_MS: Final = 100
"""A busy quorum sends many more Raft messages, and most of them need no report."""


class _Report(NamedTuple):
    contacts: ControllerContacts
    received_ms: int


class Contacts:
    """What one controller knows about its own contacts and those of the others."""

    def __init__(
        self,
        node_id: NodeId,
        clock: Clock,
        *,
        window_ms: int,
        image: Callable[[], MetadataImage],
        reached_controllers: Callable[[], Iterable[NodeId]],
    ) -> None:
        """Starts without any contact.

        :param window_ms: how long a broker counts as heard, and how long another controller's report is valid
        :param reached_controllers: returns the voters to which this controller has a connection, including itself
        """
        self.window_ms: Final = max(window_ms, WINDOW_MS_MIN)
        self._node_id = node_id
        self._clock = clock
        self._image = image
        self._reached_controllers = reached_controllers
        self._started_ms = clock.monotonic_ms()
        self._heard_ms: dict[BrokerId, int] = {}
        self._reports: dict[NodeId, _Report] = {}
        self._next_report_ms: dict[NodeId, int] = {}
        self._better_since_ms: dict[NodeId, int] = {}

    def heard(self, broker_id: BrokerId) -> None:
        """Notes a heartbeat or a question from a broker. Brokers that are not registered are ignored."""
        if broker_id in self._image().brokers:
            self._heard_ms[broker_id] = self._clock.monotonic_ms()

    def received(self, sender: NodeId, contacts: ControllerContacts) -> None:
        """Notes the report of another controller."""
        self._reports[sender] = _Report(contacts, self._clock.monotonic_ms())

    def report_for(self, receiver: NodeId) -> ControllerContacts | None:
        """Returns the report to add to a Raft message, or None if none is due."""
        now_ms = self._clock.monotonic_ms()
        if now_ms < self._next_report_ms.get(receiver, now_ms):
            return None
        self._next_report_ms[receiver] = now_ms + REPORT_INTERVAL_MS
        return self.of(self._node_id)

    def of(self, node_id: NodeId) -> ControllerContacts | None:
        """Returns the contacts of a controller, or None if it has just started or has not reported lately."""
        since_ms = self._clock.monotonic_ms() - self.window_ms
        if node_id != self._node_id:
            report = self._reports.get(node_id)
            return report.contacts if report is not None and report.received_ms > since_ms else None
        if self._started_ms > since_ms:
            return None
        return ControllerContacts(brokers=self._heard_since(since_ms), controllers=self._reached_controllers())

    def better_standby(self, voters: Collection[NodeId]) -> NodeId | None:
        """Returns the standby that should take over from this active controller, if any (rule 52).

        Call it several times in each window. A standby must have heard more machines at every call for a whole window,
        because the controllers do not notice at the same moment that a broker has died or returned.
        """
        now_ms = self._clock.monotonic_ms()
        image = self._image()
        own_count = _count_machines(image, self._heard_since(now_ms - self.window_ms))
        counts = {
            node_id: _count_machines(image, contacts.brokers)
            for node_id in voters
            if (contacts := self.of(node_id)) is not None and _can_take_over(node_id, contacts, voters, image)
        }
        self._better_since_ms = {
            node_id: self._better_since_ms.get(node_id, now_ms)
            for node_id, count in counts.items()
            if count > own_count
        }
        proven = [node_id for node_id, since_ms in self._better_since_ms.items() if now_ms - since_ms >= self.window_ms]
        if not proven or self._is_fencing_near(image, now_ms):
            return None
        return max(proven, key=counts.__getitem__)

    def _is_fencing_near(self, image: MetadataImage, now_ms: int) -> bool:
        """Returns True if an unfenced broker is silent. The next active controller would give it a new session."""
        heard = set(self._heard_since(now_ms - self.window_ms // 2))
        return any(not broker.fenced and broker_id not in heard for broker_id, broker in image.brokers.items())

    def _heard_since(self, since_ms: int) -> list[BrokerId]:
        return sorted(broker_id for broker_id, heard_ms in self._heard_ms.items() if heard_ms > since_ms)


def _count_machines(image: MetadataImage, broker_ids: Iterable[int]) -> int:
    """Counts a broker and its workers once."""
    brokers = (image.brokers.get(BrokerId(broker_id)) for broker_id in broker_ids)
    return len({broker.node_id for broker in brokers if broker is not None})


def _can_take_over(
    node_id: NodeId, contacts: ControllerContacts, voters: Collection[NodeId], image: MetadataImage
) -> bool:
    """Returns False for a standby that would lose the election, or would hand the role back (hand_over.py)."""
    broker = image.brokers.get(BrokerId(node_id))
    if broker is not None and broker.in_maintenance:
        return False
    return is_majority({NodeId(reached) for reached in contacts.controllers}, voters)
