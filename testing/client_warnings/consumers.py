"""Finds mistakes in where consumers begin to read, and in how they end."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Final

from ...faults.seen_request import SeenRequest
from ...proto.client_warnings.catalog import ClientWarning, WarningKind, warning_about
from ...proto.client_warnings.libraries import Library, recognize
from .history import EARLIEST, LATEST, History, Part

_READING: Final = ("OffsetFetch", "ListOffsets", "Fetch", "OffsetCommit")
_JOINS: Final = ("JoinGroup", "ConsumerGroupHeartbeat")
_OF_MEMBERS: Final = (*_JOINS, "SyncGroup", "Heartbeat", "LeaveGroup", "OffsetCommit")
_OUT_OF_RANGE: Final = "OFFSET_OUT_OF_RANGE"
_RESETS_MAX: Final = 20
"""The most resets that are examined for each client and partition. Each takes a pass over the later requests."""


def records_skipped(history: History) -> Iterator[ClientWarning]:
    """Finds consumers that start at the end of a log and so skip records.

    Programs also ask for the end of a log to show a lag, and for a group's offsets without being its consumer. So the
    warning needs a client that fetches at the end, and never fetches what it has skipped. The client must also belong
    to the group, or have asked for an offset that is out of range: a tail without a group starts at the end on purpose.
    """
    members = {
        (request.client, request.group) for request in history.requests if request.api in (*_JOINS, "OffsetCommit")
    }
    for parts in history.by_client_and_place(*_READING):
        group: str | None = None
        first_wanted: int | None = None  # set while the consumer has no position
        is_out_of_range = False
        tries = 0
        for at, part in enumerate(parts):
            api = part.request.api
            is_member = (part.client, group) in members
            if api == "OffsetFetch" and part.succeeded:
                group = part.request.group
                first_wanted = 0 if part.seen.offset is None else None
            elif api == "Fetch" and part.error == _OUT_OF_RANGE:
                first_wanted = part.offset
                is_out_of_range = True
            elif api == "Fetch" and part.succeeded:
                first_wanted = None
                is_out_of_range = False
            elif first_wanted is not None and _is_reset(part, LATEST) and (is_member or is_out_of_range):
                first = max(first_wanted, part.seen.log_start_offset or 0)
                tries += 1
                if first < part.offset and tries <= _RESETS_MAX and _reads_only_from(part.offset, parts[at:]):
                    of_group = "" if group is None else f" of group {group!r}"
                    last = part.offset - 1
                    yield part.warning(
                        WarningKind.RECORDS_SKIPPED, group=group, of_group=of_group, first=first, last=last
                    )
                    break


def _is_reset(part: Part, *timestamps: int) -> bool:
    return part.request.api == "ListOffsets" and part.succeeded and part.seen.timestamp in timestamps


def _reads_only_from(offset: int, parts: Sequence[Part]) -> bool:
    fetched = [part.offset for part in parts if part.request.api == "Fetch" and part.error != _OUT_OF_RANGE]
    return bool(fetched) and min(fetched) == offset


def reset_after_refused_offset_fetch(history: History) -> Iterator[ClientWarning]:
    """Finds consumers that reset their position because an OffsetFetch was refused.

    While a consumer waits to ask again, another client with its id may look up offsets and read. So the warning needs a
    consumer that does not ask again, or commits before it does. A reset that neither loses nor repeats records does not
    count.
    """
    for parts in history.by_client_and_place(*_READING):
        refusals = [at for at, part in enumerate(parts) if part.request.api == "OffsetFetch" and part.error]
        for at in refusals[-_RESETS_MAX:]:
            refused = parts[at]
            group = parts[at].request.group
            later = list(takewhile(lambda part: part.request.api != "OffsetFetch", parts[at + 1 :]))
            reset = next((part for part in later if _is_reset(part, LATEST, EARLIEST)), None)
            if reset is None or not any(part.request.api == "Fetch" and part.offset == reset.offset for part in later):
                continue
            has_committed = any(part.request.api == "OffsetCommit" and part.request.group == group for part in later)
            # aiokafka is known to do this, and does not name its software.
            is_suspect = recognize(refused.request.library, refused.client) in (Library.AIOKAFKA, Library.UNKNOWN)
            has_given_up = is_suspect and at + 1 + len(later) == len(parts)
            if (has_committed or has_given_up) and reset.offset != _right_offset(history, refused, reset):
                kind = WarningKind.RESET_AFTER_REFUSED_OFFSET_FETCH
                yield refused.warning(kind, error=refused.error, offset=reset.offset)
                break


def _right_offset(history: History, refused: Part, reset: Part) -> int | None:
    """Returns the group's last commit before the refusal, or else the start of the log."""
    commits = [
        part.offset
        for part in history.parts("OffsetCommit", "TxnOffsetCommit")
        if (part.request.group, part.place) == (refused.request.group, refused.place)
        and part.began < refused.began
        and not part.error
    ]
    return commits[-1] if commits else reset.seen.log_start_offset


