"""Which topic a committed offset is for. Consumers commit by name, and a topic may be deleted and created again.

The leader epoch of the last record that the consumer read tells which topic it means: a topic begins with a higher
epoch than all earlier topics of its name have reached. If this broker does not know that epoch yet, it may not know the
topic either. The offset would be stored for the old topic, and lost. So the broker first makes sure that its metadata
are not older than the commit.

An epoch below the topic's first one is ambiguous. The sender may have read a deleted topic, and its offset would make
the group skip records of the new one. Or it has made the epoch up, as programs do that always send 0. So an offset is
refused only if a deleted topic can have had its epoch, and the sender was already a member when that was deleted.
Every other offset is stored. None is acknowledged without being stored (rule 21).
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from itertools import groupby
from operator import attrgetter
from typing import Final, NamedTuple

from ...base.clock import Clock
from ...cluster.image import MetadataImage, TopicImage
from ...cluster.partition import PartitionImage
from ...proto.errors import ErrorCode
from ...proto.identifiers import LeaderEpoch, TopicId
from ..coordination.metadata_refresh import MetadataRefresh
from .group import Group
from .group_request import OffsetCommitRequest, OffsetToCommit

logger = logging.getLogger(__name__)

DELETIONS_MAX: Final = 1_000
"""How many names of deleted topics are remembered. Commits for earlier ones are stored, as in Kafka."""
_DELETIONS_PER_NAME_MAX: Final = 10
_UNNOTICED_MS: Final = 5 * 60 * 1000
"""The longest time for which consumers do not notice that a topic was deleted: the default of metadata.max.age.ms."""
_LOOKS: Final = 5
_LOOK_MS: Final = 20
"""Metadata usually arrive within this time. The controllers are asked only then: that goes through their log."""
_TOPIC_OF: Final = attrgetter("topic", "topic_id", "cluster_id")


class _Deletion(NamedTuple):
    """The deletion of one topic."""

    number: int  # topics that were deleted together share it
    time_ms: int  # monotonic
    first_leader_epoch: LeaderEpoch  # of the deleted topic


class CommitTopics:
    """Judges commits by this broker's metadata. Lives on one event loop."""

    def __init__(self, clock: Clock, image: Callable[[], MetadataImage], refresh: MetadataRefresh) -> None:
        self._clock = clock
        self._image = image
        self._refresh = refresh
        self._deletion_count = 0
        self._deletions: dict[str, list[_Deletion]] = {}  # by the topic's name, oldest first
        # By group id and member id: the number of the first deletion that happened during the membership.
        self._member_since: dict[tuple[str, str], int] = {}

    async def knows(self, offsets: Sequence[OffsetToCommit]) -> bool:
        """Waits until this broker knows all that the sender of these offsets knew. False: it cannot find out now."""
        for _ in range(_LOOKS):
            if not self._is_behind(offsets):
                return True
            await asyncio.sleep(_LOOK_MS / 1000)
        return await self._refresh.wait()

    def _is_behind(self, offsets: Sequence[OffsetToCommit]) -> bool:
        """Returns True if an offset has a leader epoch that is not known here.

        It may be wrong: some clients make epochs up.
        """
        topics = self._image().topics
        for offset in offsets:
            if offset.leader_epoch is None or (topic := topics.get(offset.topic)) is None:
                continue
            partitions = topic.partitions
            number = offset.partition
            if 0 <= number < len(partitions) and offset.leader_epoch > partitions[number].leader_epoch:
                return True
        return False

    def note_deleted(self, topics: Iterable[TopicImage], groups: Iterable[Group]) -> None:
        """Remembers topics that have just been deleted, and the members that may have read them."""
        self._deletion_count += 1
        number = self._deletion_count
        now_ms = self._clock.monotonic_ms()
        for topic in topics:
            deletions = self._deletions.pop(topic.name, [])
            deletions.append(_Deletion(number, now_ms, topic.partitions[0].first_leader_epoch))
            self._deletions[topic.name] = deletions[-_DELETIONS_PER_NAME_MAX:]
        for name in list(self._deletions)[:-DELETIONS_MAX]:
            del self._deletions[name]
        members = [(group.group_id, member_id) for group in groups for member_id in group.member_ids]
        self._member_since = {member: self._member_since.get(member, number) for member in members}

    def sort_out(self, request: OffsetCommitRequest) -> tuple[tuple[OffsetToCommit, ...], list[ErrorCode]]:
        """Returns the offsets for partitions that exist now, as they are stored, and an error or NONE for each offset
        of the request.
        """
        # Clients would retry UNKNOWN_TOPIC_OR_PARTITION with the same offset, some of them forever. ILLEGAL_GENERATION
        # makes a producer abort its transaction, but it would make a consumer give up all its partitions.
        stale_error = ErrorCode.ILLEGAL_GENERATION if request.is_transactional else ErrorCode.OFFSET_OUT_OF_RANGE
        accepted = []
        errors = []
        stale_partitions = []
        image = self._image()
        for (name, topic_id, cluster_id), offsets in groupby(request.offsets, _TOPIC_OF):
            topic_error = self.unknown(name, 0, topic_id)
            if cluster_id not in (None, image.cluster_id):
                topic_error = ErrorCode.INCONSISTENT_CLUSTER_ID  # a restore may have given the offset to another record
            partitions = () if topic_error else image.topics[name].partitions
            for offset in offsets:
                error = topic_error
                if not 0 <= offset.partition < len(partitions):
                    error = topic_error or ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
                elif offset.leader_epoch is None or _has_had(partitions[offset.partition], offset.leader_epoch):
                    accepted.append(offset)
                elif self._is_of_deleted_topic(offset, request):
                    error = stale_error
                    stale_partitions.append(f"{name}-{offset.partition}")
                else:
                    accepted.append(self._without_made_up_epoch(offset))
                errors.append(error)
        if stale_partitions:
            logger.info(
                "commit_for_deleted_topic_refused group=%s member=%r offsets=%d partitions=%s",
                *(request.group_id, request.member_id, len(stale_partitions), ",".join(stale_partitions[:10])),
            )
        return tuple(accepted), errors

    def _is_of_deleted_topic(self, offset: OffsetToCommit, request: OffsetCommitRequest) -> bool:
        deletion = self._deletion_with_epoch_of(offset)
        member_since = self._member_since.get((request.group_id, request.member_id))
        if deletion is None or member_since is None or deletion.number < member_since:
            return False
        # A member that always sends 0 must be able to commit again once it has noticed the new topic.
        return offset.leader_epoch != 0 or self._clock.monotonic_ms() - deletion.time_ms < _UNNOTICED_MS

    def _without_made_up_epoch(self, offset: OffsetToCommit) -> OffsetToCommit:
        """Returns an offset that was not refused as it is stored.

        A consumer that finds a leader epoch from before the topic's creation goes back to the first record (KIP-320).
        That is right for an epoch of the previous topic. Any other may be made up, and is stored as unknown. 0 counts
        as made up: Sarama 1.41 to 1.42.0 sends it, and so do programs that leave out franz-go's `EpochOffset.Epoch`.

        An epoch that is still unknown after `knows` is made up too, or is from another cluster. The next consumer would
        wait for a leader with that epoch.
        """
        if not self._has_made_up_epoch(offset):
            return offset
        # client case: leader-epoch-0
        return offset._replace(leader_epoch=None)

    def _has_made_up_epoch(self, offset: OffsetToCommit) -> bool:
        if not self._precedes_topic(offset):
            return self._is_behind([offset])
        if offset.leader_epoch == 0:
            return True
        deletions = self._deletions.get(offset.topic)
        if deletions is None:
            # This broker may have started after the deletion. Reading records twice is better than skipping them.
            return False
        return self._deletion_with_epoch_of(offset) is not deletions[-1]

    def _deletion_with_epoch_of(self, offset: OffsetToCommit) -> _Deletion | None:
        """Returns the deletion of the earlier topic of this name that can have had the offset's epoch, if any."""
        if offset.leader_epoch is None or not self._precedes_topic(offset):
            return None
        for deletion in reversed(self._deletions.get(offset.topic, [])):
            if deletion.first_leader_epoch <= offset.leader_epoch:
                return deletion
        return None

    def _precedes_topic(self, offset: OffsetToCommit) -> bool:
        """Returns True if the offset's leader epoch is below the first one of its partition, which must exist."""
        partition = self._image().topics[offset.topic].partitions[offset.partition]
        return offset.leader_epoch is not None and offset.leader_epoch < partition.first_leader_epoch

    def unknown(self, name: str, partition: int, topic_id: TopicId | None = None) -> ErrorCode:
        """Returns the error if there is no such partition, or if the name belongs to a topic other than `topic_id`."""
        topic = self._image().topics.get(name)
        if topic_id is not None and (topic is None or topic.topic_id != topic_id):
            return ErrorCode.UNKNOWN_TOPIC_ID
        known = topic is not None and 0 <= partition < len(topic.partitions)
        return ErrorCode.NONE if known else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def _has_had(partition: PartitionImage, leader_epoch: LeaderEpoch) -> bool:
    return partition.first_leader_epoch <= leader_epoch <= partition.leader_epoch
