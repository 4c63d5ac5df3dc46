"""The methods of Admin and AsyncAdmin for share groups (KIP-932). Requests for a group go to its coordinator."""

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from ...proto import share_offsets_pb2 as pb
from ...proto.command_pb2 import TopicPartitionReference
from ...proto.errors import ErrorCode, GroupIdNotFoundError, InvalidRequestError, LeaderNotAvailableError
from ...proto.identifiers import TopicPartition
from ..network.coordinator import CoordinatorClient
from ..structs import GroupDescription, GroupListing, Partition
from .groups import AsyncGroupAdmin, raise_for
from .share_structs import ShareOffsets, ShareRange, ShareRecordState, ShareSnapshot

_SHARE: Final = "share"
_CALL_TIMEOUT_MS: Final = 8000
"""A coordinator waits for up to 5 s for its replicas, and for up to 2 s for the leaders of the partitions."""


class AsyncShareGroupAdmin(AsyncGroupAdmin):
    """The methods of AsyncAdmin for share groups."""

    async def list_share_groups(self, states: Collection[str] = (), *, complete: bool = False) -> list[GroupListing]:
        """Returns the name and state of each share group, sorted by name.

        :param states: list only groups in these states, such as "Stable" or "Empty". The default is all.
        :param complete: pass True to wait until every group has a coordinator. Otherwise, groups are left out while
            they have none.
        :raises KafkaTimeoutError: the list could not be completed within `request_timeout_ms`
        """
        return await self.list_consumer_groups(states, [_SHARE], complete=complete)

    async def describe_share_groups(self, group_ids: Iterable[str]) -> dict[str, GroupDescription]:
        """Returns share groups, and their members with topics and assignments.

        :param group_ids: the names of the groups
        :raises GroupIdNotFoundError: a group does not exist, or is of another type
        """
        groups = await self.describe_consumer_groups(group_ids)
        for group in groups.values():
            if group.state == "Dead":
                raise GroupIdNotFoundError(f"group {group.group_id!r} does not exist")
            if group.type != _SHARE:
                raise GroupIdNotFoundError(f"group {group.group_id!r} is a {group.type} group, not a share group")
        return groups

    async def delete_share_groups(self, group_ids: Iterable[str]) -> None:
        """Deletes share groups, with their settings and all that they know of their records.

        :param group_ids: the names of the groups
        :raises GroupIdNotFoundError: a group does not exist, or is of another type; none was deleted
        :raises NonEmptyGroupError: for the first group with members; those before it are deleted
        """
        await self.delete_consumer_groups(await self.describe_share_groups(group_ids))

    async def list_share_group_offsets(
        self, group_id: str, partitions: Collection[Partition] | None = None
    ) -> dict[TopicPartition, ShareOffsets]:
        """Returns the progress of a share group in each partition, as its leader sees it now.

        Partitions that the group has never subscribed to are left out.

        :param group_id: the name of the group
        :param partitions: the partitions to look up. The default is all.
        :raises GroupIdNotFoundError: the group does not exist, or is of another type
        """

        async def fetch(client: CoordinatorClient) -> dict[TopicPartition, ShareOffsets]:
            described = await _describe(client, partitions, with_ranges=False)
            return {partition: _offsets(entry) for partition, entry in described.items()}

        return await self._with_coordinator(group_id, "offsets", fetch)

    async def list_share_group_snapshots(
        self, group_id: str, partitions: Collection[Partition] | None = None
    ) -> dict[TopicPartition, ShareSnapshot]:
        """Returns all that a share group has stored. Pass it to `alter_share_group_offsets` to restore it.

        :param group_id: the name of the group
        :param partitions: the partitions to look up. The default is all.
        :raises GroupIdNotFoundError: the group does not exist, or is of another type
        :raises KafkaTimeoutError: a partition has had no leader since the group subscribed
        """

        async def fetch(client: CoordinatorClient) -> dict[TopicPartition, ShareSnapshot]:
            described = await _describe(client, partitions, with_ranges=True)
            return {partition: _snapshot(entry) for partition, entry in described.items()}

        return await self._with_coordinator(group_id, "snapshots", fetch)

    async def alter_share_group_offsets(
        self,
        group_id: str,
        offsets: Mapping[TopicPartition, int | ShareSnapshot] | Mapping[tuple[str, int], int | ShareSnapshot],
    ) -> None:
        """Sets the start offsets of a share group, which must have no members and need not exist yet.

        :param group_id: the name of the group
        :param offsets: for each partition, the offset from which all records count as never delivered, or a
            `ShareSnapshot`, which also has the states of the records after that offset
        :raises NonEmptyGroupError: it has members
        :raises GroupIdNotFoundError: it is of another type
        :raises UnknownTopicOrPartitionError: a partition does not exist; the others were changed
        :raises InvalidRequestError: a partition's offset was refused; the others were changed
        """
        await self._alter_share_offsets(group_id, {name: _snapshot_message(state) for name, state in offsets.items()})

    async def _alter_share_offsets(self, group_id: str, states: Mapping[Partition, pb.ShareSnapshot | None]) -> None:
        """Sets the state of a share group in these partitions.

        With None, the group begins to read the partition's topic, unless it does already.
        """
        request = pb.AlterShareGroupOffsetsRequest(group_id=group_id)
        for (topic, partition), snapshot in states.items():
            request.partitions.add(topic=topic, partition=partition, snapshot=snapshot)

        async def alter(client: CoordinatorClient) -> pb.AlterShareGroupOffsetsResponse:
            response: pb.AlterShareGroupOffsetsResponse = await client.call(
                "AlterShareGroupOffsets", request, _CALL_TIMEOUT_MS
            )
            raise_for(response.error_code, response.error_message, f"group {group_id!r}")
            return response

        for entry in (await self._with_coordinator(group_id, "reset", alter)).partitions:
            raise_for(entry.error_code, entry.error_message, f"{entry.topic}-{entry.partition}")

    async def delete_share_group_offsets(self, group_id: str, topics: Collection[str]) -> None:
        """Makes a share group without members forget these topics. It then begins where a new group would.

        :param group_id: the name of the group
        :param topics: the names of the topics
        :raises NonEmptyGroupError: it has members
        :raises GroupIdNotFoundError: the group does not exist, or is of another type
        :raises UnknownTopicOrPartitionError: for the first topic that does not exist or that the group has not read
        """
        request = pb.DeleteShareGroupOffsetsRequest(group_id=group_id, topics=list(topics))
        attempts = 0

        async def delete(client: CoordinatorClient) -> pb.DeleteShareGroupOffsetsResponse:
            nonlocal attempts
            await client.find()  # an error here means that nothing was changed
            attempts += 1
            response: pb.DeleteShareGroupOffsetsResponse = await client.call(
                "DeleteShareGroupOffsets", request, _CALL_TIMEOUT_MS
            )
            raise_for(response.error_code, response.error_message, f"group {group_id!r}")
            return response

        for entry in (await self._with_coordinator(group_id, "deletion of offsets", delete)).topics:
            may_be_done = attempts > 1 and entry.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            if not may_be_done:
                raise_for(entry.error_code, entry.error_message, f"topic {entry.topic!r}")


