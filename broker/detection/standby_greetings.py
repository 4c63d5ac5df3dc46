"""Lets the standby controllers hear a broker, so that the controllers know which of them hears the most brokers.

Heartbeats go only to the active controller, so the broker also probes each standby once a second. The active
controller hands its role over to a standby that hears more brokers than it does (rule 52).
"""

import asyncio
from collections.abc import Callable
from typing import Final

from ...transport.cancellation import end_tasks
from .controller_probes import ControllerProbes
from .controller_tracker import ControllerTracker

STANDBY_INTERVAL_MS: Final = 1_000
"""How often a broker probes each standby. It must be at most half of `WINDOW_MS_MIN` in controller/contacts.py."""


async def greet_standbys(tracker: ControllerTracker, is_held_back: Callable[[], bool]) -> None:
    """Probes the standbys until it is cancelled. It pauses during a search, which probes all controllers anyway.

    Run it only while the broker sends heartbeats. Otherwise every standby would hear more brokers than the active
    controller, and the controllers would pass the role around forever. So it also pauses while they are held back.
    """
    known = tracker.known
    if known.network.socket_dir is not None:  # in a local cluster, no link can break
        return
    probes = ControllerProbes(tracker.probe, known.network)
    try:
        while True:
            await asyncio.sleep(STANDBY_INTERVAL_MS / 1000)
            probes.take_responses()  # their content does not matter
            active = tracker.current
            if active is not None and not tracker.is_searching and not is_held_back():
                probes.start(link for link in known.links if link is not active.link)
    finally:
        await end_tasks(*probes.pending.values())
