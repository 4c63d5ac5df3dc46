"""One search for the active controller.

The search goes in rounds, with short pauses between them. Each round probes all known controllers in parallel. A
controller *claims an epoch* if it responds that it is the active controller in that epoch.

* A claim to an epoch that is newer than any that the broker knows wins at once.
* Otherwise the round waits for the other responses, and the newest claim wins. A controller that was isolated may not
  know yet that it has been replaced.
* If the newest known epoch is claimed, that wait is short. Its controller is probably still active, and another
  controller may hang.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from ...base.backoff import jittered
from ...proto.identifiers import ControllerEpoch, NodeId
from .controller_link import ControllerLink
from .controller_probes import ControllerProbes, SendProbe
from .known_controllers import KnownControllers
from .standby_choice import Standby

SEARCH_ROUND_MS: Final = 300
"""How long a round waits for a controller that may hang. Its probe stays open, so a later round gets the response."""
NEWER_CLAIM_WAIT_MS: Final = 100
"""How long a round waits for a newer claim, once the newest known epoch is claimed. It must be short, because a broker
that has lost its connection has only the rest of its session to reconnect."""
SEARCH_PAUSE_MS: Final = 40
SEARCH_PAUSE_MS_MAX: Final = 400
SEARCH_ROUNDS_FAST: Final = 25
"""The pauses begin to grow after this many rounds. An election takes less time than that."""
FIRST_SEARCH_PAUSE_MS: Final = 12
FIRST_SEARCH_ROUNDS: Final = 20
"""In a local cluster, a broker's first search begins with this many extra rounds with very short pauses. Its nodes
often start together, while a test waits for them."""


@dataclass(frozen=True, eq=False, slots=True)
class ActiveController:
    """The active controller of one epoch. Instances are compared by identity."""

    controller_id: NodeId
    controller_epoch: ControllerEpoch
    link: ControllerLink


class ControllerSearch:
    """Probes the controllers until one of them says that it is active."""

    def __init__(
        self,
        known: KnownControllers,
        send_probe: SendProbe,
        *,
        known_epoch: int,
        has_active: Callable[[], bool],
        on_standbys: Callable[[dict[Standby, int]], None],
    ) -> None:
        """Creates a search, which can run once.

        :param known_epoch: the newest epoch of an active controller that the broker has found so far, or 0.
        :param has_active: returns True while the broker still uses an active controller, which it only suspects.
        :param on_standbys: called after each round that found no active controller, with the standbys that responded
            and the end offsets of their metadata.
        """
        self._known = known
        self._probes = ControllerProbes(send_probe, known.network)
        self._known_epoch = known_epoch
        self._has_active = has_active
        self._on_standbys = on_standbys

    async def run(self) -> ActiveController:
        """Returns the active controller, however long it takes to find one."""
        is_local_start = self._known.network.socket_dir is not None and not self._known_epoch
        rounds = -FIRST_SEARCH_ROUNDS if is_local_start else 0
        try:
            while (active := await self._run_round()) is None:
                rounds += 1
                await asyncio.sleep(jittered(_pause_ms(rounds)) / 1000)
            return active
        finally:
            for probe in self._probes.pending.values():
                probe.cancel()

    async def _run_round(self) -> ActiveController | None:
        best: ActiveController | None = None
        standbys: dict[Standby, int] = {}
        self._probes.start(self._known.links)
        ends_s = asyncio.get_running_loop().time() + SEARCH_ROUND_MS / 1000
        while self._probes.pending and (best is None or best.controller_epoch <= self._known_epoch):
            if not await self._probes.wait(self._wait_s(best, ends_s)):
                break
            for link, response in self._probes.take_responses():
                self._known.learn(response.nodes)
                if not response.ready:
                    continue
                controller_id = NodeId(response.controller_id)
                if response.active_controller_id != controller_id:
                    standbys[Standby(controller_id, link)] = response.metadata_end_offset
                elif best is None or response.controller_epoch > best.controller_epoch:
                    best = ActiveController(controller_id, ControllerEpoch(response.controller_epoch), link)
        if best is None:
            self._on_standbys(standbys)
        return best

    def _wait_s(self, best: ActiveController | None, round_ends_s: float) -> float:
        """Returns how long the round waits for the next response."""
        if not self._has_active() and all(link.is_silent for link in self._probes.pending):
            return 0.0  # the broker urgently needs a controller, and these are unlikely to respond
        if best is not None and best.controller_epoch == self._known_epoch:
            return NEWER_CLAIM_WAIT_MS / 1000
        return max(0.0, round_ends_s - asyncio.get_running_loop().time())


def _pause_ms(rounds: int) -> int:
    """Returns the pause after this many rounds. The extra rounds of a first search count from below zero."""
    if rounds <= 0:
        return FIRST_SEARCH_PAUSE_MS
    slow_rounds = max(0, rounds - SEARCH_ROUNDS_FAST)
    return min(SEARCH_PAUSE_MS * (1 + slow_rounds), SEARCH_PAUSE_MS_MAX)
