"""Finds a standby controller that hears more brokers than the active one, and should replace it (rule 52). Pure.

A controller "hears" a broker if it has recently had a message from it. Each broker sends heartbeats to the active
controller, and asks every standby once a second which controller is active. The controllers attach the list of brokers
that they hear to their Raft messages, so the active one can compare itself with the standbys.

hand_over.py carries out the change. Whether a broker is dead is a separate question, which liveness.py answers.
"""

from collections.abc import Callable, Collection, Iterable
from typing import Final, NamedTuple

from ..base.clock import Clock
from ..cluster.image import MetadataImage
from ..proto.controller_pb2 import ControllerContacts
from ..proto.identifiers import BrokerId, NodeId
from .raft.voters import is_majority

WINDOW_MS_MIN: Final = 2_000
"""The shortest time for which a broker counts as heard after a message.

A broker contacts each standby, and retries a silent controller, once a second. The window covers two such intervals.
"""
REPORT_INTERVAL_MS: Final = 100
"""The least time between two reports to the same controller, so that not every Raft message has to carry one."""


class _Report(NamedTuple):
    contacts: ControllerContacts
    received_ms: int


class Contacts:
    """The brokers and controllers that this controller hears, and the same as reported by each other controller."""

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
        """Records that a broker has sent a heartbeat or asked for the active controller. Ignores unknown brokers."""
        if broker_id in self._image().brokers:
            self._heard_ms[broker_id] = self._clock.monotonic_ms()

    def received(self, sender: NodeId, contacts: ControllerContacts) -> None:
        """Stores another controller's report of the nodes that it hears."""
        self._reports[sender] = _Report(contacts, self._clock.monotonic_ms())

    def report_for(self, receiver: NodeId) -> ControllerContacts | None:
        """Returns the report to add to a Raft message, or None if none is due."""
        now_ms = self._clock.monotonic_ms()
        if now_ms < self._next_report_ms.get(receiver, now_ms):
            return None
        self._next_report_ms[receiver] = now_ms + REPORT_INTERVAL_MS
        return self.of(self._node_id)

    def of(self, node_id: NodeId) -> ControllerContacts | None:
        """Returns the nodes that a controller hears, or None if that is not known.

        It is not known if the controller has run for less than one window, or has sent no report within the last one.
        """
        since_ms = self._clock.monotonic_ms() - self.window_ms
        if node_id != self._node_id:
            report = self._reports.get(node_id)
            return report.contacts if report is not None and report.received_ms > since_ms else None
        if self._started_ms > since_ms:
            return None
        return ControllerContacts(brokers=self._heard_since(since_ms), controllers=self._reached_controllers())

    def better_standby(self, voters: Collection[NodeId]) -> NodeId | None:
        """Returns the standby that should take over from this active controller, if any (rule 52).

        Call it several times in each window. A standby is chosen only if it has heard more machines at every call for
        a whole window. A shorter lead means nothing, because the controllers notice at different moments that a broker
        has died or returned.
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
        """Returns True if an unfenced broker has been silent for half a window, so that it may soon be fenced.

        A handover must wait for that, because the next active controller would give the broker a new session timeout.
        """
        heard = set(self._heard_since(now_ms - self.window_ms // 2))
        return any(not broker.fenced and broker_id not in heard for broker_id, broker in image.brokers.items())

    def _heard_since(self, since_ms: int) -> list[BrokerId]:
        return sorted(broker_id for broker_id, heard_ms in self._heard_ms.items() if heard_ms > since_ms)


def _count_machines(image: MetadataImage, broker_ids: Iterable[int]) -> int:
    """Counts the machines of these brokers. A broker and its workers run on one machine, so they count once."""
    brokers = (image.brokers.get(BrokerId(broker_id)) for broker_id in broker_ids)
    return len({broker.node_id for broker in brokers if broker is not None})


def _can_take_over(
    node_id: NodeId, contacts: ControllerContacts, voters: Collection[NodeId], image: MetadataImage
) -> bool:
    """Returns True if a standby reaches a majority of the voters and is not in maintenance.

    Otherwise it would lose the election, or would hand the role over again at once (hand_over.py).
    """
    broker = image.brokers.get(BrokerId(node_id))
    if broker is not None and broker.in_maintenance:
        return False
    return is_majority({NodeId(reached) for reached in contacts.controllers}, voters)
