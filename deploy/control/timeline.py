"""Formats the recorded requests as a short table, and explains why a fault has not fired."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from itertools import groupby
from typing import Final

from ...base.escaping import printable
from ...faults.fault_rule import BUCKET, RequestFilter, Selector
from ...faults.seen_request import SeenPartition, SeenRequest
from .fault_table import FaultStatus

EARLIER_FAULTS_MAX: Final = 5
"""This many lines with a fault are shown even if they are older than the rest."""
_PARTITIONS_MAX: Final = 3
_NAMES_MAX: Final = 5
_NOTABLE_SECONDS: Final = 0.25
_LOOKUPS: Final = frozenset(
    {"ApiVersions", "Metadata", "FindCoordinator", "SaslHandshake", "SaslAuthenticate", "GetAssociations"}
)
_CARRY_RECORDS: Final = frozenset({"Produce", "Fetch", "ShareFetch"})
_FETCHES: Final = ("Fetch", "ShareFetch")
_OUTCOMES: Final = {
    "pending": "not answered yet",
    "unanswered": "no response",
    "request_lost": "request lost",
    "response_lost": "response lost",
}


def timeline(requests: Sequence[SeenRequest], last: int) -> str:
    """Returns a table of the `last` things that happened.

    Equal requests in a row share a line. Those that only keep a client connected are left out, unless they failed or
    were hit.
    """
    runs = [list(run) for _, run in groupby((request for request in requests if not is_background(request)), _kind)]
    earlier = runs[: max(0, len(runs) - last)]
    recent = runs[max(0, len(runs) - last) :]
    hit = [run for run in earlier if run[0].fault][:EARLIER_FAULTS_MAX]
    rows = [_row(run, requests[0].began) for run in (*hit, *recent)]
    lines = _table([("seconds", "broker", "client", "request"), *rows]) if rows else []
    if hit and rows[len(hit) :]:
        lines.insert(1 + len(hit), "...")
    left_out = {
        "earlier requests": sum(map(len, earlier)) - sum(map(len, hit)),
        "empty fetches, heartbeats and lookups": len(requests) - sum(map(len, runs)),
    }
    if any(left_out.values()):
        lines.append("Not shown: " + "; ".join(f"{what}: {count}" for what, count in left_out.items() if count))
    return "\n".join(lines)


def line_of(request: SeenRequest, start: float) -> str:
    """Formats one request as a line of the table, for output that follows requests live. Times count from `start`."""
    seconds, broker, client, words = _row([request], start)
    return f"{seconds:>8}  {broker}  {client:<16}  {words}"


def why_not_hit(status: FaultStatus, requests: Sequence[SeenRequest]) -> str:
    """Describes what the brokers have seen instead of the request that a fault is waiting for."""
    selector = status.rule.selector
    if status.matched:
        return f"{_count(status.matched, 'request')} matched, and {status.hits or 'none'} hit"
    if selector.api == BUCKET:
        return "no broker has made such a call to the bucket; topic.move_to_bucket() puts records there"
    if any(map(selector.matches, requests)):
        return "the matching requests came before the fault was added, or their responses cannot have this error"
    similar = [request for request in requests if selector.api in (None, request.api)]
    if not similar and selector.api == "OffsetCommit" and any(request.api == "TxnOffsetCommit" for request in requests):
        return "no OffsetCommit request came; a transaction commits its offsets with TxnOffsetCommit, so aim at that"
    if (
        not similar
        and selector.api == "ShareAcknowledge"
        and any(_outcomes(request.partitions) for request in requests)
    ):
        return "no ShareAcknowledge request came; the client sends its acknowledgements with ShareFetch, so aim at that"
    if not similar:
        return f"no {selector.api or 'single'} request came" + _listed(
            "; there were ", [request.api for request in requests]
        )
    for name in RequestFilter.__annotations__:
        wanted = getattr(selector, name)
        if wanted is not None and not any(map(replace(Selector(), **{name: wanted}).matches, similar)):
            parts = [part for request in similar for part in request.partitions]
            holders = parts if name in ("topic", "partition") else similar
            seen_values = [repr(value) for holder in holders if (value := getattr(holder, name)) is not None]
            return f"no {selector.api or 'single'} request had {name}={wanted!r}" + _listed("; they had ", seen_values)
    return "no request matched all parts of the selector at once"


def _listed(before: str, names: Sequence[str]) -> str:
    common = [name for name, _ in Counter(names).most_common(_NAMES_MAX + 1)]
    return before + ", ".join(common[:_NAMES_MAX]) + (", ..." if common[_NAMES_MAX:] else "") if common else ""


def is_background(request: SeenRequest) -> bool:
    """Returns True if the request only keeps a client connected."""
    if request.fault:
        return False
    if request.error:
        return request.error == "MEMBER_ID_REQUIRED"  # the first step of every join
    return request.is_routine or request.api in _LOOKUPS


def _kind(request: SeenRequest) -> object:
    partitions = [(part.topic, part.partition, part.error, _outcomes([part])) for part in _notable(request)]
    about = request.group, request.member_id, request.transactional_id, request.committed, request.membership
    sent = request.client, request.broker, request.api, request.subject
    return sent, partitions, about, request.error, request.fault, request.outcome


def _notable(request: SeenRequest) -> Sequence[SeenPartition]:
    """Returns the partitions that are worth showing. A fetch names all partitions of its consumer, and most have no
    records.
    """
    if request.api not in _FETCHES:
        return request.partitions
    return [
        part for part in request.partitions if part.records or part.error or part.acknowledged
    ] or request.partitions


def _row(run: Sequence[SeenRequest], start: float) -> tuple[str, ...]:
    first, last = run[0], run[-1]
    words = [last.api, *_subjects(run)]
    if len(run) > 1:
        words.append(f"({len(run)} requests)")
    results = [last.error, None if last.acks == 0 and last.outcome == "unanswered" else _OUTCOMES.get(last.outcome)]
    seconds = max((request.answered or 0) - request.began for request in run)
    if seconds >= _NOTABLE_SECONDS and (last.api not in _FETCHES or last.fault):  # a fetch waits for records
        results.append(f"took {seconds:.1f} s")
    if any(results):
        words.append("-> " + ", ".join(filter(None, results)))
    if last.fault:
        words.append(f"<== {last.fault}")
    return (
        f"{first.began - start:.3f}",
        "registry" if last.is_for_registry else str(last.broker),
        printable(last.client),
        printable(" ".join(words)),
    )


def _subjects(run: Sequence[SeenRequest]) -> list[str]:
    last = run[-1]
    if last.subject is not None:
        return [last.subject]
    words = [f"{name}={value}" for name, value in (("group", last.group), ("id", last.transactional_id)) if value]
    if last.committed is not None:
        words.append("commit" if last.committed else "abort")
    if last.membership is not None:
        words.append(last.membership)
    parts = [_partition(last.api, same) for same in zip(*map(_notable, run), strict=True)]
    if len(parts) > _PARTITIONS_MAX:
        parts[_PARTITIONS_MAX:] = [f"{len(parts) - _PARTITIONS_MAX} more"]
    return [*words, ", ".join(parts)] if parts else words


def _partition(api: str, same: Sequence[SeenPartition]) -> str:
    """Describes one partition in the requests of a line."""
    first, last = same[0], same[-1]
    name = last.topic if last.partition is None else f"{last.topic}-{last.partition}"
    records = sum(part.records for part in same)
    for outcome in _outcomes(same):
        count = sum(end - start + 1 for part in same for start, end, kind in part.acknowledged if kind == outcome)
        name += f" {outcome} {count}"
    if api in _CARRY_RECORDS and records:
        return f"{name} {_count(records, 'record')}" + ("" if first.offset is None else f" at {first.offset}")
    return name if last.offset is None else f"{name} at {last.offset}"


def _outcomes(partitions: Sequence[SeenPartition]) -> list[str]:
    return sorted({outcome for partition in partitions for *_, outcome in partition.acknowledged})


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}{'' if number == 1 else 's'}"


def _table(rows: Sequence[tuple[str, ...]]) -> list[str]:
    seconds, broker, client = (max(len(row[column]) for row in rows) for column in range(3))
    return [f"{row[0]:>{seconds}}  {row[1]:>{broker}}  {row[2]:<{client}}  {row[3]}" for row in rows]
