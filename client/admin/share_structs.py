"""The values that the admin client takes and returns for share groups (KIP-932)."""

from enum import IntEnum
from typing import NamedTuple


class ShareOffsets(NamedTuple):
    """The progress of a share group in one partition. All fields except the offsets count records.

    If the partition's leader did not answer, `end_offset` and `lag` are None, the other numbers are 0, and the start
    offset is the stored one. It is None only if the partition has had no leader since the group subscribed.
    """

    start_offset: int | None  # every record below it is accepted or archived
    end_offset: int | None = None  # the high watermark, or the last stable offset under read_committed
    lag: int | None = None  # not final yet: the sum of the next four
    waiting: int = 0  # could be delivered now
    in_work: int = 0
    paused: int = 0  # in the pause before their next attempt
    archiving: int = 0  # failed for the last time, but their dead letters are not written yet
    attempts: tuple[int, ...] = ()  # at index n: how many that are not final have been delivered n + 1 times
    problem: str = ""  # why dead letters, or copies of released jobs, cannot be written
    deleted: int = 0  # deleted from the log before they were final, since the group began or was reset
    is_expiring: bool = False  # the oldest one that is not final has reached half of the topic's retention


class ShareRecordState(IntEnum):
    """What is stored of a record of a share group, with Kafka's numbers. Locks are not stored."""

    AVAILABLE = 0
    ACKNOWLEDGED = 2
    ARCHIVING = 3  # failed for the last time, and on its way to the dead-letter topic
    ARCHIVED = 4


class ShareRange(NamedTuple):
    """Consecutive offsets with the same state in a share group. Both ends are inclusive."""

    first_offset: int
    last_offset: int
    state: ShareRecordState
    delivery_count: int


class ShareSnapshot(NamedTuple):
    """All that a share group has stored of one partition.

    Every record below the start offset is final. One that is in no range is available, and was never delivered.
    """

    start_offset: int
    ranges: tuple[ShareRange, ...] = ()  # ascending, without overlap, from the start offset on
