"""Share groups as queues: their jobs, their members, and their newest dead letters."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from starlette.datastructures import FormData
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...base.background import run_together
from ...base.units import shown_value
from ...client import AsyncAdmin, TopicPartition
from ...client.admin.delay_setup import count_scheduled_in
from ...client.admin.share_structs import ShareOffsets
from ...client.queue_settings import DEAD_LETTER_TOPIC, DEFAULTS
from ...operations import queues
from ...operations.dead_letters import origin_of
from ...operations.offset_reset import WITHOUT_MEMBERS
from ...operations.queues import Backlog, attempts_text, backlog_of
from ...proto.errors import GroupIdNotFoundError, KafkaError
from ...proto.problems import retention_warnings
from ...proto.queues import dead_letter_topic_of
from ..lists import Column, Table, numeric, searched
from ..site import OFFSETS_MS_MAX, ROWS_MAX, change, failing_fast, if_allowed, in_steps, render, text_of, visit_of
from .dead_letters import newest_dead_letters
from .groups import members_table

_QUEUES_AT_ONCE: Final = 32


@dataclass(slots=True)
class _Queue:
    """A row of the list. None means that a number is not known."""

    name: str
    state: str
    backlog: Backlog | None = None
    waiting: int | None = None
    in_work: int | None = None
    paused: int | None = None
    scheduled: int | None = None
    dead_letters: int | None = None


_COUNTS: Final[tuple[Column[_Queue], ...]] = (
    numeric("Waiting", lambda queue: queue.waiting),
    numeric("In work", lambda queue: queue.in_work),
    numeric("Paused", lambda queue: queue.paused, "Failed, and in a short pause before their next attempt"),
    numeric("Scheduled", lambda queue: queue.scheduled, "Delayed jobs and retries that are not due yet"),
    numeric("Dead letters", lambda queue: queue.dead_letters, "Failed for good, and not retried yet"),
)
_QUEUE_COLUMNS: Final[tuple[Column[_Queue], ...]] = (
    searched("Queue", lambda queue: queue.name),
    Column("State", lambda queue: queue.state),
    *_COUNTS,
)
_JOB_COLUMNS: Final[tuple[Column[tuple[TopicPartition, ShareOffsets]], ...]] = (
    searched("Partition", lambda row: str(row[0])),
    numeric("Start offset", lambda row: row[1].start_offset),
    numeric("Waiting", lambda row: row[1].waiting),
    numeric("In work", lambda row: row[1].in_work),
    numeric("Paused", lambda row: row[1].paused),
    numeric("Archiving", lambda row: row[1].archiving, "Failed for the last time, and not written as dead letters yet"),
    Column("Attempts", lambda row: len(row[1].attempts), hint="How many unfinished jobs are at which attempt"),
)


async def listing(request: Request) -> Response:
    admin = visit_of(request).admin()
    listed = [_Queue(group.group_id, group.state) for group in await admin.list_share_groups()]
    table = Table(request, listed, _QUEUE_COLUMNS)
    # The totals need all queues. If those fill several pages, only the rows of one are counted.
    is_short = len(listed) <= ROWS_MAX
    await _count(admin, listed if is_short else table.needing(*(column.label for column in _COUNTS)))
    totals = {
        "Waiting": _total([queue.waiting for queue in listed]),
        "In work": _total([queue.in_work for queue in listed]),
        "Dead letters": _total([queue.dead_letters for queue in listed]),
    }
    return render(
        request,
        "queues.html",
        queues=table,
        without_workers=sum(queue.state in WITHOUT_MEMBERS for queue in listed),
        totals=totals if listed and is_short else {},
    )


def _total(counts: Sequence[int | None]) -> int | None:
    return None if None in counts else sum(filter(None, counts))


async def _count(admin: AsyncAdmin, rows: Sequence[_Queue]) -> None:
    """Fills in the numbers that are known in time."""
    delay_topics = [topic for topic in await admin.describe_topics() if topic.delays_for] if rows else []
    waiting = iter(rows)

    async def count(queue: _Queue) -> None:
        offsets = await admin.list_share_group_offsets(queue.name)
        if offsets:  # brokers leave out the topics that the visitor may not see
            queue.backlog = jobs = backlog_of(offsets.values())
            if not jobs.unknown:
                queue.waiting, queue.in_work, queue.paused = jobs.waiting, jobs.in_work, jobs.paused
            queue.scheduled = await count_scheduled_in(admin, {partition.topic for partition in offsets}, delay_topics)
        queue.dead_letters = await admin.count_dead_letters(queue.name)

    async def count_some() -> None:
        for queue in waiting:
            with suppress(KafkaError):  # the row then has question marks
                await count(queue)

    with suppress(TimeoutError):
        async with asyncio.timeout(OFFSETS_MS_MAX / 1000):
            await run_together(*(count_some() for _ in range(_QUEUES_AT_ONCE)))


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
        rows=Table(request, sorted(offsets.items()), _JOB_COLUMNS),
        member_list=members_table(request, group.members),
        dead_letter_count=await admin.count_dead_letters(group_id),
        backlog=backlog_of(offsets.values()),
        scheduled=await admin.count_scheduled({partition.topic for partition in offsets}),
        topic=topic,
        usual_topic=dead_letter_topic_of(group_id),
        dead_letters=await newest_dead_letters(request, group_id, [topic] if topic else []),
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
