"""Asks every broker of the cluster, because each knows only a part of the groups or transactions."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final

from ...proto.errors import ClusterAuthorizationFailedError, KafkaError, KafkaTimeoutError, error_for
from .backoff import client_backoff
from .cluster_client import ClusterClient

_CALL_TIMEOUT_MS: Final = 3000


async def ask_every_broker(
    cluster: ClusterClient,
    name: str,
    request: Any,
    what: str,
    timeout_ms: float,
    lacking: Callable[[Sequence[Any]], KafkaError | None] = lambda _: None,
) -> dict[int, Any]:
    """Returns the responses of all live brokers, by broker id. If one of them cannot answer yet, all are asked again.

    They are also asked again while `lacking` finds a retriable error in their responses together.

    :raises KafkaTimeoutError: one could not answer in time; `what` says what was asked for
    :raises KafkaError: a retry would not help
    """
    deadline_ms = cluster.clock.monotonic_ms() + timeout_ms
    backoff = client_backoff(cluster.random)
    goal = f"to list the {what}"
    while True:
        await cluster.refresh_within(deadline_ms - cluster.clock.monotonic_ms())
        broker_ids = list(cluster.cache.brokers)
        responses = await asyncio.gather(*(_ask(cluster, broker_id, name, request) for broker_id in broker_ids))
        error = next((response for response in responses if isinstance(response, KafkaError)), None) or lacking(
            responses
        )
        if error is None:
            cluster.waits.ended(goal)
            return dict(zip(broker_ids, responses, strict=True))
        if not error.retriable:
            raise error
        wait_ms = backoff.next_ms()
        if cluster.clock.monotonic_ms() + wait_ms >= deadline_ms:
            raise KafkaTimeoutError(f"could not list the {what} in time: {error}")
        cluster.waits.failed(goal, error)
        await asyncio.sleep(wait_ms / 1000)


async def ask_each_broker_once(cluster: ClusterClient, name: str, request: Any, timeout_ms: float) -> dict[int, Any]:
    """Returns the response or the KafkaError of each live broker, for lists that are of use without one of them.

    :raises NodeNotReadyError: no broker has responded within the timeout
    :raises ClusterAuthorizationFailedError: the user may not ask this
    """
    await cluster.refresh_within(timeout_ms)
    broker_ids = sorted(cluster.cache.brokers)
    responses = await asyncio.gather(*(_ask(cluster, broker_id, name, request) for broker_id in broker_ids))
    for response in responses:
        if isinstance(response, ClusterAuthorizationFailedError):
            raise response
    return dict(zip(broker_ids, responses, strict=True))


async def _ask(cluster: ClusterClient, broker_id: int, name: str, request: Any) -> Any:
    """Returns the response, or the error."""
    try:
        response = await cluster.call_broker(broker_id, name, request, _CALL_TIMEOUT_MS, grows=True)
    except KafkaError as error:
        return error
    code = getattr(response, "error_code", 0)
    return error_for(code) if code else response
