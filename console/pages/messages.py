"""The records of a topic: search, live tail and export."""

from __future__ import annotations

import csv
import io
import json
from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import Route

from ...client.structs import LATEST
from ...proto.errors import KafkaError
from ..records.contents import ShownRecord
from ..records.field_filter import parse_filter
from ..search import Query, Scanned, as_dict, search, tail
from ..site import OFFSETS_MS_MAX, admit_reader, encoded, fragment, render, time_ms_of, visit_of

_SHOWN_MAX: Final = 500
_EXPORTED_MAX: Final = 100_000
_INCOMPLETE: Final = "incomplete"
_STARTS: Final = ("newest", "oldest", "offset", "time")


def _query(topic: str, given: Mapping[str, str], limit_max: int) -> Query:
    """Reads a query from the fields of the search form.

    :raises ValueError: a field has something else than a number, or the filter cannot be read
    """
    partition, at, limit = (given.get(name, "").strip() for name in ("partition", "at", "limit"))
    start = given.get("start", _STARTS[0])
    if start == "time" and not at.isdecimal():
        at = str(time_ms_of(at))
    for name, value in (("partition", partition), ("at", at), ("limit", limit)):
        if value and not value.isdecimal():
            raise ValueError(f"{name} must be a whole number, not {value!r}")
    return Query(
        topic=topic,
        partition=int(partition) if partition else None,
        start=start if start in _STARTS else _STARTS[0],
        at=int(at or 0),
        text=given.get("text", ""),
        limit=min(int(limit or 50), limit_max),
        fields=parse_filter(given.get("filter", "")),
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
        records=records[: query.limit],
        scanned=scanned,
        error=error,
        warnings=sorted({warning for record in records for warning in record.warnings}),
        hides=workspace.contents.hides_in(topic),
        encodes=workspace.contents.encodes_in(topic),
    )


async def _checked_query(request: Request, given: Mapping[str, str], limit_max: int) -> Query:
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


async def live(request: Request) -> Response:
    """Streams server-sent events, each with the HTML of a new record."""
    query = await _checked_query(request, request.query_params, _SHOWN_MAX)
    workspace = visit_of(request).workspace

    async def lines() -> AsyncIterator[str]:
        yield ": connected\n\n"
        with suppress(KafkaError):  # the browser reconnects, and gets the error then
            async for record in tail(workspace.settings, query, workspace.contents):
                yield f"data: {json.dumps(fragment(request, 'record.html', record=record))}\n\n"

    return StreamingResponse(lines(), media_type="text/event-stream")


async def export(request: Request) -> Response:
    """Returns the records that a search finds, as a file. If any may be missing, its last line says why."""
    kind = request.path_params["kind"]
    workspace = visit_of(request).workspace
    query = await _checked_query(request, {**request.query_params, "limit": str(_EXPORTED_MAX)}, _EXPORTED_MAX)

    async def matches() -> AsyncIterator[ShownRecord | str]:
        scanned = Scanned()
        try:
            async for record in search(workspace.settings, query, scanned, workspace.contents):
                yield record
        except (KafkaError, ValueError) as error:
            yield str(error)
            return
        if not scanned.is_complete or scanned.leaves_out_older:
            yield "the file is at its record limit; export the rest from an offset or a time, or use klamm consume"
        elif query.without and query.partition in (None, *query.without):
            yield f"these partitions cannot be read now: {', '.join(map(str, sorted(query.without)))}"

    return StreamingResponse(
        _csv(matches()) if kind == "csv" else _json(matches()),
        media_type="text/csv" if kind == "csv" else "application/x-ndjson",
        headers={"Content-Disposition": f'attachment; filename="{query.topic}.{kind}"'},
    )


async def _json(records: AsyncIterator[ShownRecord | str]) -> AsyncIterator[str]:
    async for record in records:
        yield json.dumps({_INCOMPLETE: record} if isinstance(record, str) else as_dict(record)) + "\n"


async def _csv(records: AsyncIterator[ShownRecord | str]) -> AsyncIterator[bytes]:
    def line(*cells: object) -> bytes:
        text = io.StringIO()
        csv.writer(text).writerow([_harmless(str(cell)) for cell in cells])
        return encoded(text.getvalue())

    yield line("partition", "offset", "timestamp", "key", "value")
    async for record in records:
        if isinstance(record, str):
            yield line("", "", "", _INCOMPLETE, record)
            continue
        key, value = ("" if content is None else content.text for content in (record.key, record.value))
        yield line(record.partition, record.offset, record.timestamp, key, value)


def _harmless(cell: str) -> str:
    """Escapes a cell that begins like a formula, because a spreadsheet would run it."""
    return (
        f"'{cell}"
        if cell[:1] in ("=", "+", "@", "\t", "\r") or (cell[:1] == "-" and not cell[1:].isdecimal())
        else cell
    )


_MESSAGES = "/topics/{topic}/messages"
ROUTES = [
    Route(_MESSAGES, page),
    Route(f"{_MESSAGES}/live", live),
    Route(f"{_MESSAGES}.{{kind:str}}", export),
]
