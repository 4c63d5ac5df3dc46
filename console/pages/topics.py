"""Topics: their partitions and settings, and how to change them."""

import time
from collections.abc import Callable, Mapping
from functools import partial
from math import isnan
from operator import itemgetter
from typing import Final

from starlette.datastructures import FormData
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...base.background import run_together
from ...base.wording import time_span
from ...client import ConfigResource, ConfigResourceType, NewPartitions, NewTopic
from ...client.admin.compaction import reason_not_to_add_partitions
from ...client.internal_topics import reason_not_to_delete
from ...client.structs import EARLIEST, LATEST, PartitionInfo, PartitionTiers, ProblemList, TopicInfo
from ...operations.lag import GroupProgress, partition_lags, total_lag
from ...operations.partitions import name_of
from ...operations.status.problems import fault_lines, note_lines, of_topic
from ...operations.status.topic_state import HEALTHY, may_be_tiered, topic_state
from ...proto.copy_notes import NOTES, Note, lag_ms
from ..lists import Column, Table, numeric, searched
from ..mask_notices import mask_notices
from ..setting_changes import alter_setting
from ..shown_settings import entered_value, topic_settings
from ..site import change, if_allowed, in_steps, number_of, render, text_of, visit_of
from ..topic_usage import Offsets, offsets_of, readers_of, recent_readers_of, sizes_of, tiers_of
from . import schemas
from .repairs import repair_of

_CLUSTER_DEFAULT: Final = -1


async def listing(request: Request) -> Response:
    admin = visit_of(request).admin()
    internal = "internal" in request.query_params
    described = await admin.describe_topics()
    listed = [topic for topic in described if internal or not (topic.is_system or topic.delays_for)]
    states = {topic.name: _state(request, topic) for topic in listed}
    sizes, readers = await run_together(sizes_of(admin, listed), recent_readers_of(admin))
    records: dict[str, int | None] = {}
    columns: list[Column[TopicInfo]] = [
        searched("Topic", lambda topic: topic.name),
        Column("State", lambda topic: states[topic.name]),
        numeric("Partitions", lambda topic: len(topic.partitions)),
        numeric("Replicas", lambda topic: min((len(info.replicas) for info in topic.partitions), default=0)),
        numeric("Records", lambda topic: records.get(topic.name)),
        numeric("Size", lambda topic: sizes.get(topic.name)),
        numeric("Records/s", partial(_rate, request)),
        Column("Groups", lambda topic: ", ".join(readers.of(topic.name)) or None),
        Column(""),
    ]
    topics = Table(request, listed, columns)
    counted = topics.needing("Records")
    offsets = await offsets_of(admin, counted)
    records |= {topic.name: offsets.records(topic) for topic in counted}
    return render(
        request,
        "topics.html",
        topics=topics,
        internal=internal,
        partition_count=sum(len(topic.partitions) for topic in listed),
        total_size=sum(sizes.values()) if len(sizes) == len(listed) else None,
        unhealthy=sum(not state.startswith(HEALTHY) for state in states.values()),
        states=states,
        records=records,
        sizes=sizes,
        readers=readers,
        mask_notices=await mask_notices(request),
    )


def _rate(request: Request, topic: TopicInfo) -> float | None:
    rates = visit_of(request).workspace.sampler.history.rates.get(topic.name)
    return None if rates is None or isnan(rates.records_in) else rates.records_in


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


def _partition_columns(
    topic: TopicInfo, offsets: Offsets, tiers: Mapping[int, PartitionTiers]
) -> list[Column[PartitionInfo]]:
    def of_tiers(label: str, value: Callable[[PartitionTiers], int | None]) -> Column[PartitionInfo]:
        return numeric(label, lambda info: value(tiers[info.partition]) if info.partition in tiers else None)

    columns: list[Column[PartitionInfo]] = [
        Column("Partition", lambda info: info.partition),
        Column("Leader", lambda info: -1 if info.leader is None else info.leader),
        Column("Replicas", lambda info: info.replicas),
        Column("In sync", lambda info: (len(info.isr), info.isr)),
        numeric("First offset", lambda info: offsets.at(topic.name, info.partition, EARLIEST)),
    ]
    if tiers:
        columns += [
            of_tiers("On disk from", lambda tier: tier.local_start_offset),
            of_tiers("Uploaded below", lambda tier: tier.uploaded_end_offset),
            of_tiers("In the bucket", lambda tier: tier.bucket_bytes),
        ]
    if topic.restores:
        columns.append(numeric("Restored end", lambda info: topic.restores[-1].end_of(info.partition)))
    columns.append(numeric("End", lambda info: offsets.at(topic.name, info.partition, LATEST)))
    return [*columns, Column("Move to brokers")]


async def topic_page(request: Request) -> Response:
    admin = visit_of(request).admin()
    name = request.path_params["topic"]
    (topic,) = await admin.describe_topics([name])
    offsets, sizes, readers, subjects = await run_together(
        offsets_of(admin, [topic]), sizes_of(admin, [topic]), readers_of(admin), schemas.of_topic(request, name)
    )
    resource = ConfigResource(ConfigResourceType.TOPIC, name)
    settings = await if_allowed(admin.describe_configs([resource]))
    tiers = await tiers_of(admin, topic) if settings is None or may_be_tiered(settings[resource]) else {}
    partitions = Table(request, topic.partitions, _partition_columns(topic, offsets, tiers))
    moves = await if_allowed(admin.list_partition_reassignments([name_of(info) for info in partitions.rows.items]))
    group_columns: list[Column[tuple[str, int | None]]] = [
        searched("Group", itemgetter(0)),
        numeric("Lag", itemgetter(1)),
    ]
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
        groups=Table(request, _lags(topic, readers.by_topic.get(name, {}), offsets), group_columns, "groups-"),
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
    partitions, replicas = (
        number_of(form, field) if form.get(field) else _CLUSTER_DEFAULT
        for field in ("partitions", "replication_factor")
    )
    await visit_of(request).admin().create_topics([NewTopic(name, partitions, replicas)])
    return f"The topic {name} was created."


async def _delete(request: Request, form: FormData) -> str:
    name = request.path_params["topic"]
    if text_of(form, "confirmation") != name:
        raise ValueError("to delete the topic with all its records, type its name")
    admin = visit_of(request).admin()
    topics = await admin.describe_topics()
    if "force" not in form and (reason := reason_not_to_delete([name], topics)):
        raise ValueError(f"{reason}, or tick the box to delete the topic anyway")
    names = {name, *(topic.name for topic in topics if topic.main_topic == name)}
    with in_steps(len(names) > 1):
        await admin.delete_topics(names, force="force" in form)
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
