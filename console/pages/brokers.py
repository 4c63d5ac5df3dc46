"""Brokers and controllers: addresses, disks, settings, and partitions that are being moved."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress

from starlette.datastructures import FormData
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ...client import AsyncAdmin, BucketInfo, ClusterInfo, ConfigResource, ConfigResourceType, ProblemList
from ...client.operations.status.cluster_status import bucket_line
from ...client.operations.status.problems import fault_lines
from ...proto.errors import KafkaError, NodeNotReadyError
from ..setting_changes import alter_setting
from ..shown_settings import entered_value
from ..site import OFFSETS_MS_MAX, change, if_allowed, render, rows_of, text_of, visit_of


async def listing(request: Request) -> Response:
    admin = visit_of(request).admin()
    cluster = await admin.describe_cluster()
    topics = await admin.describe_topics()
    partitions = [partition for topic in topics for partition in topic.partitions]
    moves = await if_allowed(admin.list_partition_reassignments())
    bucket = await _bucket(admin, cluster)
    faults_of_nodes = tuple(fault for fault in cluster.problems.faults if not fault.topic)
    return render(
        request,
        "brokers.html",
        cluster=cluster,
        faults=fault_lines(ProblemList(faults_of_nodes)),
        bucket=bucket and bucket_line(bucket),
        leaders=Counter(partition.leader for partition in partitions),
        replicas=Counter(broker for partition in partitions for broker in partition.replicas),
        moves=None if moves is None else rows_of(request, list(moves.items())),
    )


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
    wanted = request.query_params.get("name", "")
    return render(
        request,
        "broker.html",
        broker_id=broker_id,
        settings=sorted(
            (setting for setting in settings if wanted.lower() in setting.name),
            key=lambda setting: setting.source == "DEFAULT",
        ),
        wanted=wanted,
    )


async def _configure(request: Request, form: FormData) -> str:
    key = text_of(form, "setting")
    value = entered_value(key, form)
    everywhere = "everywhere" in form
    resource = ConfigResource(
        ConfigResourceType.BROKER, "" if everywhere else str(request.path_params["broker"]), {key: value}
    )
    await alter_setting(request, form, resource)
    return f"{key} was changed{' for all brokers' if everywhere else ''}."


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
