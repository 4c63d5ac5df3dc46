"""Share groups as queues: their jobs, their members, and their newest dead letters."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from starlette.datastructures import FormData
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...client.operations import queues
from ...client.operations.dead_letters import origin_of
from ...client.operations.queues import Backlog, attempts_text, backlog_of
from ...client.operations.units import shown_value
from ...client.queue_settings import DEAD_LETTER_TOPIC, DEFAULTS
from ...proto.errors import GroupIdNotFoundError, KafkaError
from ...proto.problems import retention_warnings
from ...proto.queues import dead_letter_topic_of
from ..site import OFFSETS_MS_MAX, change, failing_fast, if_allowed, in_steps, render, rows_of, text_of, visit_of
from .dead_letters import newest_dead_letters


async def listing(request: Request) -> Response:
    admin = visit_of(request).admin()
    wanted = request.query_params.get("name", "")
    groups = rows_of(request, [g for g in await admin.list_share_groups() if wanted.lower() in g.group_id.lower()])
    backlogs: dict[str, Backlog] = {}
    scheduled: dict[str, int | None] = {}
    dead: dict[str, int | None] = {}

    async def ask(group_id: str) -> None:
        with suppress(KafkaError):  # the row then has question marks
            offsets = await admin.list_share_group_offsets(group_id)
            if offsets:  # brokers leave out the topics that the visitor may not see
                backlogs[group_id] = backlog_of(offsets.values())
                scheduled[group_id] = await admin.count_scheduled({partition.topic for partition in offsets})
            dead[group_id] = await admin.count_dead_letters(group_id)

    with suppress(TimeoutError):
        async with asyncio.timeout(OFFSETS_MS_MAX / 1000):
            await asyncio.gather(*(ask(group.group_id) for group in groups.items))
    return render(
        request, "queues.html", groups=groups, backlogs=backlogs, scheduled=scheduled, dead=dead, wanted=wanted
    )


async def queue_page(request: Request) -> Response:
    admin = visit_of(request).admin()
    group_id = request.path_params["group"]
    try:
        group = (await admin.describe_share_groups([group_id]))[group_id]
    except GroupIdNotFoundError:
        raise HTTPException(404, f"There is no queue {group_id}.") from None
    offsets = await admin.list_share_group_offsets(group_id)
    resource = queues.group_resource(group_id)
    described = await if_allowed(admin.describe_configs([resource]))
    settings = None if described is None else {entry.name: entry.value for entry in described[resource]}
    topic = None if settings is None else settings.get(DEAD_LETTER_TOPIC) or ""
    own = {entry.name for entry in (described or {}).get(resource, ()) if entry.source == "GROUP"}
    new_defaults = {name: shown_value(name, value) for name, value in DEFAULTS.items() if name not in own}
    return render(
        request,
        "queue.html",
        group=group,
        rows=rows_of(request, sorted(offsets.items())),
        backlog=backlog_of(offsets.values()),
        scheduled=await admin.count_scheduled({partition.topic for partition in offsets}),
        topic=topic,
        usual_topic=dead_letter_topic_of(group_id),
        dead_letters=await newest_dead_letters(request, group_id, topic) if topic else None,
        origin_of=origin_of,
        new_defaults=new_defaults,
        attempts=attempts_text,
        retention_warnings=retention_warnings,
    )


async def _create(request: Request, form: FormData) -> str:
    admin = visit_of(request).admin()
    name = text_of(form, "name")
    topic = str(form.get("topic", "")).strip()
    if any(group.group_id == name for group in await admin.list_share_groups()):
        raise ValueError(f"the queue {name} exists already")
    await _settings(request, name)
    with in_steps():
        await admin.ensure_queue(name, topics=[topic or name])
    return f"The queue {name} is ready for workers."


async def _add_dead_letter_topic(request: Request, form: FormData) -> str:
    admin = visit_of(request).admin()
    name = text_of(form, "name")
    await admin.describe_share_groups([name])  # a queue that was deleted in the meantime must not come back
    if (await _settings(request, name)).get(DEAD_LETTER_TOPIC):
        raise ValueError(f"the queue {name} has got a dead-letter topic in the meantime")
    with in_steps():
        await admin.ensure_queue(name, dead_letter_topic=dead_letter_topic_of(name), delays=False)
    return f"The dead letters of {name} now go to {dead_letter_topic_of(name)}."


async def _settings(request: Request, name: str) -> dict[str, str]:
    """Returns the settings of a queue.

    Call this before `ensure_queue`, which silently changes nothing for a user who may not see the settings.
    """
    (entries,) = (await visit_of(request).admin().describe_configs([queues.group_resource(name)])).values()
    return {entry.name: entry.value for entry in entries}


ROUTES = [
    Route("/queues", failing_fast(listing)),
    Route("/queues", change(_create), methods=["POST"]),
    Route("/queues/dead-letter-topic", change(_add_dead_letter_topic), methods=["POST"]),
    Route("/queues/{group:path}", failing_fast(queue_page)),
]
