"""Decides which partition a follower's stream serves next, when several of them have something to send.

Each partition waits in one of three lanes, and each lane is served in the order of arrival:

    SMALL     writes wait for this follower, which lacks only a few records; also responses without records
    LARGE     writes wait for this follower, which lacks many records
    BEHIND    no write waits for this follower, because it is catching up after a restart or a move

An earlier lane goes first, but it cannot starve a later one: the bytes that it sends earn the later lane a share. SMALL
and LARGE split their part of the link evenly, and BEHIND gets a third of the whole. A lane may use all that the others
leave. While a replica is at risk of being removed from the ISR for its lag, BEHIND gets only an eighth.

Pure.
"""

from collections.abc import Iterable
from typing import Final

type _Key = tuple[bytes, int]  # a `PartitionKey`

SMALL: Final = 0
LARGE: Final = 1
BEHIND: Final = 2

_IN_SYNC_BYTES_PER_BYTE: Final = 2
"""How many bytes the other lanes send for each byte of BEHIND."""
_AT_RISK_BYTES_PER_BYTE: Final = 7


class SendQueue:
    """The partitions that have something to send on one stream."""

    def __init__(self) -> None:
        self._lane_of: Final[dict[_Key, int]] = {}
        self._lanes: Final[list[dict[_Key, None]]] = [{}, {}, {}]
        # The bytes that each lane has earned and not yet sent. A lane that is owed any goes first. It then sends a
        # whole piece, and its balance is negative until the earlier lanes have had their share.
        self._owed_to_large_bytes = 0
        self._owed_to_behind_bytes = 0

    @property
    def is_empty(self) -> bool:
        return not self._lane_of

    @property
    def keys(self) -> Iterable[_Key]:
        """The partitions of all lanes."""
        return self._lane_of

    def has(self, key: _Key) -> bool:
        return key in self._lane_of

    def count(self, lane: int) -> int:
        """Returns how many partitions wait in this lane."""
        return len(self._lanes[lane])

    def add(self, key: _Key) -> None:
        """Puts a partition at the end of SMALL, unless it is waiting already."""
        if key not in self._lane_of:
            self._lane_of[key] = SMALL
            self._lanes[SMALL][key] = None

    def move(self, key: _Key, lane: int) -> None:
        """Moves a partition to the end of a lane."""
        self.remove(key)
        self._lane_of[key] = lane
        self._lanes[lane][key] = None

    def remove(self, key: _Key) -> None:
        """Removes a partition if it is waiting."""
        lane = self._lane_of.pop(key, None)
        if lane is not None:
            del self._lanes[lane][key]

    def first(self, lane: int) -> _Key:
        """Returns the partition that has waited longest in this lane, which must not be empty."""
        return next(iter(self._lanes[lane]))

    def next_lane(self, *, has_late_records: bool, skips_behind: bool = False) -> int | None:
        """Returns the lane whose turn it is, or None if nothing should be sent now.

        :param has_late_records: whether a lagging in-sync partition has records in flight. It cannot queue again
            before they arrive, so BEHIND must not fill the link beyond its share in that time.
        :param skips_behind: whether BEHIND has nothing to send yet, because it waits for the disk
        """
        has_behind = bool(self._lanes[BEHIND]) and not skips_behind
        has_large = bool(self._lanes[LARGE])
        if has_behind and self._owed_to_behind_bytes > 0:
            return BEHIND
        if has_large and self._owed_to_large_bytes > 0:
            return LARGE
        if self._lanes[SMALL]:
            return SMALL
        if has_large:
            return LARGE
        return BEHIND if has_behind and not has_late_records else None

    def sent(self, lane: int, size_bytes: int, *, is_at_risk: bool = False) -> None:
        """Counts the records that a partition of this lane has sent.

        A lane earns nothing while it is owed something, so it cannot save up while it is empty. Its debt is forgiven
        if it sends before its turn, because no other lane wanted the link then.

        :param is_at_risk: whether any replica on this stream lags so much that it may soon be removed from the ISR
        """
        if not size_bytes:
            return
        if lane == BEHIND:
            self._owed_to_behind_bytes = max(self._owed_to_behind_bytes, 0) - size_bytes
            return
        if self._owed_to_behind_bytes <= 0:
            bytes_per_byte = _AT_RISK_BYTES_PER_BYTE if is_at_risk else _IN_SYNC_BYTES_PER_BYTE
            self._owed_to_behind_bytes += size_bytes // bytes_per_byte
        if lane == LARGE:
            self._owed_to_large_bytes = max(self._owed_to_large_bytes, 0) - size_bytes
        elif self._owed_to_large_bytes <= 0:
            self._owed_to_large_bytes += size_bytes
