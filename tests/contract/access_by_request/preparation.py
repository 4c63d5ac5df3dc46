"""Creates what the requests are about, and a user for each state of each row, through any cluster's Kafka protocol."""

import asyncio
import dataclasses
import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from typing import Any, Final
from uuid import UUID

from contract.access_by_request.kafka_requests import (
    MEMBER_ID,
    TRANSACTION_TIMEOUT,
    share_join,
    share_reset,
    streams_join,
)
from contract.access_by_request.row import ABSENT, NO_PERMISSION, UNUSED_ID, RequiredPermission, Resources, Row
from harness.kafka_client import KEYS, KafkaClient
from harness.kafka_handlers import request_of
from harness.waiting import WAIT_S
from klamm.broker.kafka.table import APIS
from klamm.cluster.security.acls import PatternType, Permission, ResourceType
from klamm.proto.errors import ErrorCode

PASSWORD: Final = "a-long-secret"
NOBODY: Final = "nobody"
"""The user without any permission."""

_SALT: Final = b"salt"
_ITERATIONS: Final = 4096
_SCRAM_SHA_256: Final = 1
_TIMEOUT: Final = timedelta(seconds=30)
_GROUP, _TRANSACTION = 0, 1
_ANY: Final = 1


async def ask(client: KafkaClient, api: str, fields: Mapping[str, Any], version: int | None = None) -> Any:
    """Sends a request, by default in the newest version that Klamm supports. Returns kio's response."""
    version = newest(api) if version is None else version
    return await client.call(api, version, request_of(api, version, **fields))


def newest(api: str) -> int:
    """The newest version of an API that Klamm supports."""
    return APIS[KEYS[api]].max_version


def errors_in(message: Any) -> Iterator[int]:
    """Every error in a response, at any depth."""
    if isinstance(message, tuple):
        for each in message:
            yield from errors_in(each)
    for field in dataclasses.fields(message) if dataclasses.is_dataclass(message) else ():
        value = getattr(message, field.name)
        if field.name.endswith("error_code"):
            if value:
                yield int(value)
        else:
            yield from errors_in(value)


def user_of(row: Row, state: str) -> str:
    """The user that has exactly the permissions of this state."""
    return NOBODY if state in (NO_PERMISSION, ABSENT) else f"{row.name}-{row.states.index(state)}"


async def prepare(admin: KafkaClient, rows: Sequence[Row]) -> dict[str, Resources]:
    """Returns the resources by the name of the row, once the cluster serves them and knows all users and ACLs.

    :param admin: a client that may do everything
    """
    topic_ids = await _create_topics(admin, [row.name for row in rows if row.has_topic])
    resources = {}
    ids = [row.name for row in rows if _needs(row, ResourceType.TRANSACTIONAL_ID) or row.api == "write_txn_markers"]
    await _when_ready(admin, "find_coordinator", {"key_type": _TRANSACTION, "coordinator_keys": ids})
    for row in rows:
        producer = -1, -1
        if row.name in ids:
            fields = {"transactional_id": row.name, "transaction_timeout": TRANSACTION_TIMEOUT}
            response = await _when_ready(admin, "init_producer_id", fields)
            producer = response.producer_id, response.producer_epoch
        resources[row.name] = Resources(row.name, topic_ids.get(row.name, UNUSED_ID), *producer)
    await _create_groups(admin, rows, resources)
    await _create_users(admin, rows)
    return resources


def _needs(row: Row, resource_type: ResourceType) -> bool:
    return any(permission.resource_type is resource_type for permission in row.permissions)


async def _when_ready(client: KafkaClient, api: str, fields: Mapping[str, Any], version: int | None = None) -> Any:
    """Asks again while the cluster still creates what the request needs, as every client does.

    :raises AssertionError: any other error
    """
    async with asyncio.timeout(WAIT_S):
        while True:
            response = await ask(client, api, fields, version)
            errors = set(errors_in(response))
            if not errors:
                return response
            assert all(ErrorCode.of(error).retriable for error in errors), (api, errors)
            await asyncio.sleep(0.02)


