"""The calls of the gRPC service Broker that inspect or change the replicas on this broker.

Operators use them to delete old records, verify a replica, discard records that are damaged on every replica (rule 39),
and manage records that were set aside (rule 36). Set-aside folders belong to the broker's disk, and their records to a
topic, so those calls need a permission on both.
"""

from typing import Final, override

from ...cluster.security.acls import Operation, ResourceType
from ...proto import broker_pb2
from ...proto.broker_pb2 import DeleteRecordsRequest, DeleteRecordsResponse, GiveUpDamagedRequest, GiveUpDamagedResponse
from ...proto.digest_pb2 import DigestReplicaRequest, DigestReplicaResponse
from ...proto.errors import ErrorCode, KafkaError
from ...proto.identifiers import NONE_ID, TopicPartition, optional_topic_id
from ..access.partitions import limit_wait
from ..log.disks.all_logs import AllSetAside
from ..log.views.digest import READ_BYTES_MAX, LogDigest
from ..replication.partitions import Partitions
from ..replication.record_deletion import RecordDeletion
from .admin import NAMES_PER_REQUEST_MAX, AdminCalls
from .errors import Context, abort, abort_with, abort_without, check_count

ENTRIES_PER_RESPONSE_MAX: Final = 20_000
_POSITION_MAX: Final = 2**40


