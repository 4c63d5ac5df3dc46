"""The methods of Admin and AsyncAdmin for consumer groups.

Requests for a group go to its coordinator, and are repeated if the coordinator changes. A list of all groups combines
the responses of all brokers.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from ...proto import broker_pb2 as pb
from ...proto import command_pb2 as cmd
from ...proto.consumer_protocol import (
    CONSUMER_PROTOCOL_TYPE,
    ConsumerProtocolAssignment,
    ConsumerProtocolError,
    ConsumerProtocolSubscription,
)
from ...proto.errors import (
    ErrorCode,
    GroupAuthorizationFailedError,
    GroupIdNotFoundError,
    KafkaError,
    KafkaTimeoutError,
    NodeNotReadyError,
    NonEmptyGroupError,
    error_for,
)
from ...proto.identifiers import NONE_ID, TopicPartition
from ..config import CommonConfig
from ..consume.group.offset_messages import fetched_offsets, offsets_given, offsets_to_commit
from ..consume.offset_lookup import look_up_offsets
from ..network.cluster_client import ClusterClient
from ..network.coordinator import CoordinatorClient
from ..network.every_broker import ask_every_broker
from ..structs import (
    GivenOffsets,
    GroupDescription,
    GroupListing,
    MemberDescription,
    OffsetAndMetadata,
    OffsetAndTimestamp,
    Partition,
)
from .batching import ask_in_batches

type _Offsets = dict[TopicPartition, OffsetAndMetadata]

_AT_ONCE_MAX: Final = 16
_REMOVAL_TIMEOUT_MS: Final = 6000
"""A coordinator waits for up to 5 s until the replicas have removed the offsets."""
_MAYBE_DONE: Final = frozenset(
    {
        ErrorCode.NETWORK_EXCEPTION,
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
        ErrorCode.NOT_COORDINATOR,  # also returned if the broker lost its role while it handled the request
    }
)


class AsyncGroupAdmin:
    """The methods of AsyncAdmin for consumer groups."""

    _config: CommonConfig

    def _client(self) -> ClusterClient:
        raise NotImplementedError

    async def list_consumer_groups(
        self,
        states: Collection[str] = (),
        types: Collection[str] = (),
        *,
        complete: bool = False,
        empty_for_ms: int = 0,
    ) -> list[GroupListing]:
        """Returns the name, state and type of each group, sorted by name.

        :param states: list only groups in these states, such as "Stable" or "Empty". The default is all.
        :param types: list only these types: "classic", "consumer", "share" or "streams". The default is all.
        :param complete: pass True to wait until every group has a coordinator. Otherwise, as in Kafka, groups are left
            out while they have none.
        :param empty_for_ms: list only groups that have had neither a member nor a commit for this long. Queues and the
            groups in which Klamm's tools keep their notes are then left out.
        :raises KafkaTimeoutError: the list could not be completed within `request_timeout_ms`
        """
        request = pb.ListGroupsRequest(states=list(states), types=list(types), empty_for_ms=empty_for_ms)
        responses: dict[int, pb.ListGroupsResponse] = await ask_every_broker(
            self._client(),
            "ListGroups",
            request,
            "groups",
            self._config.request_timeout_ms,
            _unserved if complete else lambda _: None,
        )
        # While a group moves to another coordinator, both brokers may list it.
        groups = {group.group_id: group for response in responses.values() for group in response.groups}
        return sorted(
            GroupListing(group.group_id, group.protocol_type, group.state, group.type) for group in groups.values()
        )

    async def describe_consumer_groups(self, group_ids: Iterable[str]) -> dict[str, GroupDescription]:
        """Returns the state and the members of each group, by its name.

        :param group_ids: the names of the groups
        :raises GroupIdNotFoundError: a group does not exist
        """
        return await ask_in_batches(
            group_ids, lambda first, others: self._with_coordinator(first, "description", _describe, others=others)
        )

    async def list_consumer_group_offsets(
        self, group_id: str, partitions: Collection[Partition] | None = None
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Returns the committed offsets of a group. Partitions without one are left out.

        Example:

            from klamm.client import Admin

            with Admin() as admin:
                offsets = admin.list_consumer_group_offsets("billing")
                for partition, committed in offsets.items():
                    print(partition, committed.offset)

        :param group_id: the name of the group
        :param partitions: the partitions to look up. The default is all.
        """
        return (await self._with_coordinator(group_id, "offsets", partial(_fetch_offsets, partitions)))[group_id]

    async def list_offsets_of_groups(
        self, group_ids: Iterable[str], partitions: Collection[Partition] | None = None
    ) -> dict[str, dict[TopicPartition, OffsetAndMetadata]]:
        """Returns the committed offsets of many groups, by their names, with few requests.

        Groups that the user may not describe are left out, and so are partitions without an offset.

        :param group_ids: the names of the groups
        :param partitions: the partitions to look up. The default is all.
        """

        async def fetch(client: CoordinatorClient) -> Mapping[str, _Offsets | None]:
            try:
                offsets = await _fetch_offsets(partitions, client)
            except GroupAuthorizationFailedError:
                return dict.fromkeys([client.name, *client.refused])
            return {**dict.fromkeys(client.refused), **offsets}

        fetched = await ask_in_batches(
            group_ids, lambda first, others: self._with_coordinator(first, "offsets", fetch, others=others)
        )
        return {group_id: offsets for group_id, offsets in fetched.items() if offsets is not None}

    async def alter_consumer_group_offsets(self, group_id: str, offsets: GivenOffsets) -> None:
        """Changes the committed offsets of a group, which must have no members and need not exist yet.

        :param group_id: the name of the group
        :param offsets: for each partition, the offset of the next record to read, as a number or an `OffsetAndMetadata`
        :raises NonEmptyGroupError: it has members; they would not notice the change and would overwrite it
        """
        request = pb.OffsetCommitRequest(
            group_id=group_id, generation_id=NONE_ID, offsets=offsets_to_commit(offsets_given(dict(offsets)))
        )

        async def commit(client: CoordinatorClient) -> None:
            response: pb.OffsetCommitResponse = await client.call("OffsetCommit", request)
            for entry in response.partitions:
                if entry.error_code in (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.REBALANCE_IN_PROGRESS):
                    raise NonEmptyGroupError(f"group {group_id!r} has members; stop them first")
            _raise_partition_errors(response.partitions)

        if request.offsets:
            await self._with_coordinator(group_id, "commit", commit)

    async def delete_consumer_groups(self, group_ids: Iterable[str]) -> None:
        """Deletes groups, with their committed offsets and their settings.

        :param group_ids: the names of the groups
        :raises NonEmptyGroupError: a group has members; those before it are deleted
        :raises GroupIdNotFoundError: a group does not exist; those before it are deleted
        """
        for group_id in group_ids:
            await self._delete_group(group_id)

    async def delete_empty_consumer_groups(self, group_ids: Iterable[str], empty_for_ms: int) -> list[str]:
        """Deletes those of the groups that have been empty for a given time, and returns their names.

        A group that has been used since `Admin.list_consumer_groups` found it is kept.

        :param group_ids: the names of the groups
        :param empty_for_ms: for how long a group must have had neither a member nor a commit
        :raises KafkaError: a group could not be deleted; the message says how many were
        """
        waiting = iter(dict.fromkeys(group_ids))
        deleted: list[str] = []

        async def delete_some() -> None:
            for group_id in waiting:
                with suppress(NonEmptyGroupError, GroupIdNotFoundError):
                    await self._delete_group(group_id, empty_for_ms)
                    deleted.append(group_id)

        outcomes = await asyncio.gather(*(delete_some() for _ in range(_AT_ONCE_MAX)), return_exceptions=True)
        for error in filter(None, outcomes):
            if isinstance(error, KafkaError):
                error.args = (f"{str(error).removesuffix('.')}. Groups deleted so far: {len(deleted)}",)
            raise error
        return sorted(deleted)

    async def _delete_group(self, group_id: str, empty_for_ms: int = 0) -> None:
        request = pb.DeleteGroupsRequest(group_ids=[group_id], empty_for_ms=empty_for_ms)

        async def delete(client: CoordinatorClient) -> None:
            response: pb.DeleteGroupsResponse = await client.call("DeleteGroups", request, _REMOVAL_TIMEOUT_MS)
            for group in response.groups:
                raise_for(group.error_code, group.error_message, f"group {group_id!r}")

        await self._remove(group_id, "deletion", delete, gone=ErrorCode.GROUP_ID_NOT_FOUND)

    async def delete_consumer_group_offsets(self, group_id: str, partitions: Collection[Partition]) -> None:
        """Deletes the committed offsets of a group for these partitions (KIP-496).

        :param group_id: the name of the group
        :param partitions: `TopicPartition` objects, or (topic, number) tuples
        :raises GroupSubscribedToTopicError: members read the topic
        :raises GroupIdNotFoundError: the group does not exist
        """
        request = pb.OffsetDeleteRequest(group_id=group_id, partitions=_references(partitions))

        async def delete(client: CoordinatorClient) -> None:
            response: pb.OffsetDeleteResponse = await client.call("OffsetDelete", request)
            raise_for(response.error_code, response.error_message, f"group {group_id!r}")
            _raise_partition_errors(response.partitions)

        await self._with_coordinator(group_id, "deletion of offsets", delete)

    async def remove_members_from_consumer_group(
        self,
        group_id: str,
        member_ids: Collection[str] | None = None,
        group_instance_ids: Collection[str] = (),
        reason: str = "removed by an administrator",
    ) -> None:
        """Removes members from a group: those that you name, or else all.

        A member that is still running joins again as soon as it notices.

        :param group_id: the name of the group
        :param member_ids: the ids of the members, as `Admin.describe_consumer_groups` returns them. An empty list
            removes none.
        :param group_instance_ids: the instance ids of static members (KIP-345)
        :param reason: why they are removed, which is passed on to the group's coordinator
        :raises UnknownMemberIdError: there is no such member
        :raises GroupIdNotFoundError: no member is named, and the group does not exist
        """
        if member_ids is None and not group_instance_ids:
            described = (await self.describe_consumer_groups([group_id]))[group_id]
            member_ids = [member.member_id for member in described.members if member.group_instance_id is None]
            group_instance_ids = [m.group_instance_id for m in described.members if m.group_instance_id is not None]
        leaving = [pb.LeavingMember(member_id=member_id, reason=reason) for member_id in member_ids or ()]
        leaving += [pb.LeavingMember(group_instance_id=name, reason=reason) for name in group_instance_ids]
        request = pb.LeaveGroupRequest(group_id=group_id, members=leaving)

        async def leave(client: CoordinatorClient) -> None:
            response: pb.LeaveGroupResponse = await client.call("LeaveGroup", request, _REMOVAL_TIMEOUT_MS)
            raise_for(response.error_code, response.error_message, f"group {group_id!r}")
            for member in response.members:
                raise_for(member.error_code, "", f"member {member.group_instance_id or member.member_id!r}")

        if leaving:
            await self._remove(group_id, "removal of members", leave, gone=ErrorCode.UNKNOWN_MEMBER_ID)

    async def _remove(
        self,
        group_id: str,
        what: str,
        attempt: Callable[[CoordinatorClient], Awaitable[None]],
        *,
        gone: ErrorCode,
    ) -> None:
        """Sends a removal to the group's coordinator, allowing for an attempt that succeeds without a response.

        The next one then fails with `gone`.
        """
        maybe_done = False

        async def once(client: CoordinatorClient) -> None:
            nonlocal maybe_done
            await client.find()  # an error here means that nothing was changed
            try:
                await attempt(client)
            except KafkaError as error:
                if maybe_done and error.error_code is gone:
                    return
                maybe_done = maybe_done or error.error_code in _MAYBE_DONE
                raise

        await self._with_coordinator(group_id, what, once)

    async def list_offsets(
        self, partitions: Mapping[Partition, int], *, within_ms: int | None = None
    ) -> dict[TopicPartition, OffsetAndTimestamp | None]:
        """Looks up an offset in each partition: the earliest one, the end, or the first one at or after a time.

        Example:

            from klamm.client import Admin, TopicPartition

            partition = TopicPartition("orders", 0)
            with Admin() as admin:
                end = admin.list_offsets({partition: -1})[partition]
                print("the next record gets the offset", end.offset)

        :param partitions: for each partition, a time in milliseconds since 1970, or one of these numbers: -1 for the
            end, -2 for the earliest offset, and -3 for the record with the largest timestamp. For tiered topics, -4 is
            the first offset on the leader's disk, -5 the last one in the bucket, and -6 the first one that is not
            uploaded.
        :param within_ms: after this many milliseconds, return what is known, without the other partitions
        :return: the offset and timestamp for each partition, or None if there is no such record
        :raises KafkaTimeoutError: a partition has no leader, or does not exist; never with `within_ms`
        """
        cluster = self._client()
        wanted = {TopicPartition(*partition): timestamp for partition, timestamp in partitions.items()}
        offsets: dict[TopicPartition, OffsetAndTimestamp | None] = {}
        if wanted:
            timeout_ms = self._config.request_timeout_ms if within_ms is None else within_ms
            try:
                remaining_ms = await cluster.refresh_within(timeout_ms, {partition.topic for partition in wanted})
                await look_up_offsets(
                    cluster, wanted, isolation_level=0, timeout_ms=remaining_ms, on_found=offsets.__setitem__
                )
            except (KafkaTimeoutError, NodeNotReadyError) as error:
                if within_ms is None or not error.retriable:
                    raise
        return offsets

    async def _with_coordinator[Result](
        self,
        name: str,
        what: str,
        attempt: Callable[[CoordinatorClient], Awaitable[Result]],
        *,
        is_transactional: bool = False,
        others: Sequence[str] = (),
    ) -> Result:
        """Asks the coordinator of a group or of a transactional id, or the next one if it moves."""
        client = CoordinatorClient(self._client(), name, is_transactional=is_transactional, others=others)
        try:
            return await client.retrying(what, lambda: attempt(client), self._config.request_timeout_ms)
        finally:
            await client.close()


