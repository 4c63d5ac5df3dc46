"""Who has sent which records of a batch, and whose futures were asked. Pure."""

from collections.abc import Callable, Iterator
from typing import Any, NamedTuple


class Run(NamedTuple):
    """The records from index `start` until the next run have this owner, and were not sent before `sent_s`."""

    start: int
    owner: Any  # an `Owner`, or None if Ctrl-C has interrupted `send`
    sent_s: float


_UNKNOWN = Run(0, None, 0.0)


class BatchOwners:
    """Each batch has its own, also each part of a split batch, because a part can get more records.

    What is known of a record stays with the batch that it was first added to, to which its future refers.
    """

    __slots__ = ("_asked", "_inherited", "_on_asked", "_whole", "runs")

    def __init__(self, whole: BatchOwners | None = None, inherited: range = range(0)) -> None:
        """For a part of a split batch, `inherited` are the indexes that its first records have in `whole`."""
        self.runs: list[Run] = []
        self._whole = whole
        self._inherited = inherited
        self._asked: set[int] = set()
        self._on_asked: dict[int, Callable[[], None]] = {}

    def runs_of(self, indexes: range) -> Iterator[tuple[Run, range]]:
        """Returns the runs that have some of these records, each with the indexes of those."""
        if self._whole is not None:
            shift = self._inherited.start
            for run, in_whole in self._whole.runs_of(self._inherited[indexes.start : indexes.stop]):
                yield run, range(in_whole.start - shift, in_whole.stop - shift)
        runs = [_UNKNOWN._replace(start=len(self._inherited)), *self.runs]
        ends = [*(run.start for run in runs[1:]), indexes.stop]
        for run, end in zip(runs, ends, strict=True):
            if own := range(max(run.start, indexes.start), min(end, indexes.stop)):
                yield run, own

    def ask(self, index: int) -> None:
        """Leaves the record's failure to the program, whether it has happened or not. Any thread can call this."""
        home, index = self._home(index)
        home._asked.add(index)
        if home._on_asked:
            home._notify(index)

    def when_asked(self, index: int, listener: Callable[[], None]) -> None:
        """Calls `listener` once when the record's future is asked, which can be immediately.

        No lock is needed: both sides look for the other one's mark after they have set their own.
        """
        home, index = self._home(index)
        home._on_asked[index] = listener
        if index in home._asked:
            home._notify(index)

    def _notify(self, index: int) -> None:
        if (listener := self._on_asked.pop(index, None)) is not None:
            listener()

    def _home(self, index: int) -> tuple[BatchOwners, int]:
        if self._whole is not None and index < len(self._inherited):
            return self._whole._home(self._inherited[index])
        return self, index
