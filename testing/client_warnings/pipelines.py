"""Finds programs that commit their input before the records that they have written are safe, or apart from them.

A broker does not know which input a record was made of. But if a program has committed everything that it had fetched
when it sent a record, it has also committed the input of that record. What remains to be shown is that the record has
an input at all: see `_Program.is_output`.
"""

import math
from bisect import bisect_left, bisect_right
from collections import defaultdict, deque
from collections.abc import Hashable, Iterator
from typing import Final, NamedTuple

from ...faults.seen_request import SeenRequest
from ...proto.client_warnings.catalog import ClientWarning, WarningKind
from ...proto.client_warnings.libraries import is_default_client_id, recognize
from .history import DEAD_LETTERS, History, Part, Place

_TIMESTAMP_STEP: Final = 0.001
_COMMITS_MAX: Final = 50
"""The most commits that are examined for each batch that is never acknowledged."""
_SUSPECTS_MAX: Final = 50
"""The most suspicious batches that are examined for one program. Each takes a pass over its requests."""


class _Commit(NamedTuple):
    """A commit that has finished the records of at least one fetch."""

    request: SeenRequest
    first_fetched: float  # when the earliest of those fetches was answered
    unfinished: dict[str, float]  # for each topic, when the earliest fetch that is still uncommitted was answered
    records: int  # how many the program has committed by now


def commit_before_delivery(history: History) -> Iterator[ClientWarning]:
    """Finds commits that come before the delivery of their output, and also `commit_after_refused_produce`."""
    programs: dict[Hashable, _Program] = defaultdict(_Program)
    for part in history.parts("Fetch", "Produce"):
        programs[_program_of(part.request)].add(part)
    for request in history.requests:
        if request.api == "OffsetCommit" and request.outcome == "answered" and not request.error:
            programs[_program_of(request)].commits.append(request)
    for program in programs.values():
        if program.commits and program.batches:
            yield from program.warnings()


def output_outside_transaction(history: History) -> Iterator[ClientWarning]:
    """Finds programs whose transactions hold only offsets, while another producer of theirs writes the results.

    Logs and metrics may be written outside on purpose, so a topic counts only if it got one record for each input.
    """
    programs: dict[Hashable, list[Part]] = defaultdict(list)
    for part in history.parts("TxnOffsetCommit", "Produce"):
        if part.request.api != "Produce" or not DEAD_LETTERS.search(part.seen.topic):
            programs[_program_of(part.request)].append(part)
    for parts in programs.values():
        commits = {part.place: part for part in parts if part.request.api != "Produce" and part.succeeded}
        batches = [part for part in parts if part.request.api == "Produce"]
        if not commits or any(batch.request.transactional_id for batch in batches):
            continue
        fetches = [fetch for fetch in history.parts("Fetch") if fetch.place in commits and fetch.seen.records]
        starts = {fetch.place: fetch.offset for fetch in reversed(fetches)}
        committed = sum(commits[place].offset - start for place, start in starts.items())
        fetched = sum(fetch.seen.records for fetch in fetches)
        request = next(iter(commits.values())).request
        for topic in sorted({batch.seen.topic for batch in batches} - {topic for topic, _ in commits}):
            written = [batch for batch in batches if batch.seen.topic == topic]
            count = sum({batch.identity: batch.seen.records for batch in written}.values())
            is_one_for_each = is_default_client_id(request.client) < committed <= count <= fetched
            if is_one_for_each and _answered(fetches[0]) < written[0].began:
                about = Part(request, written[0].seen)
                yield about.warning(WarningKind.OUTPUT_OUTSIDE_TRANSACTION, transactional_id=request.transactional_id)


def _program_of(request: SeenRequest) -> Hashable:
    """Returns the program of a client id. Some libraries give producers and consumers different default ids."""
    return recognize(request.library, request.client) if is_default_client_id(request.client) else request.client


