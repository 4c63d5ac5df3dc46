"""Whether a campaign put anything to the test: a cluster that takes nothing loses nothing either. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from campaigns.chaos.history.copying import Ending
from campaigns.chaos.history.history import Operation

LONG_SECONDS: Final = 300.0
"""A campaign of that length must have seen transactions end in all the ways that it provokes."""


class Coverage:
    """Notes which library got what done."""

    def __init__(self, libraries: Collection[str], copiers: Iterable[str] = ()) -> None:
        """`copiers`: the groups of the programs that read, process and write in transactions."""
        self._libraries = libraries
        self._idle_copiers = set(copiers)
        self._done: set[tuple[str, str]] = set()

    def note(self, operation: Operation) -> None:
        """An operation of a client."""
        if operation.outcome == "ok" and (operation.kind != "poll" or operation.polls):
            self._done.add((operation.client, operation.kind))
            if operation.kind == "commit" and operation.group is not None:
                self._idle_copiers.discard(operation.group)

    def gaps(self) -> list[str]:
        """What was never done, in words."""
        gaps = []
        for library in self._libraries:
            gaps += [f"no write of {library} was acked"] if (library, "send") not in self._done else []
            gaps += [f"{library} read no record"] if (library, "poll") not in self._done else []
        if not any(kind == "commit" for _, kind in self._done):
            gaps.append("no group has committed an offset")
        gaps += [f"{group} has committed no transaction" for group in sorted(self._idle_copiers)]
        return gaps


def missing_endings(endings: Mapping[Ending, int], seconds: float, *, kills_clients: bool) -> list[str]:
    """How no transaction of a long campaign has ended, in words."""
    if seconds < LONG_SECONDS:
        return []
    wanted = [Ending.COMMITTED, Ending.ABORTED, Ending.TIMED_OUT, *([Ending.FENCED] if kills_clients else [])]
    return [f"no transaction was {ending}" for ending in wanted if not endings.get(ending)]


def missing_refusals(revocations: int, refused: int, seconds: float) -> list[str]:
    """Whether in a long campaign a right to write was taken away, and nobody tried to write all the same, in words."""
    if seconds < LONG_SECONDS or refused or not revocations:
        return []
    return ["a right to write was taken away, and nobody was refused"]
