"""Checks that a run has tested something, because a cluster that accepts no records cannot lose any. Pure."""

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from campaigns.history.copying import Ending
from campaigns.history.history import Operation

LONG_SECONDS: Final = 300.0
"""A run of this length must have seen every ending of a transaction that it provokes."""


class Coverage:
    """Tracks which kinds of operations have succeeded with each library."""

    def __init__(self, libraries: Collection[str], copiers: Iterable[str] = ()) -> None:
        """`copiers`: the groups of the programs that read, process and write in transactions."""
        self._libraries = libraries
        self._idle_copiers = set(copiers)
        self._done: set[tuple[str, str]] = set()

    def note(self, operation: Operation) -> None:
        if operation.outcome == "ok" and (operation.kind != "poll" or operation.polls):
            self._done.add((operation.client, operation.kind))
            if operation.kind == "commit" and operation.group is not None:
                self._idle_copiers.discard(operation.group)

    def gaps(self) -> list[str]:
        """Returns a problem for each thing that never succeeded."""
        gaps = []
        for library in self._libraries:
            gaps += [f"no write of {library} was acked"] if (library, "send") not in self._done else []
            gaps += [f"{library} read no record"] if (library, "poll") not in self._done else []
        if not any(kind == "commit" for _, kind in self._done):
            gaps.append("no group has committed an offset")
        gaps += [f"{group} has committed no transaction" for group in sorted(self._idle_copiers)]
        return gaps


def missing_endings(endings: Mapping[Ending, int], seconds: float, *, kills_clients: bool) -> list[str]:
    """Returns a problem for each ending that no transaction of a long run had."""
    if seconds < LONG_SECONDS:
        return []
    wanted = [Ending.COMMITTED, Ending.ABORTED, Ending.TIMED_OUT, *([Ending.FENCED] if kills_clients else [])]
    return [f"no transaction was {ending}" for ending in wanted if not endings.get(ending)]


def missing_refusals(revocations: int, refused: int, seconds: float) -> list[str]:
    """Returns a problem if a long run revoked a permission to write, but no write was refused."""
    if seconds < LONG_SECONDS or refused or not revocations:
        return []
    return ["a permission to write was taken away, and nobody was refused"]