def unused_commits(history: History) -> Iterator[ClientWarning]:
    """Finds consumers that commit, but start from the beginning again after a restart.

    Other consumers with the same id may read from the start, and so may one that was told that there is no offset. So
    the warning needs a new run that commits in the same group while all its fetches go back to the start, more often
    than brokers told it to.
    """
    for parts in history.by_client_and_place(*_READING):
        starts = {0, *(part.offset for part in parts if _is_reset(part, EARLIEST))}
        excuses = sum(_sends_to_start(part, starts) for part in parts)
        known: set[tuple[int, int]] = set()  # connections that have fetched
        commits: dict[str | None, Part] = {}
        restart: Part | None = None
        before: dict[str | None, Part] = {}  # the commits at the time of the restart
        for part in parts:
            if part.request.api == "Fetch" and part.succeeded:
                if part.connection not in known and part.offset in starts and part.seen.records:
                    excuses -= 1
                    restart = part if excuses < 0 else None
                    before = dict(commits)
                elif restart is not None and part.connection != restart.connection:
                    restart = None
                known.add(part.connection)
            elif part.request.api == "OffsetCommit" and part.succeeded:
                last = before.get(part.request.group)
                if restart and last and last.offset > restart.offset and _is_new_run(part, last, history):
                    yield part.warning(WarningKind.UNUSED_COMMITS, offset=last.offset)
                    break
                commits[part.request.group] = part


def _sends_to_start(part: Part, starts: set[int]) -> bool:
    if part.request.api == "OffsetFetch":
        return part.seen.offset is None or part.offset in starts
    return part.request.api == "Fetch" and part.error == _OUT_OF_RANGE


def _is_new_run(commit: Part, last: Part, history: History) -> bool:
    if commit.request.member_id or last.request.member_id:
        return bool(commit.request.member_id and last.request.member_id) and (
            commit.request.member_id != last.request.member_id
        )
    return commit.connection != last.connection and not history.was_hit(commit.client)


def no_leave_group(history: History) -> Iterator[ClientWarning]:
    """Finds members that end without leaving their group.

    A static member need not leave, and a killed one cannot. A member that was replaced is assumed to have been killed.
    """
    members: dict[tuple[str, str], list[SeenRequest]] = defaultdict(list)
    last_error: dict[str | None, float] = {}
    for request in history.requests:
        if request.error and request.error != "MEMBER_ID_REQUIRED":
            last_error[request.group] = request.began
        if request.group and request.member_id and request.api in _OF_MEMBERS:
            members[request.group, request.member_id].append(request)
    newest = {group: requests[0].began for (group, _), requests in members.items()}
    for (group, _), requests in members.items():
        first, last = requests[0], requests[-1]
        if any(
            request.api == "LeaveGroup" or request.membership == "leave" or request.group_instance_id
            for request in requests
        ):
            continue
        was_settled = last.api != "JoinGroup" and last.outcome == "answered" and last_error.get(group, 0) < last.began
        is_replaced = newest[group] > last.began
        if was_settled and not is_replaced and history.are_closed(requests) and not history.may_be_killed(first):
            yield warning_about(WarningKind.NO_LEAVE_GROUP, last.client, last.library, group=group)
