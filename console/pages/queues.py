"""Share groups as queues: their jobs, their members, and their newest dead letters."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...client.operations import queues
from ...client.operations.dead_letters import PROGRESS_PREFIX
from ...client.operations.queues import Backlog, attempts_text, backlog_of
from ...client.queue_settings import DEAD_LETTER_TOPIC
from ...proto import dead_letter_headers
from ...proto.errors import GroupIdNotFoundError, KafkaError
from ...proto.problems import retention_warnings
from ..records.contents import ShownRecord
from ..search import Query, Scanned, search
from ..site import OFFSETS_MS_MAX, admit_reader, failing_fast, if_allowed, render, rows_of, visit_of
from .messages import time_text, unreadable_partitions

LETTERS_MAX: Final = 20


async def listing(request: Request) -> Response:
    admin, wanted = visit_of(request).admin(), request.query_params.get("name", "")
    groups = rows_of(request, [g for g in await admin.list_share_groups() if wanted.lower() in g.group_id.lower()])
    backlogs: dict[str, Backlog] = {}
    scheduled: dict[str, int | None] = {}

    async def ask(group_id: str) -> None:
        with suppress(KafkaError):  # the row then has question marks
            offsets = await admin.list_share_group_offsets(group_id)
            backlogs[group_id] = backlog_of(offsets.values())
            scheduled[group_id] = await admin.count_scheduled({each.topic for each in offsets})

    with suppress(TimeoutError):
        async with asyncio.timeout(OFFSETS_MS_MAX / 1000):
            await asyncio.gather(*(ask(each.group_id) for each in groups.items))
    return render(request, "queues.html", groups=groups, backlogs=backlogs, scheduled=scheduled, wanted=wanted)


async def queue_page(request: Request) -> Response:
    admin, group_id = visit_of(request).admin(), request.path_params["group"]
    try:
        group = (await admin.describe_share_groups([group_id]))[group_id]
    except GroupIdNotFoundError:
        raise HTTPException(404, f"There is no queue {group_id}.") from None
    offsets = await admin.list_share_group_offsets(group_id)
    resource = queues.group_resource(group_id)
    described = await if_allowed(admin.describe_configs([resource]))
    settings = None if described is None else {each.name: each.value for each in described[resource]}
    topic = None if settings is None else settings.get(DEAD_LETTER_TOPIC) or ""
    letters: list[ShownRecord] = []
    scanned, error = Scanned(), ""
    try:
        letters = await _dead_letters(request, group_id, topic, scanned) if topic else []
    except KafkaError as refused:
        error = str(refused)
    sent = await if_allowed(admin.list_consumer_group_offsets(PROGRESS_PREFIX + group_id)) if letters else None
    return render(
        request,
        "queue.html",
        group=group,
        rows=rows_of(request, sorted(offsets.items())),
        backlog=backlog_of(offsets.values()),
        scheduled=await admin.count_scheduled({each.topic for each in offsets}),
        topic=topic,
        letters=letters,
        sent_until={name.partition: each.offset for name, each in (sent or {}).items() if name.topic == topic},
        scanned=scanned,
        error=error,
        names=dead_letter_headers,
        attempts=attempts_text,
        retention_warnings=retention_warnings,
        time=time_text,
    )


async def _dead_letters(request: Request, group_id: str, topic: str, scanned: Scanned) -> list[ShownRecord]:
    """The newest first. :raises KafkaError: the topic is missing, or the visitor may not read it"""
    admit_reader(request)
    workspace, without = visit_of(request).workspace, await unreadable_partitions(request, topic)
    query = Query(topic, without=without, limit=LETTERS_MAX, header=(dead_letter_headers.GROUP, group_id))
    return [record async for record in search(workspace.settings, query, scanned, workspace.contents)][::-1]


ROUTES = [Route("/queues", failing_fast(listing)), Route("/queues/{group:path}", failing_fast(queue_page))]
