"""Brokers and controllers: addresses, disks, settings, and partitions that are being moved."""

import asyncio
from collections import Counter
from contextlib import suppress
from typing import Final

from starlette.datastructures import FormData
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...client import AsyncAdmin, BucketInfo, ClusterInfo, ConfigResource, ConfigResourceType, ProblemList
from ...client.structs import BrokerInfo, ConfigEntry, QuorumInfo, QuorumNodeInfo, Reassignment
from ...operations.retention import held_back
from ...operations.status.cluster_status import bucket_line
from ...operations.status.health import is_under_replicated
from ...operations.status.problems import fault_lines
from ...proto.errors import KafkaError, NodeNotReadyError
from ...proto.identifiers import TopicPartition
from ..lists import Column, Table, numeric, searched
from ..setting_changes import alter_setting
from ..shown_settings import entered_value, input_text
from ..site import OFFSETS_MS_MAX, change, if_allowed, render, text_of, visit_of
from .settings import settings_table

_MOVE_COLUMNS: Final[tuple[Column[tuple[TopicPartition, Reassignment]], ...]] = (
    searched("Partition", lambda row: str(row[0])),
    Column("Adding", lambda row: row[1].adding_replicas),
    Column("Removing", lambda row: row[1].removing_replicas),
)


async def listing(request: Request) -> Response:
    admin = visit_of(request).admin()
    cluster = await admin.describe_cluster()
    topics = await admin.describe_topics()
    partitions = [partition for topic in topics for partition in topic.partitions]
    moves = await if_allowed(admin.list_partition_reassignments())
    bucket = await _bucket(admin, cluster)
    faults_of_nodes = tuple(fault for fault in cluster.problems.faults if not fault.topic)
    leaders = Counter(partition.leader for partition in partitions)
    replicas = Counter(broker for partition in partitions for broker in partition.replicas)
    columns: list[Column[BrokerInfo]] = [
        searched("Broker", lambda broker: str(broker.broker_id)),
        Column("State", lambda broker: (not broker.fenced, not broker.in_controlled_shutdown)),
        searched("Addresses", lambda broker: " ".join(map(str, broker.endpoints.values()))),
        searched("Rack", lambda broker: broker.rack or ""),
        numeric("Leads", lambda broker: leaders[broker.broker_id]),
        numeric("Replicas", lambda broker: replicas[broker.broker_id]),
        Column("Disk", lambda broker: broker.disk_free_bytes if broker.disk_total_bytes else None),
    ]
    return render(
        request,
        "brokers.html",
        cluster=cluster,
        brokers=Table(request, cluster.brokers, columns),
        controllers=cluster.quorum and _controllers_table(request, cluster.quorum),
        active=sum(not broker.fenced and not broker.in_controlled_shutdown for broker in cluster.brokers),
        under_replicated=sum(map(is_under_replicated, partitions)),
        faults=fault_lines(ProblemList(faults_of_nodes)),
        bucket=bucket and bucket_line(bucket),
        leaders=leaders,
        replicas=replicas,
        moves=None if moves is None else Table(request, moves.items(), _MOVE_COLUMNS, "moves-"),
    )


def _controllers_table(request: Request, quorum: QuorumInfo) -> Table[QuorumNodeInfo]:
    columns: list[Column[QuorumNodeInfo]] = [
        Column("Controller", lambda node: node.controller_id),
        Column("Role", lambda node: (not node.is_leader, not node.reachable)),
        Column("Address", lambda node: node.address),
        numeric("Behind by", lambda node: node.lag),
        numeric("Caught up", quorum.seconds_since_caught_up),
    ]
    return Table(request, quorum.nodes, columns, "controllers-")


