"""Topics: their partitions and settings, and how to change them."""

from __future__ import annotations

import asyncio
from functools import partial

from starlette.datastructures import FormData
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ....client import ConfigResource, ConfigResourceType, NewPartitions, NewTopic
from ....client.consume.positions import EARLIEST, LATEST
from ....client.operations.status.health import is_under_replicated
from ....client.operations.status.problems import fault_counts, fault_lines, note_lines, of_topic
from ....client.structs import ConfigEntry, ProblemList, TopicInfo
from ..site import OFFSETS_MS_MAX, change, if_allowed, number_of, render, rows_of, text_of, visit_of


async def listing(request: Request) -> Response:
    visit = visit_of(request)
    wanted, internal = request.query_params.get("name", ""), "internal" in request.query_params
    topics = [
        topic
        for topic in await visit.admin().describe_topics()
        if wanted.lower() in topic.name.lower() and (internal or not topic.is_internal)
    ]
    problems = partial(_problems, _reported(request))
    return render(
        request, "topics.html", topics=rows_of(request, topics), wanted=wanted, internal=internal, problems=problems
    )


def _reported(request: Request) -> ProblemList:
    """What the nodes reported when the cluster was last looked at. A page does not wait for controllers."""
    view = visit_of(request).desk.watcher.view
    return ProblemList() if view is None else view.reported


def _problems(reported: ProblemList, topic: TopicInfo) -> str:
    """What an operator should know, or empty."""
    offline = sum(partition.leader is None for partition in topic.partitions)
    behind = sum(map(is_under_replicated, topic.partitions))
    lacking = [f"{offline} without a leader"] if offline else [f"{behind} under-replicated"] * bool(behind)
    return ", ".join((*lacking, *fault_counts(topic.name, reported)))


async def topic_page(request: Request) -> Response:
    admin, name = visit_of(request).admin(), request.path_params["topic"]
    (topic,) = await admin.describe_topics([name])
    partitions = rows_of(request, topic.partitions)
    led = [(name, each.partition) for each in partitions.items if each.leader is not None]
    starts, ends = await asyncio.gather(
        *(admin.list_offsets(dict.fromkeys(led, time), within_ms=OFFSETS_MS_MAX) for time in (EARLIEST, LATEST))
    )
    resource = ConfigResource(ConfigResourceType.TOPIC, name)
    settings = await if_allowed(admin.describe_configs([resource]))
    moves = await if_allowed(admin.list_partition_reassignments([(name, each.partition) for each in partitions.items]))
    reported = of_topic(name, _reported(request))
    return render(
        request,
        "topic.html",
        faults=fault_lines(reported),
        notes=note_lines(reported),
        topic=topic,
        partitions=partitions,
        starts={partition.partition: each.offset for partition, each in starts.items() if each},
        ends={partition.partition: each.offset for partition, each in ends.items() if each},
        settings=None if settings is None else sorted(settings[resource], key=_own_first),
        moves={partition.partition: each for partition, each in (moves or {}).items()},
    )


async def verify_page(request: Request) -> Response:
    verifier, name = visit_of(request).desk.verifier, request.path_params["topic"]
    return render(request, "verify.html", name=name, verifier=verifier if verifier.topic == name else None)


async def _verify(request: Request, _: FormData) -> str:
    visit_of(request).desk.verifier.start(request.path_params["topic"])
    return ""


def _own_first(entry: ConfigEntry) -> tuple[bool, str]:
    return entry.source != "TOPIC", entry.name


async def _create(request: Request, form: FormData) -> str:
    name = text_of(form, "name")
    topic = NewTopic(name, number_of(form, "partitions"), number_of(form, "replication_factor"))
    await visit_of(request).admin().create_topics([topic])
    return f"The topic {name} was created."


async def _delete(request: Request, form: FormData) -> str:
    name = request.path_params["topic"]
    if text_of(form, "confirmation") != name:
        raise ValueError("to delete the topic with all its records, type its name")
    await visit_of(request).admin().delete_topics([name])
    return f"The topic {name} was deleted."


async def _add_partitions(request: Request, form: FormData) -> str:
    name, count = request.path_params["topic"], number_of(form, "partitions")
    await visit_of(request).admin().create_partitions({name: NewPartitions(count)})
    return f"The topic {name} has {count} partitions. Records with the same key may now go to another one."


async def _configure(request: Request, form: FormData) -> str:
    name, key = request.path_params["topic"], text_of(form, "setting")
    value = None if "reset" in form else str(form.get("value", ""))
    await visit_of(request).admin().alter_configs([ConfigResource(ConfigResourceType.TOPIC, name, {key: value})])
    return f"{key} has its default again." if value is None else f"{key} is now {value}."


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
