"""The gRPC call by which `klamm verify` has a replica read and check its records."""

from __future__ import annotations

from ...cluster.security.acls import Operation, ResourceType
from ...proto.digest_pb2 import DigestReplicaRequest, DigestReplicaResponse
from ...proto.errors import ErrorCode, KafkaError
from ...proto.identifiers import optional_topic_id
from ..log.digest import READ_BYTES_MAX, LogDigest
from ..replication.partitions import Partitions
from .clients import ServedParts
from .errors import Context


class DigestCalls:
    """A part of the service Broker."""

    _parts: ServedParts

    async def DigestReplica(self, request: DigestReplicaRequest, context: Context) -> DigestReplicaResponse:
        """Needs Read on the topic, because records can be guessed from digests. It counts as a fetch for quotas."""
        client = self._parts.seen_by(context)
        if not client.allows(Operation.READ, ResourceType.TOPIC, request.topic):
            return DigestReplicaResponse(error_code=ErrorCode.TOPIC_AUTHORIZATION_FAILED)
        throttle = client.throttle
        if throttle is not None:
            await throttle.before_fetch(context.peer(), READ_BYTES_MAX)
        response = await digest_replica(self._parts.replica_manager.partitions, request)
        if throttle is not None and response.read_bytes:
            throttle.pause_for_fetched(response.read_bytes)
        return response


async def digest_replica(partitions: Partitions, request: DigestReplicaRequest) -> DigestReplicaResponse:
    """Reads this broker's replica, whether it leads or not."""
    partition, topic_id = partitions.get(request.topic, request.partition), optional_topic_id(request.topic_id)
    if partition is None or topic_id not in (None, partition.topic_id_partition.topic_id):
        return DigestReplicaResponse(error_code=partitions.why_absent(request.topic, topic_id, request.partition))
    log = partition.log
    try:
        high_watermark, last_stable_offset = partition.high_watermark, partition.last_stable_offset
        response = await LogDigest(log, request, last_stable_offset if request.by_record else high_watermark).read()
    except KafkaError as error:
        return DigestReplicaResponse(error_code=error.error_code, error_message=str(error))
    response.log_start_offset = log.log_start_offset
    response.log_end_offset = log.log_end_offset
    response.high_watermark = high_watermark
    response.last_stable_offset = last_stable_offset
    response.size_bytes = log.size_bytes
    response.is_compacted = log.offset_gaps.allowed or log.config.compacted
    return response
