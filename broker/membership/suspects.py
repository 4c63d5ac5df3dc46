"""Decides when a follower probes its leaders, and what it reports of the results (rule 38). Pure.

There are two signs that a leader cannot be reached. Either no stream to it can be opened, or streams open and then
break, as they do on a path that loses only large packets. A stream that stays open is never a sign, however slow it is.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from enum import Enum, auto
from typing import Final

from ...proto.identifiers import BrokerId

LOOKS_BEFORE_PROBING: Final = 3
"""By then a leader that has died is fenced, and a stream that broke is open again."""


class ProbeResult(Enum):
    """What a probe has found out about the path to another broker."""

    ANSWERED = auto()
    SILENT = auto()
    LOSES_LARGE_MESSAGES = auto()


class Suspects:
    """The suspicions of one broker. Call `look` at regular times, and `probed` after each."""

    def __init__(self) -> None:
        self.reachable: list[BrokerId] = []
        self.unreachable: list[BrokerId] = []
        self._streams: Mapping[BrokerId, int | None] = {}  # at the last look
        self._looks_without_stream: dict[BrokerId, int] = {}  # in a row
        self._has_lasting_failure = False

    def look(self, streams: Mapping[BrokerId, int | None], active: Collection[BrokerId]) -> set[BrokerId]:
        """Returns the brokers that must be probed now.

        :param streams: the number of the open stream to each leader, counted from 1; None where none is open.
        :param active: the brokers that the controllers consider alive. The others are not suspected.
        """
        self._looks_without_stream = {
            leader: self._looks_without_stream.get(leader, 0) + 1
            for leader, stream in streams.items()
            if stream is None and leader in active
        }
        failing = {leader for leader, looks in self._looks_without_stream.items() if looks >= LOOKS_BEFORE_PROBING}
        failing.update(broker_id for broker_id in self.unreachable if broker_id in active)
        self._has_lasting_failure = bool(failing)
        reopened = {
            leader
            for leader, stream in streams.items()
            if stream not in (None, 1, self._streams.get(leader)) and leader in active
        }
        self._streams = streams
        return failing | reopened

    def probed(self, results: Mapping[BrokerId, ProbeResult]) -> None:
        """Takes the results of the probes that have followed the last look, if there were any."""
        if not self._has_lasting_failure and ProbeResult.LOSES_LARGE_MESSAGES not in results.values():
            # A leader that has just accepted a stream and then misses one probe is probably only busy.
            results = {}
        self.reachable = [peer for peer, result in results.items() if result is ProbeResult.ANSWERED]
        self.unreachable = [peer for peer, result in results.items() if result is not ProbeResult.ANSWERED]
