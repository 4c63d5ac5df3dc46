"""The durable state of a share partition, which is one partition as one share group reads it. Pure.

The group's coordinator keeps it beside the group, so that one append resets or deletes both. (Kafka has a further
coordinator and the topic __share_group_state for it.)
"""

from collections.abc import Sequence
from enum import IntEnum
from typing import Final, NamedTuple, Protocol

from ...proto.errors import ErrorCode
from ...proto.identifiers import NONE_ID, LeaderEpoch, TopicIdPartition

LEASE_MS: Final = 1_000
"""The shortest lease of a leader, which is the one on a fast network (`leased_state.py`)."""


class RecordState(IntEnum):
    """With Kafka's numbers. ACKNOWLEDGED and ARCHIVED are final."""

    AVAILABLE = 0
    ACQUIRED = 1
    ACKNOWLEDGED = 2
    ARCHIVING = 3  # rejected or out of attempts, and on its way to the dead-letter topic
    ARCHIVED = 4


class StateRange(NamedTuple):
    """Consecutive offsets with the same state and delivery count, including both ends."""

    first_offset: int
    last_offset: int
    state: RecordState  # never ACQUIRED: locks end with the leadership
    delivery_count: int


class Snapshot(NamedTuple):
    """Every record below the start offset is final. One in no range is available, and was never delivered."""

    start_offset: int
    ranges: tuple[StateRange, ...] = ()  # ascending, without overlap, from the start offset on
    leader_epoch: int = NONE_ID  # of the last leader that has used it, as far as that is known
    log_epoch: int = NONE_ID  # until a leader writes: the leader epoch in which a join or a reset chose the offsets
    lease_ms: int = LEASE_MS  # for how long that last leader may go on delivering after another one has loaded
    deleted: int = 0  # how many records the log has lost by retention or DeleteRecords before they were final

    @property
    def end_offset(self) -> int:
        """The offset from which no record was delivered."""
        return self.ranges[-1].last_offset + 1 if self.ranges else self.start_offset


class LoadedState(NamedTuple):
    """`state_epoch` entitles its holder to write. It never repeats, not even after the group was deleted."""

    state_epoch: int
    snapshot: Snapshot
    retry_fence: bytes = b""  # see `retry_fence.py`


class StateWrite(NamedTuple):
    """Replaces or updates the stored snapshot, unless a write with a higher `sequence` of its state epoch has come."""

    partition: TopicIdPartition
    state_epoch: int
    sequence: int
    snapshot: Snapshot
    base_sequence: int = 0  # if not 0, `snapshot` is an update of the write with this sequence (`state_updates.py`)


type EncodedWrite = tuple[TopicIdPartition, int, int, bytes, int]
"""A `StateWrite` with an encoded snapshot, as a coordinator takes it."""


class StateStore(Protocol):
    """The coordinators, as a leader sees them. Each call ends in bounded time, and raises nothing.

    FENCED_STATE_EPOCH: another load, a reset or a deletion came in between; load again. FENCED_LEADER_EPOCH: a later
    leader has loaded. GROUP_ID_NOT_FOUND and UNKNOWN_TOPIC_OR_PARTITION: the group has no such share partition. After
    COORDINATOR_NOT_AVAILABLE the outcome is unknown.
    """

    async def load(
        self, group_id: str, partition: TopicIdPartition, leader_epoch: LeaderEpoch
    ) -> LoadedState | ErrorCode:
        """Loads the committed state, with a new state epoch that fences every earlier one."""

    async def write(self, group_id: str, writes: Sequence[StateWrite]) -> list[ErrorCode]:
        """Stores the writes.

        Returns one error code for each partition; NONE once all in-sync replicas have its write. It is safe to retry.

        It has no task of its own before its first wait (`start_eagerly`).
        """

    async def check(self, group_id: str, partition: TopicIdPartition, state_epoch: int) -> ErrorCode:
        """Returns NONE if the state epoch still holds. Writes nothing."""