class _Program:
    """The requests of one client id, which may be several processes."""

    def __init__(self) -> None:
        self.fetches: list[Part] = []
        self.batches: list[Part] = []
        self.commits: list[SeenRequest] = []
        self._acknowledged: dict[int | None, float] = {}  # when, by the hash of a record
        self._ends: dict[Place, int] = {}
        self._rewinds: list[Part] = []  # fetches of records that were fetched before

    def add(self, part: Part) -> None:
        request = part.request
        if request.api == "Fetch":
            if part.succeeded and part.seen.records:
                self.fetches.append(part)
                if part.offset < self._ends.get(part.place, 0):
                    self._rewinds.append(part)
                self._ends[part.place] = part.end
        elif request.acks and not request.transactional_id:
            self.batches.append(part)
            if part.succeeded or part.error == "DUPLICATE_SEQUENCE_NUMBER":
                for record in (*part.seen.record_hashes, part.seen.checksum):
                    self._acknowledged.setdefault(record, _answered(part))

    def warnings(self) -> Iterator[ClientWarning]:
        commits = list(self._finishing_commits())
        times = [commit.request.began for commit in commits]
        inputs = {(commit.group, seen.topic) for commit in self.commits for seen in commit.partitions}
        doubts = 0
        for batch in self.batches:
            # Of the commits made while the batch waited in the producer, only the last can have covered all input.
            after = bisect_right(times, batch.began)
            first = max(after - 1, bisect_left(times, _queued(batch)))
            last = min(after + _COMMITS_MAX, bisect_left(times, self._acknowledged_at(batch)))
            commit = next((commits[at] for at in range(first, last) if _covers(commits[at], batch)), None)
            if commit is None or (commit.request.group, batch.seen.topic) in inputs:
                continue
            doubts += 1
            if doubts > _SUSPECTS_MAX:
                return
            if not self._is_done_again(batch, commit) and self.is_output(batch, commit):
                yield self._warning(batch, commit.request)

    def _acknowledged_at(self, batch: Part) -> float:
        return self._acknowledged.get(batch.identity, math.inf)

    def _finishing_commits(self) -> Iterator[_Commit]:
        waiting: dict[Place, deque[Part]] = defaultdict(deque)
        for fetch in self.fetches:
            waiting[fetch.place].append(fetch)
        counted: dict[Place, int] = {}
        records = 0
        for request in self.commits:
            finished = []
            for commit in (Part(request, seen) for seen in request.partitions):
                queue = waiting[commit.place]
                while queue and _answered(queue[0]) <= request.began and _last_record(queue[0]) < commit.offset:
                    fetch = queue.popleft()
                    finished.append(_answered(fetch))
                    records += max(0, fetch.end - counted.get(fetch.place, fetch.offset))
                    counted[fetch.place] = max(fetch.end, counted.get(fetch.place, 0))
            if finished:
                unfinished: dict[str, float] = {}
                for (topic, _), queue in waiting.items():
                    if queue:
                        unfinished[topic] = min(unfinished.get(topic, math.inf), _answered(queue[0]))
                yield _Commit(request, min(finished), unfinished, records)

    def _is_done_again(self, batch: Part, commit: _Commit) -> bool:
        """Returns True if the program has gone back in its input since it sent the batch, as after a restart."""
        topic = batch.seen.topic
        queued = _queued(batch)
        return any(
            rewind.seen.topic != topic and queued < _answered(rewind) < commit.request.began for rewind in self._rewinds
        )

    def is_output(self, batch: Part, commit: _Commit) -> bool:
        """Returns True if the batch was made of the committed input, and nothing else has taken its place.

        The sign is that the program wrote one record to the topic for each that it had read. Less is needed if the
        program has an id of its own, and the batch is refused or hit by a fault, and is the last that it wrote.
        """
        topic = batch.seen.topic
        began = commit.request.began
        until = min((time for name, time in commit.unfinished.items() if name != topic), default=math.inf)
        written = [other for other in self.batches if other.seen.topic == topic and other.began < max(until, began)]
        if written[0].began < min(_answered(fetch) for fetch in self.fetches):
            return False
        later = [other for other in self.batches if batch.began < other.began and self._acknowledged_at(other) <= began]
        if batch.request.outcome != "pending" and not batch.succeeded:
            keys = set(batch.seen.key_hashes)
            if any(other.seen.topic != topic or keys.intersection(other.seen.key_hashes) for other in later):
                return False
        is_anonymous = is_default_client_id(batch.client)
        if not is_anonymous and not later and (batch.request.fault or batch.error):
            return True
        count = sum({other.identity: other.seen.records for other in written}.values())
        return count == commit.records and count > is_anonymous

    def _warning(self, batch: Part, commit: SeenRequest) -> ClientWarning:
        about = Part(commit, batch.seen)
        if batch.error and _answered(batch) <= commit.began and self._acknowledged_at(batch) == math.inf:
            return about.warning(WarningKind.COMMIT_AFTER_REFUSED_PRODUCE, error=batch.error)
        return about.warning(WarningKind.COMMIT_BEFORE_DELIVERY)


def _covers(commit: _Commit, batch: Part) -> bool:
    """Returns True if the commit covers all input that was read before the batch.

    Reading the output topic does not count as input.
    """
    sent = batch.began
    if sent > commit.request.began:
        sent = _queued(batch) + _TIMESTAMP_STEP  # timestamps are rounded down
        if sent > (commit.request.answered or 0):
            return False  # the program may have waited for the commit, as it may if it has an outbox
    return commit.first_fetched <= sent and all(
        time > batch.began for topic, time in commit.unfinished.items() if topic != batch.seen.topic
    )


def _queued(batch: Part) -> float:
    """Returns when the program gave the first record to its producer, if the record has no timestamp of its own."""
    return batch.began if batch.seen.created is None else min(batch.seen.created, batch.began)


def _answered(part: Part) -> float:
    return math.inf if part.request.answered is None else part.request.answered


def _last_record(fetch: Part) -> int:
    return fetch.end - (2 if fetch.seen.ends_with_marker else 1)