class ReplicaCalls(AdminCalls):
    """A part of `service.BrokerService`."""

    @override
    async def ListSetAside(
        self, _: broker_pb2.ListSetAsideRequest, context: Context
    ) -> broker_pb2.ListSetAsideResponse:
        folders = await self._set_aside_folders(context, Operation.DESCRIBE)
        try:
            entries = await folders.entries()
        except KafkaError as error:
            await abort_with(context, error)
        response = broker_pb2.ListSetAsideResponse()
        for entry in entries[:ENTRIES_PER_RESPONSE_MAX]:
            response.entries.add(
                reference=broker_pb2.SetAsideReference(**entry.topic_partition._asdict(), id=entry.id),
                folder=entry.name,
                log_dir=entry.log_dir,
                reason=entry.reason,
                first_offset=entry.first_offset,
                end_offset=NONE_ID if entry.end_offset is None else entry.end_offset,
                size_bytes=entry.size_bytes,
                time_ms=entry.time_ms,
            )
        return response

    @override
    async def ReadSetAside(
        self, request: broker_pb2.ReadSetAsideRequest, context: Context
    ) -> broker_pb2.ReadSetAsideResponse:
        folders = await self._set_aside_folders(context, Operation.DESCRIBE)
        name = await self._allowed(context, request.reference, Operation.READ)
        if not 0 <= request.position <= _POSITION_MAX:
            await abort(context, ErrorCode.INVALID_REQUEST, f"no segment file has the position {request.position}")
        try:
            chunk = await folders.read(name, request.reference.id, request.segment, request.position)
        except KafkaError as error:
            await abort_with(context, error)
        following = NONE_ID if chunk.next_segment is None else chunk.next_segment
        return broker_pb2.ReadSetAsideResponse(segment=chunk.segment, data=chunk.data, next_segment=following)

    @override
    async def DropSetAside(
        self, request: broker_pb2.DropSetAsideRequest, context: Context
    ) -> broker_pb2.DropSetAsideResponse:
        folders = await self._set_aside_folders(context, Operation.ALTER)
        name = await self._allowed(context, request.reference, Operation.DELETE)
        self._parts.seen_by(context).permissions.log_change(
            "dropping_requested", **name._asdict(), id=request.reference.id
        )
        try:
            await folders.drop(name, request.reference.id)
        except KafkaError as error:
            await abort_with(context, error)
        return broker_pb2.DropSetAsideResponse()

    async def _set_aside_folders(self, context: Context, operation: Operation) -> AllSetAside:
        if not self._parts.seen_by(context).allows(operation, ResourceType.CLUSTER):
            await abort_without(context, operation)
        return self._parts.replica_manager.log_dirs.set_aside_folders

    async def _allowed(
        self, context: Context, reference: broker_pb2.SetAsideReference, operation: Operation
    ) -> TopicPartition:
        client = self._parts.seen_by(context)
        if not client.allows(operation, ResourceType.TOPIC, reference.topic):
            error = ErrorCode.TOPIC_AUTHORIZATION_FAILED
            await abort(context, error, client.permissions.needs(operation, ResourceType.TOPIC, reference.topic))
        return TopicPartition(reference.topic, reference.partition)

    @override
    async def DeleteRecords(self, request: DeleteRecordsRequest, context: Context) -> DeleteRecordsResponse:
        """Answers each partition separately. Needs Delete on the topic."""
        await check_count(context, request.partitions, NAMES_PER_REQUEST_MAX, "partitions")
        wanted = [
            RecordDeletion(TopicPartition(asked.topic, asked.partition), asked.before_offset)
            for asked in request.partitions
        ]
        partitions = self._parts.seen_by(context).partitions
        outcomes = await partitions.delete_records(wanted, limit_wait(request.timeout_ms))
        response = DeleteRecordsResponse()
        for asked, outcome in zip(request.partitions, outcomes, strict=True):
            response.partitions.add(
                topic=asked.topic,
                partition=asked.partition,
                error_code=outcome.error,
                low_watermark=NONE_ID if outcome.low_watermark is None else outcome.low_watermark,
            )
        return response

    @override
    async def DigestReplica(self, request: DigestReplicaRequest, context: Context) -> DigestReplicaResponse:
        """Returns digests of a replica.

        Needs Read on the topic, because records can be guessed from digests. It counts as a fetch for quotas.
        """
        client = self._parts.seen_by(context)
        if not client.allows(Operation.READ, ResourceType.TOPIC, request.topic):
            message = client.permissions.needs(Operation.READ, ResourceType.TOPIC, request.topic)
            return DigestReplicaResponse(error_code=ErrorCode.TOPIC_AUTHORIZATION_FAILED, error_message=message)
        throttle = client.throttle
        if throttle is not None:
            await throttle.before_fetch(context.peer(), READ_BYTES_MAX)
        response = await digest_replica(self._parts.replica_manager.partitions, request)
        if throttle is not None and response.read_bytes:
            throttle.pause_for_fetched(response.read_bytes)
        return response

    @override
    async def GiveUpDamaged(self, request: GiveUpDamagedRequest, context: Context) -> GiveUpDamagedResponse:
        """Gives up damaged records. Needs Delete on the topic, like DeleteRecords."""
        client = self._parts.seen_by(context)
        if not client.allows(Operation.DELETE, ResourceType.TOPIC, request.topic):
            error = ErrorCode.TOPIC_AUTHORIZATION_FAILED
            await abort(context, error, client.permissions.needs(Operation.DELETE, ResourceType.TOPIC, request.topic))
        partitions = self._parts.replica_manager.partitions
        leading = partitions.leading(request.topic, None, request.partition, None)
        if isinstance(leading, ErrorCode):
            await abort(context, leading, leading.message)
        client.permissions.log_change("giving_up_requested", topic=request.topic, partition=request.partition)
        try:
            given_up = await self._parts.replica_manager.repairs.give_up(leading[0], force=request.force)
        except KafkaError as failure:
            await abort_with(context, failure)
        response = GiveUpDamagedResponse()
        for first_offset, end_offset in given_up:
            response.ranges.add(first_offset=first_offset, end_offset=end_offset)
        return response


async def digest_replica(partitions: Partitions, request: DigestReplicaRequest) -> DigestReplicaResponse:
    """Reads this broker's replica, whether it leads or not."""
    partition = partitions.get(request.topic, request.partition)
    topic_id = optional_topic_id(request.topic_id)
    if partition is None or topic_id not in (None, partition.topic_id_partition.topic_id):
        return DigestReplicaResponse(error_code=partitions.why_absent(request.topic, topic_id, request.partition))
    log = partition.log
    try:
        high_watermark = partition.high_watermark
        last_stable_offset = partition.last_stable_offset
        response = await LogDigest(log, request, last_stable_offset if request.by_record else high_watermark).read()
    except KafkaError as error:
        return DigestReplicaResponse(error_code=error.error_code, error_message=str(error))
    response.log_start_offset = log.log_start_offset
    response.start_offset = partition.start_offset
    response.log_end_offset = log.log_end_offset
    response.high_watermark = high_watermark
    response.last_stable_offset = last_stable_offset
    response.size_bytes = log.size_bytes
    response.is_compacted = log.has_gaps or log.config.compacted
    return response
