"""A producer's view of a consumer in its transactions: what was read since the last commit, and how to rewind it.

After an aborted transaction, a consumer must read its input again. In Kafka's clients, programs have to take care of
that (KAFKA-17582).
"""

import asyncio
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Self, override

from ....proto.errors import CommitFailedError, ErrorCode
from ....proto.identifiers import TopicPartition
from ...structs import ConsumerGroupMetadata, OffsetAndMetadata
from .offset_messages import ConsumedOffset, Offsets

if TYPE_CHECKING:  # producers import this module, too, and need no consumer
    from ..assignment import Assignment
    from .member import GroupMember
    from .offsets import GroupOffsets


class TransactionalReads:
    """Can be used from any thread. The lock of the assignment guards the positions."""

    def __init__(
        self, member: GroupMember, offsets: GroupOffsets, assignment: Assignment, on_moved: Callable[[], None]
    ) -> None:
        """Connects a group member to transactions. `on_moved` makes the consumer fetch from its new positions."""
        self._member = member
        self._offsets = offsets
        self._assignment = assignment
        self._on_moved = on_moved
        self._loop = asyncio.get_running_loop()
        self.closed = False

    async def take_over_commits(self) -> None:
        """Lets only transactions commit the offsets of this consumer from now on.

        Waits for earlier commits, because a late one would overwrite theirs.
        """
        self._offsets.auto_commits = False
        if asyncio.get_running_loop() is self._loop:  # another loop may be waiting for this one
            await self._offsets.answered()

    def begin(self) -> None:
        """Notes that a transaction has begun which will commit the positions."""
        self._assignment.in_transaction = True

    def uncommitted(self) -> dict[TopicPartition, OffsetAndMetadata]:
        """Returns the positions that have moved since the last commit.

        :raises CommitFailedError: partitions were revoked after records of them were returned. Another member reads
            these records again, so a transaction that includes them must be aborted.
        """
        with self._assignment.lock:
            if self._assignment.dropped_uncommitted:
                raise CommitFailedError(
                    f"group {self._member.group_id!r} has rebalanced, and other members may read the same records"
                )
            return {
                topic_partition: ConsumedOffset.of(position)
                for topic_partition, position in self._assignment.positions.items()
                if position.is_uncommitted
            }

    def with_origins(self, offsets: Offsets) -> dict[TopicPartition, OffsetAndMetadata]:
        """Ties offsets that the program has passed to their logs; see `Assignment.with_origins`."""
        return self._assignment.with_origins(offsets)

    def group_metadata(self) -> ConsumerGroupMetadata:
        """Returns the current membership.

        :raises CommitFailedError: the consumer is not a member any more
        """
        if self._member.topics is None:
            return ConsumerGroupMetadata(self._member.group_id)  # partitions from assign()
        metadata = self._member.metadata
        if metadata.generation_id is None:
            raise CommitFailedError(f"the consumer is no longer a member of group {self._member.group_id!r}")
        return metadata

    def refused(self, group_metadata: ConsumerGroupMetadata, error: ErrorCode) -> None:
        """Tells the member that the coordinator has refused its offsets, so it may have to join again."""
        self._loop.call_soon_threadsafe(self._member.commit_refused, group_metadata, error)

    def committed(self, offsets: Offsets) -> None:
        """Notes that a transaction with these offsets was committed."""
        self._assignment.in_transaction = False
        self._offsets.committed(offsets)

    def undo(self) -> None:
        """Goes back to the last commit after a transaction was aborted, so that its records are read again."""
        with self._assignment.lock:
            self._assignment.dropped_uncommitted = self._assignment.in_transaction = False
            for position in self._assignment.positions.values():
                position.undo()
        self._on_moved()

    def await_committed(self, sent: Offsets) -> None:
        """Pauses reading, because it is unknown whether a transaction with these offsets was committed.

        The coordinator of the group will know when the transaction has ended. Until then, nothing is read.
        """
        with self._assignment.lock:
            self._assignment.dropped_uncommitted = self._assignment.in_transaction = False
            for topic_partition, position in self._assignment.positions.items():
                if position.is_uncommitted:
                    position.await_committed(sent[topic_partition].offset if topic_partition in sent else None)
        self._loop.call_soon_threadsafe(self._offsets.look)


class MemberMetadata(ConsumerGroupMetadata):
    """The metadata of a consumer's group, by which a producer finds the consumer in the same process."""

    _reads: weakref.ref[TransactionalReads] | None = None

    @classmethod
    def of(cls, metadata: ConsumerGroupMetadata, reads: TransactionalReads) -> Self:
        instance = cls(*metadata)
        instance._reads = weakref.ref(reads)
        return instance

    @property
    def reads(self) -> TransactionalReads | None:
        """The consumer, or None if it no longer exists."""
        return None if self._reads is None else self._reads()

    @override
    def __repr__(self) -> str:
        return repr(ConsumerGroupMetadata(*self))

    @override
    def __reduce__(self) -> tuple[Any, ...]:
        return ConsumerGroupMetadata, tuple(self)  # another process does not have the consumer
