"""A short-lived fork of the launcher, which imports one more program, forks some nodes of it, and ends.

The launcher imports the next program in that time, on another core. When the branch has ended, its nodes are children
of the launcher, like all others: prctl(2), PR_SET_CHILD_SUBREAPER.
"""

from __future__ import annotations

import ctypes
import gc
import os
from collections.abc import Callable
from typing import Final

_PR_SET_CHILD_SUBREAPER: Final = 36


class Branch:
    """Call `fork`, and in the launcher `adopt` once `descriptor` has been hung up."""

    def __init__(self) -> None:
        """:raises OSError: this system does not let a process adopt others"""
        _adopt_orphans(True)
        self.descriptor, self._for_pids = os.pipe()
        self._pid = 0

    def fork(self, count: int, prepare: Callable[[], object]) -> int | None:
        """Returns None in the launcher, and in each of `count` new processes its number. The branch calls `prepare`.

        :raises OSError: there is no branch
        """
        try:
            self._pid = os.fork()
            return None if self._pid else self._fork_nodes(count, prepare)
        finally:
            os.close(self._for_pids)
            if not self._pid:
                os.close(self.descriptor)

    def _fork_nodes(self, count: int, prepare: Callable[[], object]) -> int:
        try:
            prepare()
            gc.freeze()
            for number in range(count):
                if (pid := os.fork()) == 0:
                    return number
                os.write(self._for_pids, b"%d " % pid)
        except BaseException:  # noqa: BLE001 - the launcher misses the pids, and a plain start shows the error
            os._exit(1)
        os._exit(0)

    def adopt(self) -> list[int]:
        """Returns the pids of the nodes, by their numbers. The last ones are missing if the branch has failed."""
        with open(self.descriptor, "rb") as pipe:
            pids = [int(pid) for pid in pipe.read().split()]
        os.waitpid(self._pid, 0)
        _adopt_orphans(False)
        return pids


def _adopt_orphans(is_on: bool) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(_PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (is_on, 0, 0, 0))) != 0:
        raise OSError(ctypes.get_errno(), "cannot adopt processes")
