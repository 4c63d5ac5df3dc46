"""Checks a client's permissions to see and change the offsets of share groups. They are Kafka's (KIP-932)."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from ...cluster.security.acls import Operation
from ...proto.errors import ErrorCode
from ..groups.share.offset_requests import (
    ChangedOffsets,
    DescribedOffsets,
    DescribedPartition,
    Outcome,
    PartitionReset,
)

if TYPE_CHECKING:
    from ..groups.coordinator import GroupCoordinator
    from .client import Client

_TOPIC: Final = ErrorCode.TOPIC_AUTHORIZATION_FAILED


class ClientShareOffsets:
    """Has the methods of `groups.share.offset_admin.OffsetAdmin` that clients may call."""

    __slots__ = ("_client", "_groups")

    def __init__(self, groups: GroupCoordinator, client: Client) -> None:
        self._groups = groups
        self._client = client

    async def describe(
        self, group_id: str, partitions: Sequence[tuple[str, int]] | None, *, with_progress: bool = True
    ) -> DescribedOffsets:
        """Describes a share group's offsets.

        A request for all partitions leaves out the topics that the client may not see.
        """
        client = self._client
        if error := client.group_error(Operation.DESCRIBE, group_id):
            return DescribedOffsets(error, error.message)
        result = await self._groups.share_offsets.describe(group_id, partitions, with_progress=with_progress)
        names = (partition.topic for partition in result.partitions)
        allowed = client.topics(Operation.DESCRIBE, names, audited=partitions is not None)
        return result._replace(
            partitions=tuple(
                partition
                if partition.topic in allowed
                else DescribedPartition(partition.topic, partition.partition, _TOPIC)
                for partition in result.partitions
                if partition.topic in allowed or partitions is not None
            )
        )

    async def alter(self, group_id: str, resets: Sequence[PartitionReset]) -> ChangedOffsets:
        if error := self._client.group_error(Operation.READ, group_id):
            return ChangedOffsets(error, error.message)
        allowed = self._client.topics(Operation.READ, (reset.topic for reset in resets))
        result = await self._groups.share_offsets.alter(
            group_id, [reset for reset in resets if reset.topic in allowed], self._client.identity.owner
        )
        return _with_refused(result, [reset.topic in allowed for reset in resets])

    async def delete(self, group_id: str, topics: Sequence[str]) -> ChangedOffsets:
        if error := self._client.group_error(Operation.DELETE, group_id):
            return ChangedOffsets(error, error.message)
        allowed = self._client.topics(Operation.READ, topics)
        result = await self._groups.share_offsets.delete(group_id, [topic for topic in topics if topic in allowed])
        return _with_refused(result, [topic in allowed for topic in topics])


def _with_refused(result: ChangedOffsets, are_allowed: Sequence[bool]) -> ChangedOffsets:
    if result.error:
        return result
    left = iter(result.outcomes)
    refused = Outcome(_TOPIC, _TOPIC.message)
    return result._replace(outcomes=tuple(next(left) if is_allowed else refused for is_allowed in are_allowed))
