"""Appends one record batch as it is, for writers that are no producer."""

from ...proto.broker_pb2 import ProduceRequest
from ...proto.errors import ErrorCode, error_for
from ...proto.identifiers import NONE_ID, TopicPartition
from .cluster_client import ClusterClient
from .leader import with_leader


async def produce_batch(cluster: ClusterClient, partition: TopicPartition, batch: bytes, timeout_ms: float) -> None:
    """Returns when all in-sync replicas have the batch. It has no producer id, so a lost response can double it."""
    request = ProduceRequest(acks=-1, timeout_ms=int(timeout_ms))
    request.partitions.add(
        topic=partition.topic, partition=partition.partition, current_leader_epoch=NONE_ID, records=batch
    )

    async def produce(leader_id: int) -> None:
        (outcome,) = (await cluster.call_broker(leader_id, "Produce", request, timeout_ms, grows=True)).partitions
        if code := ErrorCode.of(outcome.error_code):
            raise error_for(code, f"{partition}: {outcome.error_message or code.message}")

    await with_leader(cluster, partition, produce, timeout_ms)
