"""Sends a broker's clients away while it is isolated from the cluster. `contact.py` decides whether it is.

A broker that is isolated closes the connections of its clients and refuses new ones, so that they treat it like a
broker that is down. An error code would not be enough: they would ask the same broker for metadata, and be sent back to
it.

A broker that is alone cannot tell whether it is the last one, with the last copy of its records. So it serves clients
again after `ALONE_S`. By then, the clients that reach other brokers have left.
"""

import asyncio
import logging
import math
from collections.abc import Callable
from typing import Final, Protocol

from ...base.clock import Clock
from ...cluster.image import MetadataImage
from ...node.links.link_table import LinkTable
from .contact import Contact, brokers_to_ask, contact_of

logger = logging.getLogger(__name__)

SILENT_S_MAX: Final = 10.0
"""A broker waits this long for a controller, which is longer than an election. A longer session timeout replaces it."""
LOOK_S: Final = 1.0
CONFIRMATION_S: Final = 2.0
"""The broker must seem isolated for this long, because brokers find returning controllers one after another."""
ALONE_S: Final = 300.0
RESPONSE_S_MAX: Final = 2.0
"""A slow broker gets this long to answer, in addition to the time for opening a connection."""
ISOLATED: Final = "this broker is cut off from the cluster"


class ControllerSilence(Protocol):
    """What the watch needs from the broker's heartbeats."""

    @property
    def silent_s(self) -> float:
        """The seconds since an active controller last responded, or 0 if no response is overdue."""

    @property
    def session_timeout_ms(self) -> int:
        """The session timeout of the active controller, or 0 if it is not known."""


class IsolationWatch:
    """Lives on the broker's event loop. `run` it as a task."""

    def __init__(
        self,
        table: LinkTable,
        heartbeats: ControllerSilence,
        image: Callable[[], MetadataImage],
        clock: Clock,
        *,
        setup_timeout_ms: int,
    ) -> None:
        self._table = table
        self._heartbeats = heartbeats
        self._image = image
        self._clock = clock
        self._absent_ms = setup_timeout_ms + int(1000 * RESPONSE_S_MAX)
        self._was_isolated = False  # at the last look
        self._may_be_last = False

    def is_isolated(self) -> bool:
        """Returns True while the broker is not ready. That ends with the first response of an active controller."""
        return self._was_isolated and self._has_waited_for_controller()

    def refuses_clients(self) -> bool:
        """Returns True while the broker is isolated, unless it has been alone for `ALONE_S`."""
        return self.is_isolated() and not self._may_be_last

    def _has_waited_for_controller(self) -> bool:
        return self._heartbeats.silent_s > max(SILENT_S_MAX, self._heartbeats.session_timeout_ms / 1000)

    async def run(self, on_change: Callable[[], None]) -> None:
        """Reads the table regularly, until it is cancelled. Calls `on_change` when one of the two answers changes."""
        isolated_since_s = math.inf
        alone_since_s = math.inf
        while True:
            contact = self._look()
            now_s = asyncio.get_running_loop().time()
            isolated_since_s = math.inf if contact is Contact.IN_TOUCH else min(isolated_since_s, now_s)
            alone_since_s = min(alone_since_s, now_s) if contact is Contact.ALONE else math.inf
            is_isolated = now_s >= isolated_since_s + CONFIRMATION_S
            may_be_last = now_s >= alone_since_s + ALONE_S
            if (is_isolated, may_be_last) != (self._was_isolated, self._may_be_last):
                self._was_isolated = is_isolated
                self._may_be_last = may_be_last
                message = "broker_cut_off broker=%d now=%s refuses_clients=%s"
                logger.warning(message, self._table.node.node_id, is_isolated, self.refuses_clients())
                on_change()
            await asyncio.sleep(LOOK_S)

    def _look(self) -> Contact:
        """Has other brokers probed as soon as the controller is silent, so that the table is ready when it counts."""
        silent_ms = 1000 * self._heartbeats.silent_s
        if not silent_ms:
            return Contact.IN_TOUCH
        now_ms = self._clock.monotonic_ms()
        asked = brokers_to_ask(self._image(), self._table.node.node_id)
        for node in asked:
            self._table.ask_soon(node, now_ms)
        if not self._has_waited_for_controller():
            return Contact.IN_TOUCH
        return contact_of(self._table, asked, now_ms, silent_ms=silent_ms, absent_ms=self._absent_ms)
