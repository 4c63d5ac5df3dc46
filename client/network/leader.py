"""Sends a request to the leader of a partition, and follows the leadership when it moves."""

import asyncio
from collections.abc import Awaitable, Callable

from ...proto.errors import ErrorCode, KafkaError, error_for
from ...proto.identifiers import TopicPartition
from .backoff import client_backoff
from .cluster_client import ClusterClient


async def with_leader[Result](
    cluster: ClusterClient, partition: TopicPartition, attempt: Callable[[int], Awaitable[Result]], timeout_ms: float
) -> Result:
    """Calls `attempt` with the id of the leader, and again after each retriable error until the timeout."""
    deadline_ms = cluster.clock.monotonic_ms() + timeout_ms
    backoff = client_backoff(cluster.random)
    if cluster.cache.leader_of(partition) is None:
        await cluster.refresh_within(timeout_ms, (partition.topic,))
    while True:
        leader = cluster.cache.leader_of(partition)
        if leader is not None:
            try:
                result = await attempt(leader.broker_id)
                cluster.waits.ended("for a leader")
                return result
            except KafkaError as error:
                failure = error
        else:
            cluster.cache.check_allowed(partition.topic)
            missing = cluster.cache.topic(partition.topic) is None
            code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if missing else ErrorCode.LEADER_NOT_AVAILABLE
            failure = error_for(code, f"{partition}: {code.message}")
        wait_ms = backoff.next_ms()
        if not failure.retriable or cluster.clock.monotonic_ms() + wait_ms >= deadline_ms:
            raise failure
        cluster.waits.failed("for a leader", failure)
        await asyncio.sleep(wait_ms / 1000)
        await cluster.refresh_within(deadline_ms - cluster.clock.monotonic_ms(), (partition.topic,))
