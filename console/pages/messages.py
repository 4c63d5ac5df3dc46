"""The records of a topic: search and export."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import Route

from ...base.units import size_text
from ...client.structs import LATEST, TopicInfo
from ...proto.errors import KafkaError
from ..position import Position
from ..records.contents import ShownRecord
from ..records.saved_files import FORMATS
from ..search import SECONDS_MAX, Limit, Query, Scanned, search
from ..site import OFFSETS_MS_MAX, admit_reader, render, visit_of
from .search_form import PAGE_SIZES, checked_query, is_newest_first, query_of, search_address

_EXPORTED_MAX: Final = 100_000


@dataclass(frozen=True, slots=True)
class _Results:
    """One page of a search. It has every match between the positions `older` and `newer`."""

    query: Query
    scanned: Scanned = field(default_factory=Scanned)
    records: list[ShownRecord] = field(default_factory=list)
    older: Position | None = None
    newer: Position | None = None
    has_older: bool = False
    has_newer: bool = False


async def described_topic(request: Request) -> TopicInfo:
    """Returns the topic in the address.

    :raises KafkaError: the topic does not exist, or the visitor may not see it
    """
    (topic,) = await visit_of(request).admin().describe_topics([request.path_params["topic"]])
    return topic


async def readable_ends(request: Request, topic: TopicInfo) -> dict[int, int]:
    """Returns where the partitions end, except for those that have no leader, or whose leader cannot answer."""
    visit = visit_of(request)
    led = {(topic.name, partition.partition) for partition in topic.partitions}
    led -= await visit.workspace.watcher.without_leader()
    ends = await visit.admin().list_offsets(dict.fromkeys(led, LATEST), within_ms=OFFSETS_MS_MAX)
    return {name.partition: end.offset for name, end in ends.items() if end is not None}


def without_end(topic: TopicInfo, ends: Mapping[int, int]) -> frozenset[int]:
    """Returns the partitions that a search would have to wait for, from the result of `readable_ends`."""
    return frozenset(partition.partition for partition in topic.partitions) - frozenset(ends)


async def unreadable_partitions(request: Request, name: str) -> frozenset[int]:
    """Returns the partitions of a topic that a search would have to wait for.

    :raises KafkaError: the topic does not exist, or the visitor may not see it
    """
    (topic,) = await visit_of(request).admin().describe_topics([name])
    return without_end(topic, await readable_ends(request, topic))


def in_order(records: Iterable[ShownRecord], newest_first: bool) -> list[ShownRecord]:
    """Sorts the records of one page by time."""
    return sorted(records, key=lambda record: (record.timestamp, record.offset), reverse=newest_first)


async def page(request: Request) -> Response:
    admit_reader(request)
    topic = await described_topic(request)
    given = request.query_params
    contents = visit_of(request).workspace.contents
    error = ""
    try:
        results = await _results(request, topic)
    except (KafkaError, ValueError) as refused:
        results = _Results(Query(topic.name))
        error = str(refused)
    has_paged_back = bool(given.get("newer_than" if is_newest_first(given) else "older_than"))
    return await asyncio.to_thread(  # it takes a while to find the matches in large values
        render,
        request,
        "messages.html",
        topic=topic.name,
        results=results,
        query=results.query,
        scanned=results.scanned,
        records=in_order(results.records, is_newest_first(given)),
        given=given,
        is_newest_first=is_newest_first(given),
        address=partial(search_address, given),
        page_sizes=PAGE_SIZES,
        has_more=results.scanned.limit is Limit.MATCHES or has_paged_back,
        stop=_stop(results.scanned),
        error=error,
        warnings=sorted({warning for record in results.records for warning in record.warnings}),
        hides=contents.hides_in(topic.name),
        encodes=contents.encodes_in(topic.name),
    )


async def _results(request: Request, topic: TopicInfo) -> _Results:
    """Reads the first page of a search, or the one that `?older_than=` or `?newer_than=` asks for."""
    given = request.query_params
    query = query_of(topic, given)
    position = Position.at_time(topic, int(time.time() * 1000) if query.start == "newest" else 0)
    if text := given.get("older_than") or given.get("newer_than"):
        position = Position.parse(text)
        if position.topic_id != topic.topic_id.hex:
            raise ValueError(f"{topic.name} was deleted and created again, so this page is gone; search again")
        query = replace(query, position=position, start="newest" if given.get("older_than") else "oldest")
    query = replace(query, without=without_end(topic, await readable_ends(request, topic)))
    workspace = visit_of(request).workspace
    scanned = Scanned()
    records = [record async for record in search(workspace.settings, query, scanned, workspace.contents)]
    older, newer = (scanned.reached, scanned.began) if query.start == "newest" else (scanned.began, scanned.reached)
    return _Results(
        query,
        scanned,
        records,
        older=position.moved(older),
        newer=position.moved(newer),
        has_older=scanned.offsets_before(older) > 0,
        has_newer=scanned.offsets_after(newer) > 0,
    )


async def export(request: Request) -> Response:
    """Returns the records that a search finds, as a file. If any may be missing, its last line says why."""
    kind = request.path_params["kind"]
    workspace = visit_of(request).workspace
    admit_reader(request)
    topic = await described_topic(request)
    query = checked_query(request, topic, _EXPORTED_MAX)  # a streamed response cannot turn into an error page
    query = replace(query, without=without_end(topic, await readable_ends(request, topic)))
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
    if query.missing_partitions:
        gaps.append(f"these partitions cannot be read now: {', '.join(map(str, query.missing_partitions))}")
    return gaps


_MESSAGES = "/topics/{topic}/messages"
ROUTES = [
    Route(_MESSAGES, page),
    Route(f"{_MESSAGES}.{{kind:str}}", export),
]