async def _fetch_offsets(partitions: Collection[Partition] | None, client: CoordinatorClient) -> dict[str, _Offsets]:
    """Returns the offsets of the client's group, and of the others that its coordinator returns without an error."""
    await client.find()
    request = pb.OffsetFetchRequest(
        group_id=client.name,
        other_group_ids=[name for name in client.coordinated if name != client.name],
        partitions=_references(partitions or ()),
        all_partitions=partitions is None,
    )
    response: pb.OffsetFetchResponse = await client.call("OffsetFetch", request)
    offsets = {client.name: fetched_offsets(response)}
    for name, other in response.other_groups.items():
        with suppress(KafkaError):  # the group is asked for again, as the first of a batch
            offsets[name] = fetched_offsets(other)
    return offsets


async def _describe(client: CoordinatorClient) -> dict[str, GroupDescription]:
    """Describes the client's group, and those of the others that its coordinator describes without an error."""
    await client.find()
    response: pb.DescribeGroupsResponse = await client.call(
        "DescribeGroups", pb.DescribeGroupsRequest(group_ids=client.coordinated)
    )
    descriptions = {}
    for group in response.groups:
        if group.group_id == client.name:
            raise_for(group.error_code, group.error_message, f"group {client.name!r}")
        if not group.error_code:
            descriptions[group.group_id] = GroupDescription(
                group.group_id,
                group.state,
                group.type,
                group.protocol_type,
                group.protocol_name,
                str(client.address or ""),
                tuple(sorted(_member(entry, group.protocol_type) for entry in group.members)),
            )
    if client.name not in descriptions:
        raise GroupIdNotFoundError(f"the coordinator returned no description of group {client.name!r}")
    return descriptions


