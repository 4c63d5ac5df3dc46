"""Decides when the link from this node to another one is broken, from the fate of its probes. Pure.

A probe that gets no answer in time is a *miss*, and is tried again on a new connection. The time is about a second, and
it grows with the time that the last answers took, so that a narrow or full link is not taken for a broken one.

    state      when
    ANSWERING  a probe has been answered since the last miss
    SILENT     after a miss. The other node may be dead, stalled or unreachable
    BROKEN     after three misses in a row, if its reports show that the other node was running during them

Only a break has consequences for replication. A node that is dead or stalled makes no reports, so its link stays
silent, and its heartbeats decide what happens to it (`controller/liveness.py`).
"""

from collections import deque
from enum import Enum, IntEnum, auto
from typing import Final, NamedTuple

from ...proto.links import FAILED_PROBE_MS_MAX, Failure, Node, Report

PATIENCE_MS: Final = 1_000
"""How long an attempt waits on a fast link before it counts as a miss."""
MISSES_BEFORE_BREAK: Final = 3
_SMALL_PROBE_FACTOR: Final = 2
"""An attempt waits longer by this many times the duration of the last small probe, which follows the link's queue."""
_NEXT_SIZE_FACTOR: Final = 12
"""A padded probe is about ten times as large as the size before it, so on a narrow link it takes ten times as long."""
_RAN_MS_MIN: Final = 250
"""A report that was made just after a probe was sent proves nothing: the node may have stalled before it arrived."""


class Size(IntEnum):
    """The padding of a probe and of its answer, in bytes. Each size is tried only after the one before it has passed.

    The medium probe fits into one packet on every network, and shows how narrow the link is. The large one fills a
    packet even on a network with jumbo frames, and so finds a wrong MTU.
    """

    SMALL = 0
    MEDIUM = 1_000
    LARGE = 10_000


class LinkState(Enum):
    """The states in the table above."""

    ANSWERING = auto()
    SILENT = auto()
    BROKEN = auto()


class Target(NamedTuple):
    """A node that this one can probe."""

    addresses: tuple[str, ...]  # where it may be; the first one is shown
    is_regular: bool = True  # False: it is probed only on demand


