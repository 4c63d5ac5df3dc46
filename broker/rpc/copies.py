"""The calls of the gRPC service Broker that write to a topic that is a copy. See `replication/copies.py`.

They need Alter on the cluster, because their batches pass none of the checks of Produce.
"""

from collections.abc import AsyncIterator
from functools import partial
from typing import override

from ...cluster.security.acls import Operation, ResourceType
from ...proto.broker_pb2 import AppendCopyRequest, AppendCopyResponse
from ...proto.errors import ErrorCode, KafkaError
from ...proto.identifiers import RECORD_BATCH_BYTES_MAX, TopicPartition, optional_topic_id
from ..access.partitions import limit_wait
from ..replication.copies import CopyAppend, append_copy
from .admin import AdminCalls
from .errors import Context, abort, abort_with, abort_without
from .large_batches import LargeBatches, joined, pieces_of


class CopyCalls(AdminCalls):
    """A part of `service.BrokerService`."""

    _large_batches: LargeBatches

    @override
    async def AppendCopy(self, request: AppendCopyRequest, context: Context) -> AppendCopyResponse:
        return await self._append_copy(request, request.batches, context)

    @override
    async def AppendLargeCopy(self, requests: AsyncIterator[AppendCopyRequest], context: Context) -> AppendCopyResponse:
        first = await anext(requests, AppendCopyRequest())
        client = self._parts.seen_by(context)
        if not client.allows(Operation.ALTER, ResourceType.CLUSTER):
            await abort_without(context, Operation.ALTER)
        if not 0 <= first.missing_bytes <= RECORD_BATCH_BYTES_MAX - len(first.batches):
            await abort(context, ErrorCode.MESSAGE_TOO_LARGE, f"a request may have {RECORD_BATCH_BYTES_MAX} bytes")
        async with self._large_batches.turn(client.partitions.owner):
            try:
                batches = await joined(first.batches, pieces_of(requests, first.missing_bytes))
            except KafkaError as error:
                await abort_with(context, error)
            return await self._append_copy(first, batches, context)

    async def _append_copy(self, request: AppendCopyRequest, batches: bytes, context: Context) -> AppendCopyResponse:
        client = self._parts.seen_by(context)
        if not client.allows(Operation.ALTER, ResourceType.CLUSTER):
            await abort_without(context, Operation.ALTER)
        name = TopicPartition(request.topic, request.partition)
        topic_id = optional_topic_id(request.topic_id)
        if topic_id is None:
            await abort(context, ErrorCode.INVALID_REQUEST, "the request lacks the id of the topic")
        wanted = CopyAppend(name, topic_id, request.expected_end, batches, request.start_offset, request.keep_records)
        offsets = {"end_offset": request.expected_end, "start_offset": request.start_offset}
        audit = partial(client.permissions.log_change, "copying_requested", **name._asdict(), **offsets)
        try:
            end_offset = await append_copy(self._parts.replica_manager, wanted, limit_wait(request.timeout_ms), audit)
        except KafkaError as error:
            await abort(context, error.error_code, f"{name}: {error}")
        return AppendCopyResponse(end_offset=end_offset)
