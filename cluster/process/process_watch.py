"""Reports what is wrong with a node's process itself: it stalls again and again, or it runs out of file descriptors.

Both make a node look unreachable, and neither need break anything else that the node could report. Its heartbeats
still carry the problem to the active controller, over a connection that is already open.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import resource
from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

from ...proto.identifiers import NONE_ID
from ...proto.problems_pb2 import ProblemKind
from ...transport.local_sockets import open_descriptors
from ..problems import Problems

logger = logging.getLogger(__name__)

WINDOW_S: Final = 60.0
"""How far the watch looks back. A problem ends once this time has passed without its cause."""
STALL_S_MIN: Final = 1.0
STALLS_MIN: Final = 3
"""One long pause, as when a virtual machine is moved, is over by the time anybody could act."""
STALLED_S_MIN: Final = 10.0
DESCRIPTORS_SHARE_MAX: Final = 0.9
_LOOK_S: Final = 1.0
_LOOKS_PER_COUNT: Final = 5

_STALLS: Final = (
    "It stops responding for seconds, again and again. Usually its disk freezes. Check the disk, and whether the "
    "machine swaps or lacks processor time."
)


class _Stall(NamedTuple):
    ended_s: float
    length_s: float


class ProcessWatch:
    """One for each process. Lives on its event loop.

    :param problems: returns the node's list of problems, or None if it has none
    """

    def __init__(self, problems: Callable[[], Problems | None]) -> None:
        self._problems = problems
        self._stalls: deque[_Stall] = deque()
        self._lacks_descriptors_until_s = float("-inf")

    async def run(self) -> None:
        """Measures the process until it is cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            for _ in range(_LOOKS_PER_COUNT):
                due_s = loop.time() + _LOOK_S
                await asyncio.sleep(_LOOK_S)
                self.woke_up(loop.time(), late_s=loop.time() - due_s)
            limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
            if limit != resource.RLIM_INFINITY:
                used = await asyncio.to_thread(count_descriptors)
                self.counted_descriptors(loop.time(), used=used, limit=limit)

    def woke_up(self, now_s: float, *, late_s: float) -> None:
        """Takes how late the event loop has run a timer, and reports or ends NODE_STALLS."""
        stalls = self._stalls
        if late_s >= STALL_S_MIN:
            stalls.append(_Stall(now_s, late_s))
        while stalls and stalls[0].ended_s < now_s - WINDOW_S:
            stalls.popleft()
        is_stalling = len(stalls) >= STALLS_MIN and sum(stall.length_s for stall in stalls) >= STALLED_S_MIN
        self._show(ProblemKind.NODE_STALLS, _STALLS if is_stalling else None)

    def counted_descriptors(self, now_s: float, *, used: int, limit: int) -> None:
        """Takes the number of open file descriptors, and reports or ends FEW_DESCRIPTORS."""
        if used >= limit * DESCRIPTORS_SHARE_MAX:
            self._lacks_descriptors_until_s = now_s + WINDOW_S
        message = (
            f"It has used all or nearly all of its {limit} file descriptors. Without any, it accepts no connection "
            "and opens no file. Raise its limit of open files, or find the clients that leave connections open."
        )
        self._show(ProblemKind.FEW_DESCRIPTORS, message if now_s < self._lacks_descriptors_until_s else None)

    def _show(self, kind: ProblemKind.ValueType, message: str | None) -> None:
        problems = self._problems()
        if problems is None:
            return
        if message is None:
            problems.clear("", NONE_ID, kind)
            return
        if not problems.has("", NONE_ID, kind):
            logger.warning("process_in_trouble problem=%r", message)
        problems.report("", NONE_ID, kind, message)


def count_descriptors() -> int:
    """Returns how many file descriptors this process has open, or its limit if it cannot open another one."""
    try:
        return len(open_descriptors())
    except OSError as error:
        if error.errno not in (errno.EMFILE, errno.ENFILE):
            raise
        return resource.getrlimit(resource.RLIMIT_NOFILE)[0]
