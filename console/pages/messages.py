"""The records of a topic: search and export."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator, Mapping
from dataclasses import replace
from typing import Final

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import Route

from ...client.operations.field_filter import parse_filter
from ...client.operations.units import size_text
from ...client.structs import LATEST
from ...proto.errors import KafkaError
from ..records.contents import ShownRecord
from ..records.saved_files import FORMATS
from ..search import SECONDS_MAX, Limit, Query, Scanned, search
from ..site import OFFSETS_MS_MAX, admit_reader, render, time_ms_of, visit_of

_SHOWN_MAX: Final = 500
_EXPORTED_MAX: Final = 100_000
_STARTS: Final = ("newest", "oldest", "offset", "time")


def _query(topic: str, given: Mapping[str, str], limit_max: int) -> Query:
    """Reads a query from the fields of the search form.

    :raises ValueError: a field has something else than a number or a time, or the filter cannot be read
    """
    partition, at, before, limit = (given.get(name, "").strip() for name in ("partition", "at", "before", "limit"))
    start = given.get("start", _STARTS[0])
    if start == "time":
        at = str(time_ms_of(at))
    elif start != "offset":
        at = ""  # the form keeps what was typed for an earlier search
    elif not at:
        start = "oldest"
    for name, value in (("partition", partition), ("at", at), ("limit", limit)):
        if value and not value.isdecimal():
            raise ValueError(f"{name} must be a whole number, not {value!r}")
    return Query(
        topic=topic,
        partition=int(partition) if partition else None,
        start=start if start in _STARTS else _STARTS[0],
        at=int(at or 0),
        before_ms=time_ms_of(before) if before else None,
        text=given.get("text", ""),
        key=given.get("key") or None,
        limit=min(int(limit or 50), limit_max),
        fields=parse_filter(given.get("filter", ""), int(time.time() * 1000), is_utc=True),
    )


async def unreadable_partitions(request: Request, name: str) -> frozenset[int]:
    """Returns partitions of the topic that a search would have to wait for: they have no leader, or it cannot answer.

    :raises KafkaError: the topic does not exist, or the visitor may not see it
    """
    visit = visit_of(request)
    (topic,) = await visit.admin().describe_topics([name])
    led = {
        (name, partition.partition) for partition in topic.partitions
    } - await visit.workspace.watcher.without_leader()
    ends = await visit.admin().list_offsets(dict.fromkeys(led, LATEST), within_ms=OFFSETS_MS_MAX)
    return frozenset(partition.partition for partition in topic.partitions if (name, partition.partition) not in ends)


async def page(request: Request) -> Response:
    topic = request.path_params["topic"]
    scanned = Scanned()
    error = ""
    admit_reader(request)
    unreadable = await unreadable_partitions(request, topic)
    records: list[ShownRecord] = []
    query = Query(topic)
    workspace = visit_of(request).workspace
    try:
        query = replace(_query(topic, request.query_params, _SHOWN_MAX), without=unreadable)
        records = [record async for record in search(workspace.settings, query, scanned, workspace.contents)]
    except (KafkaError, ValueError) as refused:
        error = str(refused)
    records.sort(key=lambda record: (record.timestamp, record.offset), reverse=query.start == "newest")
    return render(
        request,
        "messages.html",
        topic=topic,
        query=query,
        given=request.query_params,
        records=records,
        scanned=scanned,
        has_more=scanned.limit is Limit.MATCHES,
        stop=_stop(scanned),
        error=error,
        warnings=sorted({warning for record in records for warning in record.warnings}),
        hides=workspace.contents.hides_in(topic),
        encodes=workspace.contents.encodes_in(topic),
    )


async def checked_query(request: Request, given: Mapping[str, str], limit_max: int) -> Query:
    """Validates the query up front, because a streamed response cannot turn into an error page once it has begun."""
    admit_reader(request)
    (topic,) = await visit_of(request).admin().describe_topics([request.path_params["topic"]])
    try:
        query = _query(topic.name, given, limit_max)
    except ValueError as error:
        raise HTTPException(400, str(error)) from None
    if query.partition is not None and query.partition >= len(topic.partitions):
        raise HTTPException(400, f"{topic.name} has no partition {query.partition}")
    return replace(query, without=await unreadable_partitions(request, topic.name))


async def export(request: Request) -> Response:
    """Returns the records that a search finds, as a file. If any may be missing, its last line says why."""
    kind = request.path_params["kind"]
    workspace = visit_of(request).workspace
    query = await checked_query(request, {**request.query_params, "limit": str(_EXPORTED_MAX)}, _EXPORTED_MAX)
    if (file_format := FORMATS.get(kind)) is None:
        raise HTTPException(404, f"Records can be saved as {' or '.join(f'.{suffix}' for suffix in FORMATS)}.")

    async def lines() -> AsyncIterator[bytes]:
        scanned = Scanned()
        yield file_format.heading
        try:
            async for record in search(workspace.settings, query, scanned, workspace.contents):
                yield file_format.line(record)
        except (KafkaError, ValueError) as error:
            yield file_format.last_line(str(error))
        else:
            if gaps := _gaps(query, scanned):
                yield file_format.last_line("; ".join(gaps))

    return StreamingResponse(
        lines(),
        media_type=file_format.media_type,
        headers={"Content-Disposition": f'attachment; filename="{query.topic}.{kind}"'},
    )


def _stop(scanned: Scanned) -> str:
    """Returns after how much the search has stopped, or "" if it has not run out of bytes or time."""
    if scanned.limit is Limit.BYTES:
        return f"reading {size_text(scanned.size_bytes)}"
    return f"{SECONDS_MAX:g} seconds" if scanned.limit is Limit.TIME else ""


def _gaps(query: Query, scanned: Scanned) -> list[str]:
    """Returns the reasons why a file may lack records."""
    gaps = []
    missing = f"{'older' if query.start == 'newest' else 'later'} records are missing, which klamm consume can save"
    if scanned.limit is Limit.MATCHES:
        gaps.append(f"the file is at its limit of {query.limit:,} records, so {missing}")
    elif stop := _stop(scanned):
        gaps.append(f"the search stopped after {stop}, so {missing}")
    if scanned.unsearched:
        reasons = "they are not JSON or not decoded, or a field cannot be compared"
        gaps.append(f"{scanned.unsearched:,} of the records could not be searched, as {reasons}")
    gaps += [note.rstrip(".") for note in scanned.filter.notes()]
    if query.without and query.partition in (None, *query.without):
        gaps.append(f"these partitions cannot be read now: {', '.join(map(str, sorted(query.without)))}")
    return gaps


_MESSAGES = "/topics/{topic}/messages"
ROUTES = [
    Route(_MESSAGES, page),
    Route(f"{_MESSAGES}.{{kind:str}}", export),
]
