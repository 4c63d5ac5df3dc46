"""The requests of a test, arranged for the rules, and what else the kit knows about the test."""

import math
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from heapq import merge
from typing import Any, Final, NamedTuple

from ...faults.seen_request import SeenPartition, SeenRequest
from ...proto.client_warnings.catalog import ClientWarning, WarningKind, warning_about

LATEST: Final = -1
EARLIEST: Final = -2
"""The timestamps with which ListOffsets asks for the end and the start of a log."""

DEAD_LETTERS: Final = re.compile(r"dlq|dlt|dead|error|fail|poison|reject|retry", re.IGNORECASE)

Place = tuple[str, int | None]
"""A topic and a partition."""


class BrokerFinding(NamedTuple):
    """What the rules of every broker have found. `facts` are the arguments of `warning_about`."""

    kind: WarningKind
    client: str
    library: str
    facts: dict[str, Any]


@dataclass(frozen=True, slots=True)
class Circumstances:
    """Facts about the test that the requests do not show."""

    findings: Sequence[BrokerFinding] = ()
    closed: frozenset[tuple[int, int]] = frozenset()
    """The broker and number of connections that are known to have ended while their broker ran."""
    last_signal: float = -math.inf
    """When the test last sent a signal to a process, on the clock of the requests."""


class Part(NamedTuple):
    """One partition of one request."""

    request: SeenRequest
    seen: SeenPartition

    @property
    def place(self) -> Place:
        return self.seen.topic, self.seen.partition

    @property
    def began(self) -> float:
        return self.request.began

    @property
    def client(self) -> str:
        return self.request.client

    @property
    def connection(self) -> tuple[int, int]:
        return self.request.broker, self.request.connection

    @property
    def error(self) -> str | None:
        """The error of this partition, or else that of the entire response."""
        if self.seen.error or not self.request.error:
            return self.seen.error
        return None if any(seen.error for seen in self.request.partitions) else self.request.error

    @property
    def succeeded(self) -> bool:
        """True if a response without an error has left the broker."""
        return self.request.outcome == "answered" and not self.error

    @property
    def offset(self) -> int:
        """The offset, or -1 if there is none."""
        return -1 if self.seen.offset is None else self.seen.offset

    @property
    def end(self) -> int:
        """The offset after the records that were produced or fetched."""
        return self.offset + self.seen.records

    @property
    def identity(self) -> int | None:
        """A value that is equal for a produced batch and its retries, even if they contain further records."""
        return self.seen.record_hashes[0] if self.seen.record_hashes else self.seen.checksum

    def warning(self, kind: WarningKind, **facts: Any) -> ClientWarning:
        """Returns a warning about the client of this request, with its topic, partition and group."""
        request = self.request
        known: dict[str, Any] = {"topic": self.seen.topic, "partition": self.seen.partition, "group": request.group}
        return warning_about(kind, request.client, request.library, **(known | facts))


class History:
    """The requests of a test, indexed for the rules. All lists are in the order in which the requests began."""

    def __init__(self, requests: Sequence[SeenRequest], circumstances: Circumstances) -> None:
        self.requests = requests
        self.circumstances = circumstances
        self._parts: dict[str, list[Part]] = defaultdict(list)
        self._first_write: dict[str, dict[str, float]] = defaultdict(dict)  # by client and topic
        self._last_dead_letter: dict[str, float] = {}
        for request in requests:
            self._parts[request.api] += [Part(request, seen) for seen in request.partitions]
        for batch in self._parts["Produce"]:
            if batch.succeeded:
                self._first_write[batch.client].setdefault(batch.seen.topic, batch.began)
                if DEAD_LETTERS.search(batch.seen.topic):
                    self._last_dead_letter[batch.client] = batch.began
        self._hit_clients = {request.client for request in requests if request.fault}

    def parts(self, *apis: str) -> Iterator[Part]:
        return merge(*(self._parts[api] for api in apis), key=lambda part: part.began)

    def by_client_and_place(self, *apis: str) -> Iterable[list[Part]]:
        """Returns one list for each client id and partition."""
        lists: dict[tuple[str, Place], list[Part]] = defaultdict(list)
        for part in self.parts(*apis):
            lists[part.client, part.place].append(part)
        return lists.values()

    def may_be_dead_lettered(self, refused: Part) -> bool:
        """Returns True if the client went on to write to a topic that it had not used before, or that is named like one
        for dead letters.
        """
        return self._last_dead_letter.get(refused.client, -math.inf) > refused.began or any(
            began > refused.began and topic != refused.seen.topic
            for topic, began in self._first_write[refused.client].items()
        )

    def was_hit(self, client: str) -> bool:
        """Returns True if a fault has hit a request with this client id."""
        return client in self._hit_clients

    def may_be_killed(self, first: SeenRequest) -> bool:
        """Returns True if the test may have ended the program after this request: by a signal, or by a fault."""
        return self.circumstances.last_signal >= first.began or self.was_hit(first.client)

    def are_closed(self, requests: Iterable[SeenRequest]) -> bool:
        """Returns True if all these requests came over connections that have ended."""
        return all((request.broker, request.connection) in self.circumstances.closed for request in requests)