async def _describe(
    client: CoordinatorClient, partitions: Collection[Partition] | None, *, with_ranges: bool
) -> dict[TopicPartition, pb.SharePartitionOffsets]:
    request = pb.DescribeShareGroupOffsetsRequest(
        group_id=client.name,
        partitions=[TopicPartitionReference(topic=topic, partition=number) for topic, number in partitions or ()],
        all_partitions=partitions is None,
        with_ranges=with_ranges,
    )
    response: pb.DescribeShareGroupOffsetsResponse = await client.call(
        "DescribeShareGroupOffsets", request, _CALL_TIMEOUT_MS
    )
    raise_for(response.error_code, response.error_message, f"group {client.name!r}")
    for entry in response.partitions:
        raise_for(entry.error_code, entry.error_message, f"{entry.topic}-{entry.partition}")
    return {TopicPartition(entry.topic, entry.partition): entry for entry in response.partitions}


def _offsets(entry: pb.SharePartitionOffsets) -> ShareOffsets:
    if not entry.HasField("progress"):
        return ShareOffsets(entry.snapshot.start_offset if entry.HasField("snapshot") else None)
    seen = entry.progress
    counts = seen.waiting, seen.in_work, seen.delayed, seen.archiving
    rest = tuple(seen.attempts), seen.problem, seen.deleted, seen.is_expiring
    return ShareOffsets(seen.start_offset, seen.end_offset, seen.lag, *counts, *rest)


def _snapshot(entry: pb.SharePartitionOffsets) -> ShareSnapshot:
    if not entry.HasField("snapshot"):
        raise LeaderNotAvailableError(f"{entry.topic}-{entry.partition} has had no leader since the group subscribed")
    return ShareSnapshot(
        entry.snapshot.start_offset,
        tuple(
            ShareRange(span.first_offset, span.last_offset, ShareRecordState(span.state), span.delivery_count)
            for span in entry.snapshot.ranges
        ),
    )


def _snapshot_message(state: int | ShareSnapshot) -> pb.ShareSnapshot:
    start_offset, ranges = state if isinstance(state, ShareSnapshot) else (state, ())
    try:
        message = pb.ShareSnapshot(start_offset=start_offset)
        for first, last, record_state, count in ranges:
            message.ranges.add(first_offset=first, last_offset=last, state=record_state, delivery_count=count)
    except (TypeError, ValueError) as error:
        raise InvalidRequestError(f"a partition takes an offset or a ShareSnapshot: {error}") from None
    return message
