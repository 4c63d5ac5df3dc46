"""One record: its own page, on which nothing is shortened, and its key or value as a file."""

import asyncio
from typing import Final

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ..records.contents import ShownRecord
from ..search import read_record
from ..site import admit_reader, encoded, render, visit_of
from .messages import described_topic

_OFFSET_MAX: Final = 2**63 - 1


async def _record(request: Request) -> ShownRecord:
    admit_reader(request)
    topic = await described_topic(request)
    partition = request.path_params["partition"]
    offset = request.path_params["offset"]
    workspace = visit_of(request).workspace
    record = None
    if partition < len(topic.partitions) and offset < _OFFSET_MAX:
        record = await read_record(workspace.settings, topic.name, partition, offset, workspace.contents)
    if record is None:
        raise HTTPException(
            404,
            f"{topic.name} has no record at offset {offset} of partition {partition}. "
            "Retention or compaction may have deleted it.",
        )
    return record


async def page(request: Request) -> Response:
    record = await _record(request)
    hides = visit_of(request).workspace.contents.hides_in(record.visible.topic)
    wanted = request.query_params.get("text", "")
    return await asyncio.to_thread(render, request, "record.html", record=record, wanted=wanted, hides=hides)


async def part(request: Request) -> Response:
    """Returns the bytes of the key or the value. With ".txt", it returns the text, which a schema may have decoded."""
    name = request.path_params["part"]
    if name not in ("key", "key.txt", "value", "value.txt"):
        raise HTTPException(404)
    record = await _record(request)
    content, data = (record.key, record.visible.key) if "key" in name else (record.value, record.visible.value)
    if content is None:
        raise HTTPException(404, f"This record has no {name.removesuffix('.txt')}.")
    file_name = f"{record.visible.topic}-{record.partition}-{record.offset}-{name}"
    return Response(
        encoded(content.text) if name.endswith(".txt") else data,
        media_type="application/octet-stream",
        headers={"Content-Disposition": f'attachment; filename="{file_name}"'},
    )


_RECORD: Final = "/topics/{topic}/messages/{partition:int}/{offset:int}"
ROUTES = [Route(_RECORD, page), Route(f"{_RECORD}/{{part}}", part)]
