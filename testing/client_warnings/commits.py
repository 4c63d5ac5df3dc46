"""Finds consumers that commit the wrong offset, or commit too often."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from ...proto.client_warnings.catalog import ClientWarning, WarningKind
from .history import History, Part, Place

SINGLE_COMMITS_MIN: Final = 100
_COMMITS: Final = ("OffsetCommit", "TxnOffsetCommit")


def commit_beyond_fetched(history: History) -> Iterator[ClientWarning]:
    """Finds members that commit an offset beyond anything that they have fetched.

    A consumer may commit the position of a reset or a seek, and an operator may commit anything. So the warning needs a
    member's commit of an offset that no broker has told it, and that is beyond all fetches of the partition, even later
    ones.
    """
    fetched: dict[tuple[str | None, Place], int] = {}  # by client id; None: by any client
    for fetch in history.parts("Fetch"):
        for key in ((fetch.client, fetch.place), (None, fetch.place)):
            if fetch.error != "OFFSET_OUT_OF_RANGE":
                fetched[key] = max(fetched.get(key, 0), fetch.end)
    given: set[tuple[Place, int]] = set()
    for part in history.parts("OffsetFetch", "ListOffsets", "Fetch", *_COMMITS):
        if part.request.api not in _COMMITS:
            given.add((part.place, part.offset))
        elif part.succeeded and (part.place, part.offset) not in given:
            by_producer = part.request.api == "TxnOffsetCommit"
            end = fetched.get((None if by_producer else part.client, part.place))
            if end is not None and part.offset > end and (by_producer or part.request.member_id):
                yield part.warning(WarningKind.COMMIT_BEYOND_FETCHED, offset=part.offset, fetched=end)


def commit_of_last_offset(history: History) -> Iterator[ClientWarning]:
    """Finds groups that commit the offset of the last record instead of the next one.

    A correct consumer may stop one record before the end, and the last offset may be a transaction marker. So the
    warning needs a group that never commits the end of a fetch, and is one short repeatedly or from its first record
    on.
    """
    fetches: dict[Place, list[Part]] = defaultdict(list)
    for fetch in history.parts("Fetch"):
        if fetch.succeeded and fetch.seen.records:
            fetches[fetch.place].append(fetch)
    groups: dict[str | None, dict[Place, list[Part]]] = defaultdict(lambda: defaultdict(list))
    for commit in history.parts(*_COMMITS):
        if commit.succeeded and fetches[commit.place]:
            groups[commit.request.group][commit.place].append(commit)
    for places in groups.values():
        evidence = [(_short_commits(commits, fetches[place]), commits[-1]) for place, commits in places.items()]
        if all(count is not None for count, _ in evidence) and sum(count or 0 for count, _ in evidence) >= 2:
            last = next(commit for count, commit in evidence if count)
            yield last.warning(WarningKind.COMMIT_OF_LAST_OFFSET, offset=last.offset)


def _short_commits(commits: Sequence[Part], fetches: Sequence[Part]) -> int | None:
    """Counts the signs of this mistake in one partition. Returns None if there is evidence against it."""
    if any(fetch.seen.ends_with_marker for fetch in fetches):
        return 0
    start = fetches[0].offset
    ends = {fetch.end for fetch in fetches}
    offsets = list(dict.fromkeys(commit.offset for commit in commits))
    if offsets == [start]:
        return 0
    # A consumer that commits each record passes the ends of earlier fetches, but never reaches the last one.
    is_each_record = offsets == list(range(offsets[0], offsets[-1] + 1))
    if offsets[-1] != max(ends) - 1 or (not is_each_record and ends.intersection(offsets)):
        return None
    if not is_each_record:
        return sum(offset + 1 in ends for offset in offsets if offset > start)
    if len(offsets) == 1:
        return int(offsets[0] > start + 1)
    if offsets[0] > start:
        return None  # its first commit was right
    first = commits[0]
    is_first_record = first.offset == start and first.began > fetches[0].began and len(first.request.partitions) == 1
    return 2 if is_first_record and len(offsets) > 2 else 0


def commit_per_record(history: History) -> Iterator[ClientWarning]:
    """Finds consumers that commit after each record.

    A consumer that receives its records one by one has no choice, so the warning needs further records to have been
    waiting.
    """
    fetched: dict[tuple[str, Place], int] = {}
    committed: dict[tuple[str | None, Place], int] = {}
    series: dict[tuple[str, str | None], int] = defaultdict(int)
    for request in history.requests:
        if request.api not in ("Fetch", "OffsetCommit") or request.outcome != "answered" or request.error:
            continue
        parts = [Part(request, seen) for seen in request.partitions]
        if request.api == "Fetch":
            fetched.update({(part.client, part.place): part.end for part in parts})
            continue
        steps = [(part.offset - committed.get((request.group, part.place), 0), part) for part in parts]
        moved = [(step, part) for step, part in steps if step]
        committed.update({(request.group, part.place): part.offset for part in parts})
        key = request.client, request.group
        if [step for step, _ in moved] == [1]:
            commit = moved[0][1]
            series[key] += commit.offset < fetched.get((request.client, commit.place), 0)
            if series[key] >= SINGLE_COMMITS_MIN:
                yield commit.warning(WarningKind.COMMIT_PER_RECORD, topic=None, count=SINGLE_COMMITS_MIN)
                series[key] = 0
        elif moved:
            series[key] = 0
