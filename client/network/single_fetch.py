"""Fetches record batches of one partition with a single request, for readers that are no consumer."""

from typing import Final
from uuid import UUID

from ...proto.broker_pb2 import FetchRequest
from ...proto.errors import ErrorCode, error_for
from ...proto.identifiers import NONE_ID, TopicPartition
from ...proto.records.batch import batches
from .cluster_client import ClusterClient
from .leader import with_leader

_FETCH_WAIT_MS: Final = 500


async def fetch_batches(
    cluster: ClusterClient, partition: TopicPartition, topic_id: UUID, offset: int, bytes_max: int, timeout_ms: float
) -> bytes:
    """Returns at least one batch. The offset must be before the end of the log."""
    request = FetchRequest(max_wait_ms=_FETCH_WAIT_MS, min_bytes=1, max_bytes=bytes_max)
    request.partitions.add(
        topic=partition.topic,
        topic_id=topic_id.bytes,
        partition=partition.partition,
        current_leader_epoch=NONE_ID,
        fetch_offset=offset,
        partition_max_bytes=bytes_max,
        last_fetched_epoch=NONE_ID,
    )

    async def fetch(leader_id: int) -> bytes:
        (fetched,) = (await cluster.call_broker(leader_id, "Fetch", request, timeout_ms, grows=True)).partitions
        code = ErrorCode.of(fetched.error_code)
        records: bytes = fetched.records
        if code is ErrorCode.NONE and next(batches(records), None) is None:
            code = ErrorCode.OFFSET_NOT_AVAILABLE  # a new leader, or a slow disk or bucket
        if code is not ErrorCode.NONE:
            raise error_for(code, f"{partition} at offset {offset}: {fetched.error_message or code.message}")
        return records

    return await with_leader(cluster, partition, fetch, timeout_ms)
