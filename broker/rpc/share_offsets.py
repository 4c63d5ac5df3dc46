"""The calls of the gRPC service Broker for the offsets of share groups. The rules are in `groups/share/`."""

from typing import override

from ...proto import share_offsets_pb2 as pb
from ...proto.command_pb2 import PartitionOutcome
from ...proto.errors import ErrorCode
from ..groups.share.offset_requests import DescribedPartition, PartitionReset
from ..shares.stored_state import RecordState, Snapshot, StateRange
from .errors import Context, abort, check_count
from .groups import OFFSETS_PER_REQUEST_MAX, GroupCalls


class ShareOffsetCalls(GroupCalls):
    """A part of `service.BrokerService`."""

    @override
    async def DescribeShareGroupOffsets(
        self, request: pb.DescribeShareGroupOffsetsRequest, context: Context
    ) -> pb.DescribeShareGroupOffsetsResponse:
        await check_count(context, request.partitions, OFFSETS_PER_REQUEST_MAX, "partitions")
        named = list(dict.fromkeys((asked.topic, asked.partition) for asked in request.partitions))
        offsets = self._parts.seen_by(context).share_offsets
        result = await offsets.describe(
            request.group_id, None if request.all_partitions else named, with_progress=not request.with_ranges
        )
        return pb.DescribeShareGroupOffsetsResponse(
            error_code=result.error,
            error_message=result.message,
            partitions=[
                _described(partition, request.with_ranges)
                for partition in result.partitions
                if partition.is_known or partition.error
            ],
        )

    @override
    async def AlterShareGroupOffsets(
        self, request: pb.AlterShareGroupOffsetsRequest, context: Context
    ) -> pb.AlterShareGroupOffsetsResponse:
        await check_count(context, request.partitions, OFFSETS_PER_REQUEST_MAX, "partitions")
        try:
            resets = [
                PartitionReset(
                    asked.topic, asked.partition, _snapshot(asked.snapshot) if asked.HasField("snapshot") else None
                )
                for asked in request.partitions
            ]
        except ValueError as error:
            await abort(context, ErrorCode.INVALID_REQUEST, str(error))
        result = await self._parts.seen_by(context).share_offsets.alter(request.group_id, resets)
        return pb.AlterShareGroupOffsetsResponse(
            error_code=result.error,
            error_message=result.message,
            partitions=[
                PartitionOutcome(topic=reset.topic, partition=reset.partition, error_code=error, error_message=message)
                for reset, (error, message) in zip(resets, result.outcomes, strict=False)
            ],
        )

    @override
    async def DeleteShareGroupOffsets(
        self, request: pb.DeleteShareGroupOffsetsRequest, context: Context
    ) -> pb.DeleteShareGroupOffsetsResponse:
        await check_count(context, request.topics, OFFSETS_PER_REQUEST_MAX, "topics")
        names = list(dict.fromkeys(request.topics))
        result = await self._parts.seen_by(context).share_offsets.delete(request.group_id, names)
        return pb.DeleteShareGroupOffsetsResponse(
            error_code=result.error,
            error_message=result.message,
            topics=[
                pb.ShareTopicOutcome(topic=name, error_code=error, error_message=message)
                for name, (error, message) in zip(names, result.outcomes, strict=False)
            ],
        )


def _described(described: DescribedPartition, with_ranges: bool) -> pb.SharePartitionOffsets:
    message = pb.SharePartitionOffsets(topic=described.topic, partition=described.partition, error_code=described.error)
    if described.snapshot is not None:
        ranges = (
            [pb.ShareRange(**state_range._asdict()) for state_range in described.snapshot.ranges] if with_ranges else []
        )
        message.snapshot.CopyFrom(pb.ShareSnapshot(start_offset=described.snapshot.start_offset, ranges=ranges))
    if described.progress is not None:
        message.progress.CopyFrom(pb.ShareProgress(**described.progress._asdict()))
    return message


def _snapshot(message: pb.ShareSnapshot) -> Snapshot:
    """Converts a message to a snapshot.

    :raises ValueError: a state is unknown
    """
    return Snapshot(
        message.start_offset,
        tuple(
            StateRange(span.first_offset, span.last_offset, RecordState(span.state), span.delivery_count)
            for span in message.ranges
        ),
    )
