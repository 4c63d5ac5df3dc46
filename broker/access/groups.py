"""Checks a client's permissions on consumer groups.

Membership needs READ on the group. It is checked again after a wait, because the client may have lost it. Offsets need
permissions on their topics as well: a group can name any topic, and its offsets tell how many records the topic has.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from ...cluster.image import MetadataImage
from ...cluster.security.acls import Operation, ResourceType
from ...proto.errors import ErrorCode
from ...proto.identifiers import BrokerId
from ..groups.group_request import (
    CommittedOffset,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResult,
    DescribedConsumerGroup,
    DescribedGroup,
    HeartbeatRequest,
    JoinRequest,
    JoinResult,
    LeaveRequest,
    LeaveResult,
    ListedGroup,
    OffsetCommitRequest,
    OffsetCommitResult,
    OffsetDeleteResult,
    OffsetFetchRequest,
    OffsetFetchResult,
    SyncRequest,
    SyncResult,
    TransactionOffsetCommitRequest,
)
from ..groups.share_request import DescribedShareGroup, ShareHeartbeatRequest, ShareHeartbeatResult
from .failed_requests import reports_failures

if TYPE_CHECKING:
    from ..groups.coordinator import GroupCoordinator
    from .client import Client
    from .client_watch import ClientWatch

_TOPIC: Final = ErrorCode.TOPIC_AUTHORIZATION_FAILED


@reports_failures("group-requests")
class ClientGroups:
    """Has the methods of `GroupCoordinator` that clients may call."""

    __slots__ = ("_client", "_groups", "_image", "_watch")

    def __init__(
        self, groups: GroupCoordinator, client: Client, image: Callable[[], MetadataImage], watch: ClientWatch
    ) -> None:
        self._groups = groups
        self._client = client
        self._image = image
        self._watch = watch

    async def find(self, group_id: str) -> BrokerId | ErrorCode:
        return self._client.group_error(Operation.DESCRIBE, group_id) or await self._groups.find(group_id)

    # --- members ---------------------------------------------------------------------------------------------

    async def join(self, request: JoinRequest) -> JoinResult:
        request = replace(request, user=self._client.identity.owner)
        client = self._client
        group_id = request.group_id
        if client.is_free:
            return await self._groups.join(request)
        error = client.group_error(Operation.READ, group_id)
        if not error:
            result = await self._groups.join(replace(request, sees_topic=client.sees_topic))
            error = client.group_error(Operation.READ, group_id)
        return JoinResult(error, request.member_id) if error else result

    async def sync(self, request: SyncRequest) -> SyncResult:
        request = replace(request, user=self._client.identity.owner)
        error = self._client.group_error(Operation.READ, request.group_id)
        if not error:
            result = await self._groups.sync(request)
            error = self._client.group_error(Operation.READ, request.group_id)
        return SyncResult(error) if error else result

    def heartbeat(self, request: HeartbeatRequest) -> ErrorCode:
        return self._client.group_error(Operation.READ, request.group_id) or self._groups.heartbeat(request)

    async def leave(self, request: LeaveRequest) -> LeaveResult:
        error = self._client.group_error(Operation.READ, request.group_id)
        return LeaveResult(error) if error else await self._groups.leave(request)

    async def consumer_group_heartbeat(self, request: ConsumerGroupHeartbeatRequest) -> ConsumerGroupHeartbeatResult:
        """Serves a heartbeat.

        The client must be allowed to see each topic that it names. An expression matches only what it may see.
        """
        if error := self._subscriber_error(request.group_id, request.subscribed_topic_names):
            return ConsumerGroupHeartbeatResult(error, error.message)
        if not self._client.is_free:
            request = replace(request, sees_topic=self._client.sees_topic)
        request = replace(request, user=self._client.identity.owner)
        return await self._groups.consumer_group_heartbeat(request)

    async def share_heartbeat(self, request: ShareHeartbeatRequest) -> ShareHeartbeatResult:
        """Serves a heartbeat.

        The client must be allowed to see each topic that it names. The leaders check whether it may read them.
        """
        if error := self._subscriber_error(request.group_id, request.subscribed_topic_names):
            return ShareHeartbeatResult(error, error.message)
        request = replace(request, user=self._client.identity.owner)
        return await self._groups.share_heartbeat(request)

    def _subscriber_error(self, group_id: str, names: Collection[str] | None) -> ErrorCode:
        error = self._client.group_error(Operation.READ, group_id)
        return _TOPIC if not error and names and not self._sees_all(names) else error

    def _sees_all(self, names: Collection[str]) -> bool:
        return len(self._client.topics(Operation.DESCRIBE, names)) == len(frozenset(names))

    # --- offsets ---------------------------------------------------------------------------------------------

    async def commit_offsets(self, request: OffsetCommitRequest) -> OffsetCommitResult:
        request = replace(request, user=self._client.identity.owner)
        error = self._client.group_error(Operation.READ, request.group_id)
        if error:
            return OffsetCommitResult((error,) * len(request.offsets))
        names = {offset.topic for offset in request.offsets}
        allowed = self._client.topics(Operation.READ, names)
        if len(allowed) == len(names):
            result = await self._groups.commit_offsets(request)
            self._watch.committed(request, result.errors)
            return result
        rest = tuple(offset for offset in request.offsets if offset.topic in allowed)
        result = await self._groups.commit_offsets(replace(request, offsets=rest)) if rest else OffsetCommitResult(())
        return _with_refused(request, allowed, result)

    async def commit_transaction_offsets(self, request: TransactionOffsetCommitRequest) -> OffsetCommitResult:
        offsets = replace(request.offsets, user=self._client.identity.owner)
        request = replace(request, offsets=offsets)
        transactional_id = request.transaction.transactional_id
        error = self._client.transactional_id_error(Operation.WRITE, transactional_id)
        error = error or self._client.group_error(Operation.READ, offsets.group_id)
        if error:
            return OffsetCommitResult((error,) * len(offsets.offsets))
        allowed = self._client.topics(Operation.READ, (offset.topic for offset in offsets.offsets))
        rest = tuple(offset for offset in offsets.offsets if offset.topic in allowed)
        if len(rest) == len(offsets.offsets):
            return await self._groups.commit_transaction_offsets(request)
        result = OffsetCommitResult(())
        if rest:
            result = await self._groups.commit_transaction_offsets(
                replace(request, offsets=replace(offsets, offsets=rest))
            )
        return _with_refused(offsets, allowed, result)

    async def fetch_offsets(self, request: OffsetFetchRequest) -> OffsetFetchResult:
        """Returns a group's offsets.

        A request for all committed offsets leaves out the topics that the client may not see.
        """
        error = self._client.group_error(Operation.DESCRIBE, request.group_id)
        if error:
            return OffsetFetchResult(error)
        result = await self._groups.fetch_offsets(request)
        if self._client.is_free or result.error:
            return result
        names = (offset.topic for offset in result.offsets)
        allowed = self._client.topics(Operation.DESCRIBE, names, audited=request.partitions is not None)
        if request.partitions is None:
            return replace(result, offsets=tuple(offset for offset in result.offsets if offset.topic in allowed))
        return replace(
            result,
            offsets=tuple(
                offset
                if offset.topic in allowed
                else CommittedOffset(offset.topic, offset.partition, None, error=_TOPIC)
                for offset in result.offsets
            ),
        )

    async def delete_offsets(self, group_id: str, partitions: Sequence[tuple[str, int]]) -> OffsetDeleteResult:
        error = self._client.group_error(Operation.DELETE, group_id)
        if error:
            return OffsetDeleteResult(error)
        allowed = self._client.topics(Operation.READ, (topic for topic, _ in partitions))
        rest = [partition for partition in partitions if partition[0] in allowed]
        result = await self._groups.delete_offsets(group_id, rest)
        if result.error or len(rest) == len(partitions):
            return result
        left = iter(result.errors)
        return OffsetDeleteResult(
            ErrorCode.NONE, tuple(next(left) if topic in allowed else _TOPIC for topic, _ in partitions)
        )

    # --- lists, descriptions, deletion -----------------------------------------------------------------------

    async def list_groups(
        self, states: Collection[str], types: Collection[str], served: set[int] | None = None, empty_for_ms: int = 0
    ) -> tuple[ErrorCode, list[ListedGroup]]:
        """Lists the groups that the client may see.

        A client with Describe on the cluster sees all groups. Others see those that they may describe.
        """
        error, groups = await self._groups.list_groups(states, types, served, empty_for_ms)
        client = self._client
        if client.is_free or client.may(Operation.DESCRIBE, ResourceType.CLUSTER, audited=False):
            return error, groups
        return error, [
            group
            for group in groups
            if client.may(Operation.DESCRIBE, ResourceType.GROUP, group.group_id, audited=False)
        ]

    async def describe_groups(self, group_ids: Sequence[str]) -> list[DescribedGroup]:
        refused = {group_id: error for group_id in group_ids if (error := self._described_error(group_id))}
        if not refused:
            return await self._groups.describe_groups(group_ids)
        described = iter(
            await self._groups.describe_groups([group_id for group_id in group_ids if group_id not in refused])
        )
        return [
            DescribedGroup(group_id, refused[group_id]) if group_id in refused else next(described)
            for group_id in group_ids
        ]

    async def consumer_group_describe(self, group_ids: Sequence[str]) -> list[DescribedConsumerGroup]:
        """Describes consumer groups. A group is shown only to those who may see all topics that are assigned in it."""
        if self._client.is_free:
            return await self._groups.consumer_group_describe(group_ids)
        refused = {group_id: error for group_id in group_ids if (error := self._described_error(group_id))}
        described = iter(
            await self._groups.consumer_group_describe([group_id for group_id in group_ids if group_id not in refused])
        )
        return [
            DescribedConsumerGroup(group_id, refused[group_id], refused[group_id].message)
            if group_id in refused
            else self._without_hidden_topics(next(described))
            for group_id in group_ids
        ]

    async def share_group_describe(self, group_ids: Sequence[str]) -> list[DescribedShareGroup]:
        """Describes share groups.

        A group is shown only to those who may see all topics to which its members subscribe.
        """
        if self._client.is_free:
            return await self._groups.share_group_describe(group_ids)
        refused = {group_id: error for group_id in group_ids if (error := self._described_error(group_id))}
        allowed = await self._groups.share_group_describe(
            [group_id for group_id in group_ids if group_id not in refused]
        )
        for group in allowed:
            if not self._sees_all({name for member in group.members for name in member.subscribed_topic_names}):
                refused[group.group_id] = _TOPIC
        described = {group.group_id: group for group in allowed}
        return [
            DescribedShareGroup(group_id, refused[group_id], refused[group_id].message)
            if group_id in refused
            else described[group_id]
            for group_id in group_ids
        ]

    def _described_error(self, group_id: str) -> ErrorCode:
        return self._client.group_error(Operation.DESCRIBE, group_id)

    def _without_hidden_topics(self, group: DescribedConsumerGroup) -> DescribedConsumerGroup:
        known = self._image().topic_names
        assigned = {
            topic_id
            for member in group.members
            for assignment in (member.assignment, member.target_assignment)
            for topic_id in assignment
        }
        names = {known[topic_id] for topic_id in assigned if topic_id in known}
        if self._sees_all(names):
            return group
        return DescribedConsumerGroup(group.group_id, _TOPIC, _TOPIC.message)

    async def delete_groups(self, group_ids: Sequence[str], empty_for_ms: int = 0) -> list[ErrorCode]:
        refused = {
            group_id: error for group_id in group_ids if (error := self._client.group_error(Operation.DELETE, group_id))
        }
        allowed = [group_id for group_id in group_ids if group_id not in refused]
        errors = iter(await self._groups.delete_groups(allowed, empty_for_ms))
        return [refused[group_id] if group_id in refused else next(errors) for group_id in group_ids]


def _with_refused(
    request: OffsetCommitRequest, allowed: Collection[str], result: OffsetCommitResult
) -> OffsetCommitResult:
    left = iter(result.errors)
    return OffsetCommitResult(tuple(next(left) if offset.topic in allowed else _TOPIC for offset in request.offsets))
