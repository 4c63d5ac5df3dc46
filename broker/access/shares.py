"""Checks a client's permissions on the share partitions of this broker. It needs Read on the group and on each topic.

Permissions are checked at each request, and again when a fetch has waited (rule 29).
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from ...cluster.image import MetadataImage
from ...cluster.security.acls import Operation
from ...proto.errors import ErrorCode
from ...proto.identifiers import TopicIdPartition
from ..shares.delivery import Acknowledgement, Acquisition, FetchLimits
from .client import Client
from .partitions import ClientPartitions

if TYPE_CHECKING:
    from ..shares.partition_manager import SharePartitionManager
    from ..shares.share_member import ShareMember

_TOPIC: Final = ErrorCode.TOPIC_AUTHORIZATION_FAILED
_REFUSED_WAIT_MS: Final = 100
"""A client that may read none of its partitions hears that soon, but does not ask again without a pause."""


class ClientShares:
    """Has the methods of `SharePartitionManager` and `ShareMember` that clients may call."""

    __slots__ = ("_client", "_image", "_is_free", "_partitions", "_share_manager")

    def __init__(
        self,
        share_manager: SharePartitionManager,
        client: Client,
        partitions: ClientPartitions,
        image: Callable[[], MetadataImage],
    ) -> None:
        self._share_manager = share_manager
        self._client = client
        self._is_free = client.is_free
        self._partitions = partitions
        self._image = image

    def group_error(self, group_id: str) -> ErrorCode:
        """Returns GROUP_AUTHORIZATION_FAILED, or NONE if the client may be a member. Ask at each request."""
        return ErrorCode.NONE if self._is_free else self._client.group_error(Operation.READ, group_id)

    def open(self, group_id: str, member_id: str) -> ShareMember | ErrorCode:
        """Opens a member's session; see `SharePartitionManager.open`."""
        return self.group_error(group_id) or self._share_manager.open(group_id, member_id, self._partitions.owner)

    def unreadable(self, partitions: Collection[TopicIdPartition]) -> set[TopicIdPartition]:
        """Returns those of the partitions that the client may not read.

        A topic that this broker does not know has no name to check, and no records.
        """
        if self._is_free:
            return set()
        names = self._image().topic_names
        may_read = self._partitions.may_read
        return {
            partition
            for partition in partitions
            if partition.topic_id in names and not may_read(names[partition.topic_id])
        }

    async def acquire(
        self, member: ShareMember, partitions: Collection[TopicIdPartition], limits: FetchLimits
    ) -> list[Acquisition]:
        """Acquires records of the partitions that the client may read; see `ShareMember.acquire_from`."""
        member.requester = self._partitions.requester
        if self._is_free:
            return await member.acquire_from(partitions, limits)
        refused = self.unreadable(partitions)
        readable = [partition for partition in partitions if partition not in refused] if refused else partitions
        if refused and not readable:
            limits = limits._replace(max_wait_ms=min(limits.max_wait_ms, _REFUSED_WAIT_MS))
        acquisitions = await member.acquire_from(readable, limits)
        if acquisitions:
            acquired = [acquisition.partition for acquisition in acquisitions]
            revoked = set(acquired) if self.group_error(member.group_id) else self.unreadable(acquired)
            member.give_back([acquisition for acquisition in acquisitions if acquisition.partition in revoked])
            acquisitions = [acquisition for acquisition in acquisitions if acquisition.partition not in revoked]
            refused |= revoked
        return acquisitions + [Acquisition(partition, _TOPIC) for partition in sorted(refused)]

    async def acknowledge(
        self, member: ShareMember, acknowledgements: Mapping[TopicIdPartition, Sequence[Acknowledgement]]
    ) -> dict[TopicIdPartition, ErrorCode]:
        """Acknowledges records of the partitions that the client may read; see `ShareMember.acknowledge`."""
        refused = self.unreadable(acknowledgements)
        if not refused:
            return await member.acknowledge(acknowledgements)
        allowed = {
            partition: of_partition for partition, of_partition in acknowledgements.items() if partition not in refused
        }
        return await member.acknowledge(allowed) | dict.fromkeys(sorted(refused), _TOPIC)