class Link:
    """What this node knows of its link to one other node. Times are monotonic, in milliseconds."""

    def __init__(self, node: Node, target: Target, timeout_factor: float = 1.0) -> None:
        self.node: Final = node
        self.target: Final = target
        self.patience_ms_min: Final = PATIENCE_MS * timeout_factor
        self.state = LinkState.ANSWERING
        self.failure: Failure | None = None  # None exactly while the state is ANSWERING
        self.is_refused = False  # the other machine has turned the latest attempt away, so it can be reached
        self.attempt_ms: int | None = None  # when the latest attempt began
        self.heard_ms = 0  # when a probe of any size was last answered
        self.broken_ms: int | None = None  # when the state became BROKEN; None in the other states
        self.passed_large_ms: int | None = None  # when the last large probe was answered
        self.took_ms: Final = dict.fromkeys(Size, 0)  # how long the last answer of each size took
        self._size = Size.SMALL
        self._misses_ms: deque[int] = deque(maxlen=MISSES_BEFORE_BREAK)  # when the latest attempts that count began
        self._counted_since_ms = 0  # when the first of all attempts that count began
        self._report_before: Report | None = None  # the other node's, as known when the latest attempt began
        self._attempt_counts = True  # False if the count has begun again during the latest attempt
        self._restarted_by: set[Node] = set()

    @property
    def is_fast(self) -> bool:
        """True if the last small probe was answered within the shortest patience, so the link has no long queue."""
        return self.took_ms[Size.SMALL] < self.patience_ms_min

    def patience_ms(self) -> float:
        """Returns how long the current attempt may go without an answer before it is a miss."""
        patience_ms = self.patience_ms_min + _SMALL_PROBE_FACTOR * self.took_ms[Size.SMALL]
        if self._size is Size.SMALL:
            return patience_ms
        smaller = Size.SMALL if self._size is Size.MEDIUM else Size.MEDIUM
        return patience_ms + _NEXT_SIZE_FACTOR * self.took_ms[smaller]

    def attempt_began(self, size: Size, now_ms: int, report: Report | None) -> None:
        """Notes that a probe is being sent. `report` is the newest one of the other node."""
        self._size = size
        self.attempt_ms = now_ms
        self._report_before = report
        self._attempt_counts = True

    def measured(self, size: Size, asked_ms: int, now_ms: int) -> None:
        """Notes how long an answer took. An attempt on a new connection also measures the sizes below its own."""
        self.took_ms[size] = now_ms - asked_ms
        self.heard_ms = now_ms
        self.is_refused = False

    def refused(self) -> None:
        """Notes that the other machine has refused the connection or the probe."""
        self.is_refused = True

    def unanswered(self) -> None:
        """Notes that an attempt has ended without any reply from the other machine."""
        self.is_refused = False

    def answered(self, now_ms: int) -> None:
        """Notes that the probe has been answered, on whichever connection."""
        if self._size is Size.LARGE:
            self.passed_large_ms = now_ms
        self.forget_misses()

    def missed(self, now_ms: int, wall_ms: int, report: Report | None) -> None:
        """Notes that the latest attempt has had no answer in time. `report` is the newest one of the other node."""
        began_ms = self.attempt_ms
        assert began_ms is not None
        until_ms = min(now_ms, began_ms + FAILED_PROBE_MS_MAX)
        only_large = self._size is not Size.SMALL and self.heard_ms >= began_ms
        first = Failure(self.node, self.target.addresses[0], began_ms, until_ms, wall_ms)
        self.failure = (self.failure or first)._replace(until_ms=until_ms, only_large=only_large)
        if self.state is LinkState.ANSWERING:
            self.state = LinkState.SILENT
        if self.state is LinkState.BROKEN or not self._attempt_counts:
            return
        if not self._misses_ms:
            self._counted_since_ms = began_ms
        self._misses_ms.append(began_ms)
        if self._ran_during_misses(report):
            self.state = LinkState.BROKEN
            self.broken_ms = now_ms

    def _ran_during_misses(self, report: Report | None) -> bool:
        """Returns True if there are enough misses, and the other node could have answered each of them.

        A first proof must have arrived before the last attempt began. After an outage of the whole network, a report
        can arrive while an attempt is still waiting for TCP to send its lost packet again.
        """
        if len(self._misses_ms) < MISSES_BEFORE_BREAK or report is None or self._report_before is None:
            return False
        was_known_to_run = self._report_before.made_ms >= self._counted_since_ms + _RAN_MS_MIN
        had_started = report.running_since_ms <= self._misses_ms[0]
        still_runs = report.made_ms >= self._misses_ms[-2]
        return was_known_to_run and had_started and still_runs

    def records_arrived(self) -> None:
        """Notes that records have arrived from the other node, so that its link is full and not broken.

        A full link drops packets, which can end a probe's connection, and may be too slow for a new one. The exception
        is a link that answers small probes quickly and loses large ones: the records may just have been small.
        """
        if self.failure is None:
            return
        if not (self.failure.only_large and self.is_fast):
            self.state = LinkState.SILENT
            self.broken_ms = None
            self._count_again()

    def other_link_returned(self, node: Node) -> None:
        """Begins the count of misses again, because after an outage the links return one by one.

        Each link can do that once in a silence, so that one which flaps does not hide another one's break. A link that
        is already broken stays so, or its broker could get leaderships back (rule 38).
        """
        if self.state is LinkState.SILENT and node not in self._restarted_by:
            self._restarted_by.add(node)
            self._count_again()

    def _count_again(self) -> None:
        self._misses_ms.clear()
        self._attempt_counts = False

    def forget_misses(self) -> None:
        """Returns to the state ANSWERING."""
        self.state = LinkState.ANSWERING
        self.failure = None
        self.broken_ms = None
        self._misses_ms.clear()
        self._restarted_by.clear()
