"""Reports what is wrong with a node's process itself: it stalls again and again, or it runs out of file descriptors.

Both make a node look unreachable, and neither need break anything else that the node could report. Its heartbeats
still carry the problem to the active controller, over a connection that is already open.
"""

import asyncio
import errno
import logging
import resource
from collections.abc import Iterator
from typing import Final

from ...proto.problems_pb2 import ProblemKind
from ...transport.local_sockets import open_descriptors
from ..problems import Finding
from .pauses import PAUSES, PROBE_S
from .stalls import WINDOW_S, Stalls

logger = logging.getLogger(__name__)

DESCRIPTORS_SHARE_MAX: Final = 0.9
_PROBES_PER_COUNT: Final = 50

_STALLS: Final = (
    "It stops responding for seconds, again and again. Usually its disk freezes. Check the disk, and whether the "
    "machine swaps or lacks processor time."
)


class ProcessWatch:
    """One for each process. Lives on its event loop."""

    def __init__(self) -> None:
        self._descriptors_max = 0
        self._stalls = Stalls()
        self._lacks_descriptors_until_s = float("-inf")
        self._logged: set[Finding] = set()

    async def run(self) -> None:
        """Measures the process until it is cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            for _ in range(_PROBES_PER_COUNT):
                await self._probe(loop)
            limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
            if limit != resource.RLIM_INFINITY:
                used = await asyncio.to_thread(count_descriptors)
                self.counted_descriptors(loop.time(), used=used, limit=limit)

    async def _probe(self, loop: asyncio.AbstractEventLoop) -> None:
        due_s = loop.time() + PROBE_S
        await asyncio.sleep(PROBE_S)
        late_s = loop.time() - due_s
        PAUSES.probed(late_s)
        self.woke_up(loop.time(), late_s=late_s)

    def woke_up(self, now_s: float, *, late_s: float) -> None:
        """Takes how late the event loop has run a timer."""
        self._stalls.waited(now_s, late_s)

    def counted_descriptors(self, now_s: float, *, used: int, limit: int) -> None:
        """Takes the number of open file descriptors."""
        if used >= limit * DESCRIPTORS_SHARE_MAX:
            self._lacks_descriptors_until_s = now_s + WINDOW_S
        self._descriptors_max = limit

    def check(self, now_s: float) -> list[Finding]:
        """Finds what the measurements of the last minute show, and logs what is new."""
        findings = list(self._find(now_s))
        for finding in set(findings) - self._logged:
            logger.warning("process_in_trouble problem=%r", finding.message)
        self._logged = set(findings)
        return findings

    def _find(self, now_s: float) -> Iterator[Finding]:
        if self._stalls.are_frequent(now_s):
            yield Finding(ProblemKind.NODE_STALLS, _STALLS)
        if now_s < self._lacks_descriptors_until_s:
            yield Finding(
                ProblemKind.FEW_DESCRIPTORS,
                f"It has used all or nearly all of its {self._descriptors_max} file descriptors. Without any, it "
                "accepts no connection and opens no file. Raise its limit of open files, or find the clients that "
                "leave connections open.",
            )


def count_descriptors() -> int:
    """Returns how many file descriptors this process has open, or its limit if it cannot open another one."""
    try:
        return len(open_descriptors())
    except OSError as error:
        if error.errno not in (errno.EMFILE, errno.ENFILE):
            raise
        return resource.getrlimit(resource.RLIMIT_NOFILE)[0]
