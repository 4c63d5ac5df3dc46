"""Finds out whether the disk of a log directory has failed, also while nobody writes to it.

A single error in one log proves nothing: it may be a bad sector, which is repaired. So the probe writes and syncs a
file.
"""

import asyncio
import errno
from contextlib import suppress
from typing import Final

from ....base.shielding import to_the_end
from ....node.process.file_system import is_out_of_space, write_all
from ..errors import lacks_descriptors
from ..folder.manager import LogManager

PROBE_FILE: Final = ".klamm_probe"
_ATTEMPTS: Final = 2
"""A single error must not take all logs of a disk away."""


class DiskProbe:
    """One per directory."""

    def __init__(self, manager: LogManager) -> None:
        self._manager = manager
        self._is_due = asyncio.Event()

    def hurry(self) -> None:
        """Asks for the next probe at once. Call this when the disk has failed some call."""
        self._is_due.set()

    async def next_failure(self, pause_s: float) -> str | None:
        """Probes after a pause, or when it is hurried. Returns the error, or None if the disk works or is only full."""
        with suppress(TimeoutError):
            async with asyncio.timeout(pause_s):
                await self._is_due.wait()
        self._is_due.clear()
        failure = None
        for _ in range(_ATTEMPTS):
            try:
                await to_the_end(asyncio.to_thread(self._probe))
            except OSError as error:
                failure = None if is_out_of_space(error) or lacks_descriptors(error) else str(error)
            else:
                return None
        return failure

    def _probe(self) -> None:
        manager = self._manager
        file_system = self._manager.file_system
        if not manager.claim.is_in_place():
            raise OSError(errno.ENODEV, "it is no longer mounted, or was deleted")
        descriptor = file_system.open(f"{manager.folder}/{PROBE_FILE}", create=True)
        try:
            write_all(file_system, descriptor, b"\n", 0)
            file_system.sync(descriptor)
        finally:
            file_system.close(descriptor)