def _member(entry: pb.DescribedMember, protocol_type: str) -> MemberDescription:
    topics: tuple[str, ...] = ()
    assignment: tuple[TopicPartition, ...] = ()
    if protocol_type in (CONSUMER_PROTOCOL_TYPE, "share", "streams"):
        try:
            topics = ConsumerProtocolSubscription.decode(entry.metadata).topics if entry.metadata else ()
            assignment = ConsumerProtocolAssignment.decode(entry.assignment).partitions if entry.assignment else ()
        except ConsumerProtocolError:
            pass  # members may send anything; an assignment that cannot be read is not shown
    return MemberDescription(
        entry.member_id,
        entry.group_instance_id or None,
        entry.client_id,
        entry.client_host,
        topics,
        tuple(sorted(assignment)),
        entry.protocol,
    )


def _references(partitions: Iterable[Partition]) -> list[cmd.TopicPartitionReference]:
    return [cmd.TopicPartitionReference(topic=topic, partition=partition) for topic, partition in partitions]


def _raise_partition_errors(partitions: Iterable[pb.CommittedPartition]) -> None:
    for entry in partitions:
        raise_for(entry.error_code, entry.error_message, f"{entry.topic}-{entry.partition}")


def raise_for(error_code: int, message: str, what: str) -> None:
    """Raises the error of a response, if it has one."""
    if error_code:
        code = ErrorCode.of(error_code)
        raise error_for(code, f"{what}: {message or code.message}")


def _unserved(responses: Sequence[pb.ListGroupsResponse]) -> KafkaError | None:
    """Returns an error if no response covers the groups of some partition of the offsets topic."""
    served = {number for response in responses for number in response.served_partitions}
    missing = sorted(set(range(max((response.partition_count for response in responses), default=0))) - served)
    if not missing:
        return None
    return error_for(ErrorCode.COORDINATOR_NOT_AVAILABLE, f"no broker serves __consumer_offsets-{missing[0]}")
