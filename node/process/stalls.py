"""The rule for NODE_STALLS, which holds both for the event loop and for the calls to the disk. Pure."""

from collections import deque
from typing import Final, NamedTuple

WINDOW_S: Final = 60.0
"""How far a watch looks back. A problem ends once this time has passed without its cause."""
STALL_S_MIN: Final = 1.0
STALLS_MIN: Final = 3
"""One long pause, as when a virtual machine is moved, is over by the time anybody could act."""
STALLED_S_MIN: Final = 10.0
_KEPT_MAX: Final = int(WINDOW_S / STALL_S_MIN) + 1


class _Stall(NamedTuple):
    ended_s: float
    length_s: float


class Stalls:
    """The long waits of the last minute."""

    def __init__(self) -> None:
        self._stalls: deque[_Stall] = deque(maxlen=_KEPT_MAX)

    def waited(self, now_s: float, length_s: float) -> None:
        """Notes a wait that has just ended. Time that it shares with an earlier stall counts only once."""
        if self._stalls:
            length_s = min(length_s, now_s - self._stalls[-1].ended_s)
        if length_s >= STALL_S_MIN:
            self._stalls.append(_Stall(now_s, length_s))

    def are_frequent(self, now_s: float) -> bool:
        """Returns True if they are a problem."""
        lengths = [stall.length_s for stall in self._stalls.copy() if stall.ended_s >= now_s - WINDOW_S]
        return len(lengths) >= STALLS_MIN and sum(lengths) >= STALLED_S_MIN
