"""The calls of the gRPC service Broker for consumer groups, which the SDK uses.

They translate between the messages of proto/broker.proto and the group coordinator (`groups/coordinator.py`), which
holds all the rules. They also limit how many items a request may have.
"""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, override

from ...cluster.image import MetadataImage
from ...cluster.topic_names import OFFSETS_TOPIC
from ...node.process.time_slice import TimeSlice
from ...proto import broker_pb2, broker_pb2_grpc
from ...proto.errors import ErrorCode
from ...proto.identifiers import (
    NONE_ID,
    BrokerId,
    LeaderEpoch,
    Offset,
    ProducerEpoch,
    ProducerId,
    optional_topic_id,
)
from ..access.streams_groups import ClientStreamsGroups
from ..groups.ask_each import ask_each
from ..groups.group_request import (
    GroupType,
    HeartbeatRequest,
    JoinRequest,
    LeaveRequest,
    LeavingMember,
    OffsetCommitRequest,
    OffsetCommitResult,
    OffsetFetchRequest,
    OffsetFetchResult,
    OffsetToCommit,
    SyncRequest,
    TransactionOffsetCommitRequest,
)
from ..groups.shard import NO_ROOM
from ..replication.transactions.verification import ProducerTransaction
from .clients import ServedParts
from .errors import Context, check_count
from .group_descriptions import classic_group, consumer_group, share_group, streams_group
from .peer import attempt_of, client_host

GROUPS_PER_REQUEST_MAX: Final = 10_000
MEMBERS_PER_REQUEST_MAX: Final = 20_000
PROTOCOLS_PER_REQUEST_MAX: Final = 100
OFFSETS_PER_REQUEST_MAX: Final = 100_000
_OFFSET_RESPONSE_BYTES: Final = 256 * 1024
"""A response to OffsetFetch that has reached this size gets no further groups."""
_GROUPS_FETCHED_AT_ONCE: Final = 16
"""Each waits for its coordinator's followers. Some may be fetched in vain, because their sizes are unknown before."""


def _one(text: str) -> str | None:
    """Returns the text, or None if it is empty."""
    return text or None


def _fetched_offsets(result: OffsetFetchResult) -> broker_pb2.OffsetFetchResponse:
    return broker_pb2.OffsetFetchResponse(
        error_code=result.error,
        partitions=[
            broker_pb2.FetchedOffset(
                topic=fetched.topic,
                partition=fetched.partition,
                error_code=fetched.error,
                offset=NONE_ID if fetched.offset is None else fetched.offset,
                leader_epoch=NONE_ID if fetched.leader_epoch is None else fetched.leader_epoch,
                metadata=fetched.metadata,
            )
            for fetched in result.offsets
        ],
    )


async def _add_other_groups(
    response: broker_pb2.OffsetFetchResponse,
    group_ids: Sequence[str],
    fetch: Callable[[str], Awaitable[OffsetFetchResult]],
) -> None:
    """Adds the offsets of as many of these groups as fit into the response."""
    if not group_ids or response.error_code:
        return
    time_slice = TimeSlice()
    bytes_left = _OFFSET_RESPONSE_BYTES - response.ByteSize()
    for start in range(0, len(group_ids), _GROUPS_FETCHED_AT_ONCE):
        if bytes_left <= 0:
            return
        some = group_ids[start : start + _GROUPS_FETCHED_AT_ONCE]
        for group_id, result in zip(some, await ask_each(some, fetch), strict=True):
            if bytes_left > 0:
                other = _fetched_offsets(result)
                response.other_groups[group_id].CopyFrom(other)
                bytes_left -= other.ByteSize()
                await time_slice.pause()


def _offset_commit(request: broker_pb2.OffsetCommitRequest) -> OffsetCommitRequest:
    return OffsetCommitRequest(
        group_id=request.group_id,
        generation_or_member_epoch=request.generation_id,
        member_id=request.member_id,
        group_instance_id=_one(request.group_instance_id),
        offsets=tuple(
            OffsetToCommit(
                topic=offset.topic,
                partition=offset.partition,
                offset=Offset(offset.offset),
                leader_epoch=None if offset.leader_epoch < 0 else LeaderEpoch(offset.leader_epoch),
                metadata=offset.metadata,
                topic_id=optional_topic_id(offset.topic_id),
                cluster_id=offset.cluster_id or None,
            )
            for offset in request.offsets
        ),
    )


