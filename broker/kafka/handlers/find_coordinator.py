"""FindCoordinator (key 10), versions 0 to 6: finds the broker that coordinates a group or a transactional id.

    1    key types: groups and transactions; an error message
    3    flexible
    4    many keys in one request (KIP-699)
    6    key type 2, share groups (KIP-932)

Key type 2 asks who stores the state of `group:topic id:partition`. Here that is the coordinator of the group. As in
Apache Kafka, it needs the permission of a broker; members of share groups ask with key type 0.
"""

import re
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from ....cluster.security.acls import Operation, ResourceType
from ....proto.errors import ErrorCode
from ....proto.identifiers import NONE_ID, BrokerId
from ...groups.ask_each import ask_each
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.find_coordinator import Coordinator, FindCoordinatorRequest, FindCoordinatorResponse
from .shared.crashes import wait_for_failure_detection
from .shared.topic_view import endpoint_of

KEYS_MAX: Final = 10_000
_GROUP: Final = 0
_TRANSACTION: Final = 1
_SHARE: Final = 2
_BATCHED_VERSION: Final = 4
_SHARE_VERSION: Final = 6
_SHARE_KEY_END: Final = re.compile(r":[\w-]{22}:\d{1,10}\Z", re.ASCII)


class _Coordinator(NamedTuple):
    error: ErrorCode
    message: str | None = None
    node_id: int = NONE_ID
    host: str = ""
    port: int = NONE_ID


async def handle(request: FindCoordinatorRequest, context: RequestContext) -> FindCoordinatorResponse:
    """Answers each key separately. Creates __consumer_offsets or __transaction_state if it is missing."""
    key_type = request.key_type
    await wait_for_failure_detection(context)
    if context.api_version < _BATCHED_VERSION:
        coordinator = await _find(request.key, key_type, context)
        return FindCoordinatorResponse(
            throttle_time=NO_THROTTLE,
            error_code=coordinator.error,
            error_message=coordinator.message,
            node_id=coordinator.node_id,
            host=coordinator.host,
            port=coordinator.port,
            coordinators=(),
        )
    keys = request.coordinator_keys
    if len(keys) > KEYS_MAX:
        too_many = _Coordinator(ErrorCode.INVALID_REQUEST, f"{len(keys)} keys; a request may name {KEYS_MAX}")
        all_found = [too_many] * len(keys)
    else:
        all_found = await ask_each(keys, lambda key: _find(key, key_type, context))
    coordinators = tuple(
        Coordinator(
            key=key,
            node_id=coordinator.node_id,
            host=coordinator.host,
            port=coordinator.port,
            error_code=coordinator.error,
            error_message=coordinator.message,
        )
        for key, coordinator in zip(keys, all_found, strict=True)
    )
    return FindCoordinatorResponse(throttle_time=NO_THROTTLE, coordinators=coordinators)


async def _find(key: str, key_type: int, context: RequestContext) -> _Coordinator:
    if key_type in (_GROUP, _TRANSACTION):
        return await _locate(key, context.groups.find if key_type == _GROUP else context.transactions.find, context)
    if key_type != _SHARE or context.api_version < _SHARE_VERSION:
        return _Coordinator(ErrorCode.INVALID_REQUEST, f"Key type {key_type} is unknown in this version")
    if not context.allows(Operation.CLUSTER_ACTION, ResourceType.CLUSTER):
        return _Coordinator(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, ErrorCode.CLUSTER_AUTHORIZATION_FAILED.message)
    end = _SHARE_KEY_END.search(key)
    if end is None or not end.start():
        return _Coordinator(ErrorCode.INVALID_REQUEST, "The key must have the form group:topicId:partition")
    return await _locate(key[: end.start()], context.broker.groups.find, context)


async def _locate(
    key: str, find: Callable[[str], Awaitable[BrokerId | ErrorCode]], context: RequestContext
) -> _Coordinator:
    node_id = await find(key)
    # client case: wait-for-new-coordinator
    while not isinstance(node_id, ErrorCode) and await context.broker.lost_leaders.wait_for_successor(node_id):
        node_id = await find(key)
    if isinstance(node_id, ErrorCode):
        return _Coordinator(node_id, node_id.message)
    endpoint = endpoint_of(context.broker.image().brokers.get(node_id), context.listener)
    if endpoint is None:
        error = ErrorCode.COORDINATOR_NOT_AVAILABLE
        return _Coordinator(error, error.message)
    return _Coordinator(ErrorCode.NONE, None, node_id, endpoint.host, endpoint.port)
