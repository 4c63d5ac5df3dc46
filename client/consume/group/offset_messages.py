"""Committed offsets as users pass them, as consumers count them, and as requests and responses have them."""

from collections.abc import Mapping
from numbers import Integral
from typing import TYPE_CHECKING, Self, override
from uuid import UUID

from ....proto import broker_pb2 as pb
from ....proto.errors import ArgumentTypeError, ErrorCode, IllegalArgumentError, error_for
from ....proto.identifiers import NONE_ID, TopicPartition
from ...structs import ConsumerGroupMetadata, OffsetAndMetadata

if TYPE_CHECKING:  # the admin client needs this module, but none of the code that reads records
    from ..positions import PartitionPosition

type Offsets = Mapping[TopicPartition, OffsetAndMetadata]


class ConsumedOffset(OffsetAndMetadata):
    """The offset after the last returned record, with the ids of its topic and its cluster, because either may have
    been replaced by the time of the commit.
    """

    topic_id: UUID | None = None
    cluster_id = ""

    @classmethod
    def of(cls, position: PartitionPosition) -> Self:
        """Returns the offset of a position that is known."""
        assert position.position is not None
        return cls.at(position, position.position, position.position_epoch)

    @classmethod
    def at(cls, position: PartitionPosition, offset: int, leader_epoch: int | None) -> Self:
        """Returns an offset in the log that a position reads."""
        consumed = cls(offset, "", leader_epoch)
        consumed.topic_id = position.topic_id
        consumed.cluster_id = "" if position.origin is None else position.origin.cluster_id
        return consumed

    def in_same_log(self, given: OffsetAndMetadata) -> ConsumedOffset:
        """Returns another offset with the ids of this one."""
        consumed = ConsumedOffset(*given)
        consumed.topic_id = self.topic_id
        consumed.cluster_id = self.cluster_id
        return consumed

    @override
    def __repr__(self) -> str:
        return repr(OffsetAndMetadata(*self))


def offsets_given(offsets: object) -> dict[TopicPartition, OffsetAndMetadata]:
    """Checks the offsets of a commit. A plain number is an offset without metadata.

    :raises KafkaError: they are not valid
    """
    if not isinstance(offsets, dict):
        raise IllegalArgumentError(
            f"commit: the offsets must be a dict of TopicPartition to OffsetAndMetadata, not {offsets!r}"
        )
    checked = {}
    for partition, entry in offsets.items():
        given = OffsetAndMetadata(entry) if isinstance(entry, int) else entry
        if not isinstance(given, tuple) or not 1 <= len(given) <= len(OffsetAndMetadata._fields):
            raise IllegalArgumentError(f"commit: {entry!r} is not a valid OffsetAndMetadata")
        offset, metadata, leader_epoch = OffsetAndMetadata(*given)
        if isinstance(offset, bool) or not isinstance(offset, int) or not 0 <= offset < 2**63:
            raise IllegalArgumentError(
                f"commit: the offset of {partition} must be a whole number of at least 0, not {offset!r}"
            )
        if not isinstance(metadata or "", str):
            raise ArgumentTypeError(f"commit: the metadata of {partition} must be a string, not {metadata!r}")
        # kafka-python uses -1 for an unknown epoch
        epoch = None if leader_epoch is None or leader_epoch < 0 else leader_epoch
        checked[checked_partition(partition, "commit")] = OffsetAndMetadata(offset, metadata or "", epoch)
    return checked


def checked_partition(given: object, method: str) -> TopicPartition:
    """Returns a partition that was passed to this method.

    :raises ArgumentTypeError: it is not a topic and a partition number
    """
    if isinstance(given, tuple | list) and len(given) == 2:
        topic, number = given
        if isinstance(topic, str) and isinstance(number, Integral) and 0 <= int(number) < 2**31:
            return TopicPartition(topic, int(number))
    raise ArgumentTypeError(f"{method}: {given!r} is not a valid TopicPartition")


def fetched_offsets(response: pb.OffsetFetchResponse) -> dict[TopicPartition, OffsetAndMetadata]:
    """Returns the offsets in a response.

    :raises KafkaError: the first error in it
    """
    if response.error_code:
        raise error_for(response.error_code, response.error_message)
    offsets = {}
    for entry in response.partitions:
        topic_partition = TopicPartition(entry.topic, entry.partition)
        if entry.error_code:
            message = entry.error_message or ErrorCode.of(entry.error_code).message
            raise error_for(entry.error_code, f"{topic_partition}: {message}")
        if entry.offset >= 0:
            epoch = entry.leader_epoch if entry.leader_epoch >= 0 else None
            offsets[topic_partition] = OffsetAndMetadata(entry.offset, entry.metadata, epoch)
    return offsets


def offsets_to_commit(offsets: Offsets) -> list[pb.OffsetToCommit]:
    """Returns the offsets in the form of a request."""
    return [
        pb.OffsetToCommit(
            topic=topic,
            partition=partition,
            offset=entry.offset,
            leader_epoch=NONE_ID if entry.leader_epoch is None else entry.leader_epoch,
            metadata=entry.metadata,
            topic_id=entry.topic_id.bytes if isinstance(entry, ConsumedOffset) and entry.topic_id is not None else b"",
            cluster_id=entry.cluster_id if isinstance(entry, ConsumedOffset) else "",
        )
        for (topic, partition), entry in offsets.items()
    ]


def commit_request(member: ConsumerGroupMetadata, offsets: Offsets) -> pb.OffsetCommitRequest:
    """Returns the request that commits these offsets as this member."""
    return pb.OffsetCommitRequest(
        group_id=member.group_id or "",
        generation_id=NONE_ID if member.generation_id is None else member.generation_id,
        member_id=member.member_id,
        group_instance_id=member.group_instance_id or "",
        offsets=offsets_to_commit(offsets),
    )
