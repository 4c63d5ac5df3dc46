"""Has every replica of some topics read and check its records, and compares the replicas. No record is copied."""

from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from typing import Final, NamedTuple, Unpack

from ...base.background import run_together
from ...client.admin import AsyncAdmin
from ...client.arguments import CommonArguments
from ...client.config import admin_config
from ...client.network.cluster_client import ClusterClient
from ...proto.digest_pb2 import DigestReplicaRequest, DigestReplicaResponse
from ...proto.errors import KafkaError
from .findings import PartitionResult, Verification
from .partition import PartitionWalk

PARTITIONS_AT_ONCE: Final = 4
CALL_MS_MAX: Final = 30_000
_EMPTY_PARTITION_BYTES: Final = 100_000
"""A partition takes about as long as this many bytes, even if it is empty."""


class Progress(NamedTuple):
    """How far a verification is."""

    share: float  # from 0 to 1, by the sizes of the logs
    partitions_done: int
    partitions: int


async def verify(
    topics: Collection[str] = (),
    on_progress: Callable[[Progress], None] = lambda _: None,
    **arguments: Unpack[CommonArguments],
) -> Verification:
    """Compares the replicas of these topics, by default of all that the user may describe. Damage is repaired.

    :raises UnknownTopicOrPartitionError: a topic does not exist
    :raises TopicAuthorizationFailedError: the user may not read a topic
    :raises NodeNotReadyError: no broker responds
    """
    async with AsyncAdmin(**arguments) as admin:
        described = await admin.describe_topics(topics or None)
    cluster = ClusterClient(admin_config(arguments))
    failed: dict[int, KafkaError] = {}

    async def ask(broker_id: int, request: DigestReplicaRequest) -> DigestReplicaResponse:
        """Sends a request to a broker. One that hangs is waited for only once, and not for each of its partitions."""
        if broker_id not in failed:
            try:
                response: DigestReplicaResponse = await cluster.call_broker(
                    broker_id, "DigestReplica", request, CALL_MS_MAX
                )
                return response
            except KafkaError as error:
                failed.setdefault(broker_id, error)
        raise KafkaError(str(failed[broker_id]))

    walks = [
        PartitionWalk(PartitionResult(topic.name, info.partition, info.replicas), topic.topic_id.bytes, info.isr, ask)
        for topic in described
        for info in topic.partitions
    ]
    try:
        await cluster.refresh()
        await _for_each(walks, PartitionWalk.begin)
        await _walk(walks, on_progress)
    finally:
        await cluster.close()
    return Verification(tuple(walk.result for walk in walks))


async def _walk(walks: Sequence[PartitionWalk], on_progress: Callable[[Progress], None]) -> None:
    total = sum(walk.size_bytes + _EMPTY_PARTITION_BYTES for walk in walks)
    done = 0.0
    partitions_done = 0

    async def go(walk: PartitionWalk) -> None:
        nonlocal done, partitions_done
        weight = walk.size_bytes + _EMPTY_PARTITION_BYTES
        counted = 0.0
        goes_on = True
        while goes_on:
            goes_on = await walk.step()
            share = max(counted, walk.share_done) if goes_on else 1.0
            done = done + weight * (share - counted)
            counted = share
            partitions_done += not goes_on
            on_progress(Progress(min(1.0, done / total), partitions_done, len(walks)))

    await _for_each(walks, go)


async def _for_each(walks: Sequence[PartitionWalk], do: Callable[[PartitionWalk], Awaitable[None]]) -> None:
    async def work(waiting: Iterator[PartitionWalk]) -> None:
        for walk in waiting:
            await do(walk)

    waiting = iter(walks)
    await run_together(*(work(waiting) for _ in range(PARTITIONS_AT_ONCE)))