async def _bucket(admin: AsyncAdmin, cluster: ClusterInfo) -> BucketInfo | None:
    """Returns the state of the bucket. Only one broker knows the age of the last backup."""
    active = [broker.broker_id for broker in cluster.brokers if not broker.fenced and not broker.in_controlled_shutdown]
    if active and cluster.bucket is not None and cluster.bucket.restorable_age_ms is None:
        with suppress(KafkaError, TimeoutError):
            async with asyncio.timeout(OFFSETS_MS_MAX / 1000):
                return (await admin.describe_cluster(broker_id=min(active))).bucket
    return cluster.bucket


async def broker_page(request: Request) -> Response:
    broker_id = request.path_params["broker"]
    resource = ConfigResource(ConfigResourceType.BROKER, str(broker_id))
    admin = visit_of(request).admin()
    try:
        settings = (await admin.describe_configs([resource]))[resource]
    except NodeNotReadyError:
        known = {broker.broker_id for broker in (await admin.describe_cluster()).brokers}  # fails if no broker answers
        if broker_id not in known:
            raise HTTPException(404, f"There is no broker {broker_id}.") from None
        raise HTTPException(502, f"Broker {broker_id} does not answer, and only it knows its settings.") from None
    return render(
        request,
        "broker.html",
        broker_id=broker_id,
        settings=settings_table(request, sorted(settings, key=lambda setting: setting.source == "DEFAULT")),
        sources=Counter((held_back(setting) or setting).source for setting in settings),
    )


async def _own_value(admin: AsyncAdmin, broker_id: int, key: str) -> ConfigEntry | None:
    """Returns the value that was set for this broker alone, which comes before the one for all brokers."""
    resource = ConfigResource(ConfigResourceType.BROKER, str(broker_id), {key: None})
    entries = (held_back(entry) or entry for entry in (await admin.describe_configs([resource]))[resource])
    return next((entry for entry in entries if entry.name == key and entry.source == "BROKER"), None)


async def _check_for_all(admin: AsyncAdmin, key: str) -> list[int]:
    """Checks that a change for all brokers would apply to all. Returns the brokers that cannot be asked.

    :raises ValueError: a broker has its own value
    """
    unasked = []
    for broker in (await admin.describe_cluster()).brokers:
        if broker.fenced:
            unasked.append(broker.broker_id)
        elif own := await _own_value(admin, broker.broker_id, key):
            shown = "" if own.is_sensitive else f" ({input_text(own) or 'empty'})"
            raise ValueError(
                f"broker {broker.broker_id} has its own value{shown}, which would stay in force. "
                "Reset it on the page of that broker first, or untick “all brokers”"
            )
    return unasked


async def _configure(request: Request, form: FormData) -> str:
    admin = visit_of(request).admin()
    broker_id = request.path_params["broker"]
    key = text_of(form, "setting")
    value = entered_value(key, form)
    if "everywhere" not in form:
        if value is None and not await _own_value(admin, broker_id, key):
            raise ValueError(f"broker {broker_id} has no value of its own. To reset the shared one, tick “all brokers”")
        await alter_setting(request, form, ConfigResource(ConfigResourceType.BROKER, str(broker_id), {key: value}))
        return f"{key} was changed."
    unasked = await _check_for_all(admin, key)
    await alter_setting(request, form, ConfigResource(ConfigResourceType.BROKER, "", {key: value}))
    doubts = "".join(f" Broker {number} is fenced, and keeps its own value if it has one." for number in unasked)
    return f"{key} was changed for all brokers.{doubts}"


async def _elect(request: Request, _: FormData) -> str:
    outcomes = await visit_of(request).admin().elect_leaders()
    failed = sum(error is not None for error in outcomes.values())
    return f"{len(outcomes) - failed} partitions are led by their first replica again" + (
        f"; {failed} could not be changed." if failed else "."
    )


ROUTES = [
    Route("/brokers", listing),
    Route("/brokers/leaders", change(_elect), methods=["POST"]),
    Route("/brokers/{broker:int}", broker_page),
    Route("/brokers/{broker:int}/settings", change(_configure), methods=["POST"]),
]