def _committed(request: broker_pb2.OffsetCommitRequest, result: OffsetCommitResult) -> broker_pb2.OffsetCommitResponse:
    return broker_pb2.OffsetCommitResponse(
        partitions=[
            broker_pb2.CommittedPartition(
                topic=offset.topic, partition=offset.partition, error_code=error, error_message=_commit_message(error)
            )
            for offset, error in zip(request.offsets, result.errors, strict=True)
        ]
    )


def _commit_message(error: ErrorCode) -> str:
    if error is not ErrorCode.INCONSISTENT_CLUSTER_ID:
        return ""
    return (
        "the offset was read from a cluster that has since been restored or replaced, so it may now belong to another "
        "record; poll again, and commit what the consumer returns from then on"
    )


class GroupCalls(broker_pb2_grpc.BrokerServicer):
    """The part of `service.BrokerService` for consumer groups."""

    _parts: ServedParts

    def _image(self) -> MetadataImage:
        raise NotImplementedError

    # --- finding the coordinator -----------------------------------------------------------------------------

    @override
    async def FindCoordinator(
        self, request: broker_pb2.FindCoordinatorRequest, context: Context
    ) -> broker_pb2.FindCoordinatorResponse:
        """Finds the coordinators of groups, or of transactional ids."""
        await check_count(context, request.group_ids, GROUPS_PER_REQUEST_MAX, "groups")
        is_transactional = request.coordinator_type == broker_pb2.TRANSACTION
        client = self._parts.seen_by(context)
        find = client.transactions.find if is_transactional else client.groups.find
        return broker_pb2.FindCoordinatorResponse(
            coordinators=await ask_each(request.group_ids, partial(self._coordinator_address, find))
        )

    async def _coordinator_address(
        self, find: Callable[[str], Awaitable[BrokerId | ErrorCode]], group_id: str
    ) -> broker_pb2.GroupCoordinatorAddress:
        coordinator = await find(group_id)
        if not isinstance(coordinator, ErrorCode):
            broker = self._image().brokers.get(coordinator)
            endpoint = None if broker is None else broker.endpoints.get(self._parts.listener)
            if endpoint is not None:
                return broker_pb2.GroupCoordinatorAddress(
                    group_id=group_id, broker_id=coordinator, host=endpoint.host, port=endpoint.port
                )
            coordinator = ErrorCode.COORDINATOR_NOT_AVAILABLE
        return broker_pb2.GroupCoordinatorAddress(
            group_id=group_id,
            error_code=coordinator,
            error_message=coordinator.message,
            broker_id=NONE_ID,
            port=NONE_ID,
        )

    # --- members ---------------------------------------------------------------------------------------------

    @override
    async def JoinGroup(self, request: broker_pb2.JoinGroupRequest, context: Context) -> broker_pb2.JoinGroupResponse:
        await check_count(context, request.protocols, PROTOCOLS_PER_REQUEST_MAX, "protocols")
        result = await self._parts.seen_by(context).groups.join(
            JoinRequest(
                group_id=request.group_id,
                member_id=request.member_id,
                group_instance_id=_one(request.group_instance_id),
                client_id=request.client_id,
                client_host=client_host(context),
                protocol_type=request.protocol_type,
                protocols=tuple((protocol.name, protocol.metadata) for protocol in request.protocols),
                session_timeout_ms=request.session_timeout_ms,
                rebalance_timeout_ms=request.rebalance_timeout_ms,
                require_known_member_id=True,
                supports_skipping_assignment=True,
                reason=_one(request.reason),
            )
        )
        return broker_pb2.JoinGroupResponse(
            error_code=result.error,
            error_message=NO_ROOM if result.lacks_room else result.error.message,
            generation_id=result.generation_id,
            protocol_type=result.protocol_type or "",
            protocol_name=result.protocol_name or "",
            leader=result.leader,
            skip_assignment=result.skip_assignment,
            member_id=result.member_id,
            members=[
                broker_pb2.JoinedMember(
                    member_id=member.member_id,
                    group_instance_id=member.group_instance_id or "",
                    metadata=member.metadata,
                )
                for member in result.members
            ],
        )

    @override
    async def SyncGroup(self, request: broker_pb2.SyncGroupRequest, context: Context) -> broker_pb2.SyncGroupResponse:
        await check_count(context, request.assignments, MEMBERS_PER_REQUEST_MAX, "assignments")
        result = await self._parts.seen_by(context).groups.sync(
            SyncRequest(
                group_id=request.group_id,
                generation_id=request.generation_id,
                member_id=request.member_id,
                group_instance_id=_one(request.group_instance_id),
                protocol_type=_one(request.protocol_type),
                protocol_name=_one(request.protocol_name),
                assignments={assignment.member_id: assignment.assignment for assignment in request.assignments},
            )
        )
        return broker_pb2.SyncGroupResponse(
            error_code=result.error,
            error_message=result.error.message,
            protocol_type=result.protocol_type or "",
            protocol_name=result.protocol_name or "",
            assignment=result.assignment,
        )

    @override
    async def Heartbeat(self, request: broker_pb2.HeartbeatRequest, context: Context) -> broker_pb2.HeartbeatResponse:
        error = self._parts.seen_by(context).groups.heartbeat(
            HeartbeatRequest(
                request.group_id, request.generation_id, request.member_id, _one(request.group_instance_id)
            )
        )
        return broker_pb2.HeartbeatResponse(error_code=error)

    @override
    async def LeaveGroup(
        self, request: broker_pb2.LeaveGroupRequest, context: Context
    ) -> broker_pb2.LeaveGroupResponse:
        await check_count(context, request.members, MEMBERS_PER_REQUEST_MAX, "members")
        members = tuple(
            LeavingMember(member.member_id, _one(member.group_instance_id), _one(member.reason))
            for member in request.members
        )
        result = await self._parts.seen_by(context).groups.leave(LeaveRequest(request.group_id, members))
        return broker_pb2.LeaveGroupResponse(
            error_code=result.error,
            members=[
                broker_pb2.LeftMember(
                    member_id=member.member_id, group_instance_id=member.group_instance_id or "", error_code=error
                )
                for member, error in result.members
            ],
        )

    # --- offsets ---------------------------------------------------------------------------------------------

    @override
    async def OffsetCommit(
        self, request: broker_pb2.OffsetCommitRequest, context: Context
    ) -> broker_pb2.OffsetCommitResponse:
        await check_count(context, request.offsets, OFFSETS_PER_REQUEST_MAX, "offsets")
        return _committed(request, await self._parts.seen_by(context).groups.commit_offsets(_offset_commit(request)))

    @override
    async def CommitTransactionOffsets(
        self, request: broker_pb2.CommitTransactionOffsetsRequest, context: Context
    ) -> broker_pb2.OffsetCommitResponse:
        """Commits offsets within a transaction.

        The broker adds the group to the transaction, as in version 2 of Kafka's protocol for transactions.
        """
        await check_count(context, request.offsets.offsets, OFFSETS_PER_REQUEST_MAX, "offsets")
        result = await self._parts.seen_by(context).groups.commit_transaction_offsets(
            TransactionOffsetCommitRequest(
                transaction=ProducerTransaction(request.transactional_id),
                producer_id=ProducerId(request.producer_id),
                producer_epoch=ProducerEpoch(request.producer_epoch),
                offsets=_offset_commit(request.offsets),
                attempt=attempt_of(request),
            )
        )
        return _committed(request.offsets, result)

    @override
    async def OffsetFetch(
        self, request: broker_pb2.OffsetFetchRequest, context: Context
    ) -> broker_pb2.OffsetFetchResponse:
        await check_count(context, request.partitions, OFFSETS_PER_REQUEST_MAX, "partitions")
        await check_count(context, request.other_group_ids, GROUPS_PER_REQUEST_MAX, "groups")
        groups = self._parts.seen_by(context).groups
        partitions = (
            None if request.all_partitions else tuple((asked.topic, asked.partition) for asked in request.partitions)
        )

        async def fetch(group_id: str) -> OffsetFetchResult:
            asked = OffsetFetchRequest(group_id, partitions, require_stable=request.require_stable)
            return await groups.fetch_offsets(asked)

        response = _fetched_offsets(await fetch(request.group_id))
        await _add_other_groups(response, request.other_group_ids, fetch)
        return response

    @override
    async def OffsetDelete(
        self, request: broker_pb2.OffsetDeleteRequest, context: Context
    ) -> broker_pb2.OffsetDeleteResponse:
        await check_count(context, request.partitions, OFFSETS_PER_REQUEST_MAX, "partitions")
        partitions = [(asked.topic, asked.partition) for asked in request.partitions]
        result = await self._parts.seen_by(context).groups.delete_offsets(request.group_id, partitions)
        errors = result.errors or (result.error,) * len(partitions)
        return broker_pb2.OffsetDeleteResponse(
            error_code=result.error,
            partitions=[
                broker_pb2.CommittedPartition(topic=topic, partition=number, error_code=error)
                for (topic, number), error in zip(partitions, errors, strict=True)
            ],
        )

    # --- lists, descriptions, deletion -----------------------------------------------------------------------

    @override
    async def ListGroups(
        self, request: broker_pb2.ListGroupsRequest, context: Context
    ) -> broker_pb2.ListGroupsResponse:
        served: set[int] = set()
        access = self._parts.seen_by(context).groups
        error, groups = await access.list_groups(request.states, request.types, served, request.empty_for_ms)
        offsets_topic = self._image().topics.get(OFFSETS_TOPIC)
        return broker_pb2.ListGroupsResponse(
            error_code=error,
            served_partitions=sorted(served),
            partition_count=0 if offsets_topic is None else len(offsets_topic.partitions),
            groups=[
                broker_pb2.ListedGroup(
                    group_id=group.group_id,
                    protocol_type=group.protocol_type,
                    state=group.state.value,
                    type=group.type.value,
                )
                for group in groups
            ],
        )

    @override
    async def DescribeGroups(
        self, request: broker_pb2.DescribeGroupsRequest, context: Context
    ) -> broker_pb2.DescribeGroupsResponse:
        await check_count(context, request.group_ids, GROUPS_PER_REQUEST_MAX, "groups")
        client = self._parts.seen_by(context)
        described = await client.groups.describe_groups(list(request.group_ids))
        of_kip_848 = [group.group_id for group in described if group.type is GroupType.CONSUMER]
        shared = [group.group_id for group in described if group.type is GroupType.SHARE]
        modern_groups = {
            group.group_id: consumer_group(group, self._image())
            for group in await client.groups.consumer_group_describe(of_kip_848)
        } | {
            group.group_id: share_group(group, self._image())
            for group in await client.groups.share_group_describe(shared)
        }
        if of_streams := [group.group_id for group in described if group.type is GroupType.STREAMS]:
            groups = await ClientStreamsGroups(client).describe(of_streams)
            modern_groups |= {group.group_id: streams_group(group) for group in groups}
        return broker_pb2.DescribeGroupsResponse(
            groups=[
                modern_groups[group.group_id] if group.group_id in modern_groups else classic_group(group)
                for group in described
            ]
        )

    @override
    async def DeleteGroups(
        self, request: broker_pb2.DeleteGroupsRequest, context: Context
    ) -> broker_pb2.DeleteGroupsResponse:
        await check_count(context, request.group_ids, GROUPS_PER_REQUEST_MAX, "groups")
        names = list(dict.fromkeys(request.group_ids))
        errors = await self._parts.seen_by(context).groups.delete_groups(names, request.empty_for_ms)
        return broker_pb2.DeleteGroupsResponse(
            groups=[
                broker_pb2.DeletedGroup(group_id=name, error_code=error, error_message=error.message)
                for name, error in zip(names, errors, strict=True)
            ]
        )
