"""Topics: their partitions and settings, and how to change them."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from functools import partial

from starlette.datastructures import FormData
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...client import ConfigResource, ConfigResourceType, NewPartitions, NewTopic
from ...client.admin.compaction import reason_not_to_add_partitions
from ...client.operations.lag import GroupProgress, partition_lags, total_lag
from ...client.operations.partitions import name_of
from ...client.operations.status.problems import fault_lines, note_lines, of_topic
from ...client.operations.status.topic_state import may_be_tiered, topic_state
from ...client.operations.wording import time_span
from ...client.structs import EARLIEST, LATEST, ProblemList, TopicInfo
from ...proto.copy_notes import NOTES, Note, lag_ms
from ..mask_notices import mask_notices
from ..setting_changes import alter_setting
from ..shown_settings import entered_value, topic_settings
from ..site import Rows, change, if_allowed, in_steps, number_of, render, rows_of, text_of, visit_of
from ..topic_usage import Offsets, offsets_of, readers_of, sizes_of, tiers_of
from . import schemas
from .repairs import repair_of


async def _listed(request: Request) -> Rows[TopicInfo]:
    wanted = request.query_params.get("name", "").lower()
    internal = "internal" in request.query_params
    topics = await visit_of(request).admin().describe_topics()
    shown = (topic for topic in topics if internal or not (topic.is_system or topic.delays_for))
    return rows_of(request, [topic for topic in shown if wanted in topic.name.lower()])


async def listing(request: Request) -> Response:
    admin = visit_of(request).admin()
    topics = await _listed(request)
    offsets, sizes, readers = await asyncio.gather(
        offsets_of(admin, topics.items), sizes_of(admin, topics.items), readers_of(admin)
    )
    return render(
        request,
        "topics.html",
        topics=topics,
        wanted=request.query_params.get("name", ""),
        internal="internal" in request.query_params,
        state=partial(_state, request),
        offsets=offsets,
        sizes=sizes,
        readers=readers,
        mask_notices=await mask_notices(request),
    )


def _reported(request: Request) -> ProblemList:
    """Returns what the nodes reported at the last poll, so that the page does not wait for controllers."""
    view = visit_of(request).workspace.watcher.view
    return ProblemList() if view is None else view.reported


def _state(request: Request, topic: TopicInfo) -> str:
    view = visit_of(request).workspace.watcher.view
    return topic_state(topic, () if view is None else view.full_brokers, _reported(request))


def _lags(topic: TopicInfo, groups: Mapping[str, GroupProgress], offsets: Offsets) -> list[tuple[str, int | None]]:
    """Returns each group with its lag in one topic, or None if the end of a partition is unknown."""
    partitions = [name_of(partition) for partition in topic.partitions]
    return [(name, total_lag(partition_lags(groups[name], partitions, offsets.of))) for name in sorted(groups)]


def _copy_lag(topic: str, groups: Mapping[str, GroupProgress]) -> str | None:
    """Says how far a copy is behind its source, or returns None if that is unknown."""
    committed = groups[NOTES].committed if NOTES in groups else {}
    notes = [Note.decode(commit.metadata) for partition, commit in committed.items() if partition.topic == topic]
    lag = lag_ms(notes, int(time.time() * 1000)) if notes else None
    return None if lag is None else time_span(lag)


async def topic_page(request: Request) -> Response:
    admin = visit_of(request).admin()
    name = request.path_params["topic"]
    (topic,) = await admin.describe_topics([name])
    partitions = rows_of(request, topic.partitions)
    offsets, sizes, readers, subjects = await asyncio.gather(
        offsets_of(admin, [topic]), sizes_of(admin, [topic]), readers_of(admin), schemas.of_topic(request, name)
    )
    resource = ConfigResource(ConfigResourceType.TOPIC, name)
    settings = await if_allowed(admin.describe_configs([resource]))
    moves = await if_allowed(
        admin.list_partition_reassignments([(name, partition.partition) for partition in partitions.items])
    )
    tiers = await tiers_of(admin, topic) if settings is None or may_be_tiered(settings[resource]) else {}
    reported = of_topic(name, _reported(request))
    return render(
        request,
        "topic.html",
        faults=fault_lines(reported),
        repairs=[(fault, repair_of(fault)) for fault in reported.faults if repair_of(fault)],
        notes=note_lines(reported, now_ms=time.time_ns() // 1_000_000),
        topic=topic,
        state=_state(request, topic),
        partitions=partitions,
        records=offsets.records(topic),
        size=sizes.get(name),
        tiers=tiers,
        copy_lag=_copy_lag(name, readers.by_topic.get(name, {})),
        start_of=partial(offsets.at, name, time=EARLIEST),
        end_of=partial(offsets.at, name, time=LATEST),
        groups=rows_of(request, _lags(topic, readers.by_topic.get(name, {}), offsets), "groups"),
        subjects=subjects,
        has_all_groups=readers.is_complete,
        settings=None if settings is None else topic_settings(settings[resource]),
        moves={partition.partition: move for partition, move in (moves or {}).items()},
    )


async def verify_page(request: Request) -> Response:
    verifier = visit_of(request).workspace.verifier
    name = request.path_params["topic"]
    return render(request, "verify.html", name=name, verifier=verifier if verifier.topic == name else None)


async def _verify(request: Request, _: FormData) -> str:
    visit_of(request).workspace.verifier.start(request.path_params["topic"])
    return ""


async def _create(request: Request, form: FormData) -> str:
    name = text_of(form, "name")
    topic = NewTopic(name, number_of(form, "partitions"), number_of(form, "replication_factor"))
    await visit_of(request).admin().create_topics([topic])
    return f"The topic {name} was created."


async def _delete(request: Request, form: FormData) -> str:
    name = request.path_params["topic"]
    if text_of(form, "confirmation") != name:
        raise ValueError("to delete the topic with all its records, type its name")
    admin = visit_of(request).admin()
    names = {name, *(topic.name for topic in await admin.describe_topics() if topic.main_topic == name)}
    with in_steps(len(names) > 1):
        await admin.delete_topics(names)
    return f"The topic {name} was deleted."


async def _add_partitions(request: Request, form: FormData) -> str:
    name = request.path_params["topic"]
    count = number_of(form, "partitions")
    admin = visit_of(request).admin()
    if "force" not in form and (reason := await reason_not_to_add_partitions(admin, name, count)):
        raise ValueError(f"{reason}, or tick the box to add them anyway")
    await admin.create_partitions({name: NewPartitions(count)}, force=True)
    return f"The topic {name} has {count} partitions. Records with the same key may now go to another one."


async def _configure(request: Request, form: FormData) -> str:
    name = request.path_params["topic"]
    key = text_of(form, "setting")
    value = entered_value(key, form)
    await alter_setting(request, form, ConfigResource(ConfigResourceType.TOPIC, name, {key: value}))
    return f"{key} has its default again." if value is None else f"{key} is now {form.get('value') or 'empty'}."


async def _move(request: Request, form: FormData) -> str:
    """Moves one partition to other brokers, or cancels that."""
    partition = (request.path_params["topic"], number_of(form, "partition"))
    if "cancel" in form:
        await visit_of(request).admin().alter_partition_reassignments({partition: None})
        return "The move was cancelled."
    brokers = [part.strip() for part in text_of(form, "brokers").split(",")]
    if not all(broker.isdecimal() for broker in brokers):
        raise ValueError("name the brokers by their numbers, with commas in between")
    await visit_of(request).admin().alter_partition_reassignments({partition: [int(broker) for broker in brokers]})
    return f"Partition {partition[1]} moves to brokers {', '.join(brokers)}."


_TOPIC = "/topics/{topic}"
ROUTES = [
    Route("/topics", listing),
    Route("/topics", change(_create), methods=["POST"]),
    Route(_TOPIC, topic_page),
    Route(f"{_TOPIC}/verify", verify_page),
    Route(f"{_TOPIC}/verify", change(_verify), methods=["POST"]),
    Route(f"{_TOPIC}/delete", change(_delete), methods=["POST"]),
    Route(f"{_TOPIC}/partitions", change(_add_partitions), methods=["POST"]),
    Route(f"{_TOPIC}/settings", change(_configure), methods=["POST"]),
    Route(f"{_TOPIC}/moves", change(_move), methods=["POST"]),
]