async def _create_topics(admin: KafkaClient, names: Iterable[str]) -> dict[str, UUID]:
    topics = [{"name": name, "num_partitions": 1, "replication_factor": 1} for name in names]
    await _when_ready(admin, "create_topics", {"topics": topics, "timeout": _TIMEOUT}, version=4)  # without settings
    partitions = [{"partition_index": 0, "timestamp": -1}]
    listed = [{"name": topic["name"], "partitions": partitions} for topic in topics]
    await _when_ready(admin, "list_offsets", {"replica_id": -1, "topics": listed})  # their leaders answer
    described = await _when_ready(admin, "metadata", {"topics": [{"name": topic["name"]} for topic in topics]})
    return {topic.name: topic.topic_id for topic in described.topics}


async def _create_groups(admin: KafkaClient, rows: Iterable[Row], resources: Mapping[str, Resources]) -> None:
    """Each group has a committed offset. The one that is described has a member, because its topics count, too."""
    groups = [row for row in rows if _needs(row, ResourceType.GROUP) or row.api == "list_groups"]
    await _when_ready(admin, "find_coordinator", {"key_type": _GROUP, "coordinator_keys": [row.name for row in groups]})
    for row in groups:
        if row.is_of_share_group:
            await _when_ready(admin, "share_group_heartbeat", share_join(resources[row.name]))
            continue
        if row.is_of_empty_share_group:
            await _when_ready(admin, "alter_share_group_offsets", share_reset(resources[row.name]))
            continue
        partitions = [{"partition_index": 0, "committed_offset": 0}]
        topics = [{"topic_id": resources[row.name].topic_id, "partitions": partitions}]
        group = {"group_id": row.name, "generation_id_or_member_epoch": -1}
        await _when_ready(admin, "offset_commit", {**group, "topics": topics})
        if row.api == "consumer_group_describe":
            await _join(admin, row.name)
        if row.api == "streams_group_describe":
            await _when_ready(admin, "streams_group_heartbeat", streams_join(row.name))


async def _join(admin: KafkaClient, name: str) -> None:
    """Adds a member to a group, and waits until it has the partition of the topic."""
    member = {"group_id": name, "member_id": MEMBER_ID, "rebalance_timeout": _TIMEOUT}
    topics: Mapping[str, Any] = {"subscribed_topic_names": [name], "topic_partitions": []}
    epoch, assigned = 0, None
    async with asyncio.timeout(WAIT_S):
        while not assigned:
            response = await _when_ready(admin, "consumer_group_heartbeat", {**member, "member_epoch": epoch, **topics})
            epoch, topics = response.member_epoch, {}
            assigned = response.assignment and response.assignment.topic_partitions


async def _create_users(admin: KafkaClient, rows: Iterable[Row]) -> None:
    users: dict[str, tuple[Row, tuple[RequiredPermission, ...]]] = {}
    for row in rows:
        for state, of_state in row.permissions_by_state():
            users[user_of(row, state)] = row, of_state
    salted = hashlib.pbkdf2_hmac("sha256", PASSWORD.encode(), _SALT, _ITERATIONS)
    credential = {"mechanism": _SCRAM_SHA_256, "iterations": _ITERATIONS, "salt": _SALT, "salted_password": salted}
    upsertions = [{"name": user, **credential} for user in users]
    await _when_ready(admin, "alter_user_scram_credentials", {"upsertions": upsertions})
    acls = [_acl(user, permission, row) for user, (row, of_state) in users.items() for permission in of_state]
    await _when_ready(admin, "create_acls", {"creations": acls})
    await _await_acl(admin, acls[-1])


def _acl(user: str, permission: RequiredPermission, row: Row) -> dict[str, Any]:
    return {
        "resource_type": int(permission.resource_type),
        "resource_name": permission.resource_name(row),
        "resource_pattern_type": int(PatternType.LITERAL),
        "principal": f"User:{user}",
        "host": "*",
        "operation": int(permission.operation),
        "permission_type": int(Permission.ALLOW),
    }


async def _await_acl(admin: KafkaClient, acl: Mapping[str, Any]) -> None:
    """Waits until the broker knows an ACL. It then knows everything that was created before."""
    wanted = {"resource_type_filter": _ANY, "pattern_type_filter": _ANY, "operation": _ANY, "permission_type": _ANY}
    wanted["principal_filter"] = acl["principal"]
    async with asyncio.timeout(WAIT_S):
        while not (await ask(admin, "describe_acls", wanted)).resources:  # noqa: ASYNC110  # no event tells
            await asyncio.sleep(0.02)
