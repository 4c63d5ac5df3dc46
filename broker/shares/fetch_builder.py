"""Collects the records for one response to one member, partition by partition, within the limits of its request."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from ...proto.errors import ErrorCode
from ...proto.records.batch import Buffer
from ..bucket.downloading import Requester
from .delivery import AcquiredRange, Acquisition, Demand, FetchLimits
from .share_reader import with_copies

if TYPE_CHECKING:
    from .led_partition import LedPartition

EMPTY_READS_MAX: Final = 8
"""After this many reads of nothing but markers and aborted batches, the event loop does other work first."""


class ShareFetchBuilder:
    """Builds one response. The caller must not await anything while it uses the builder."""

    def __init__(
        self, member_id: str, limits: FetchLimits, held: int, load: float, now_ms: int, requester: Requester
    ) -> None:
        self._requester = requester
        self._demand = Demand(member_id, limits.max_records, limits.is_strict, held, load)
        self._left_bytes = limits.max_bytes
        self._now_ms = now_ms
        self.size_bytes = 0

    @property
    def held(self) -> int:
        """How many records the member holds with this response."""
        return self._demand.held

    @property
    def is_full(self) -> bool:
        return self._demand.max_records < 1 or (self.size_bytes > 0 and self._left_bytes <= 0)

    def finds(self, partitions: Sequence[LedPartition], min_bytes: int) -> bool:
        """Returns True if these partitions have this many bytes for the member. Acquires nothing."""
        for led in partitions:
            if (offset := led.next_offset(self._demand, self._now_ms)) is not None:
                min_bytes -= led.reader.ready_bytes(offset, min_bytes)
            if min_bytes <= 0:
                return True
        return False

    def take_from(self, led: LedPartition) -> Acquisition | None:
        """Acquires the available records of the partition. An error is left for the next request if there are records
        before it.
        """
        ranges: list[AcquiredRange] = []
        batches: list[Buffer] = []
        error = ErrorCode.NONE
        reads_left = EMPTY_READS_MAX
        while reads_left and not self.is_full and (offset := led.next_offset(self._demand, self._now_ms)) is not None:
            demand = self._demand
            core = led.state.core
            assert core is not None
            count = min(demand.max_records, core.rules.max_record_locks)
            read = led.reader.read(offset, count, self._left_bytes, self._requester, min_one_batch=not self.size_bytes)
            if read is None or isinstance(read, ErrorCode):
                error = read or error
                if read is None and self.size_bytes:
                    self._left_bytes = 0  # or each further partition would read a batch that does not fit
                break
            offsets = with_copies(core, read, led.group_id, led.partition)
            if acquired := core.acquire(demand, offsets, self._now_ms):
                _extend(ranges, acquired)
                batches += self._count(led.reader.batches_for(read, acquired))
                self._demand = core.remaining(demand, acquired)
            else:
                reads_left -= 1
            led.changed()
        if ranges:
            return Acquisition(led.name, ErrorCode.NONE, b"".join(batches), tuple(ranges))
        return Acquisition(led.name, error) if error else None

    def _count(self, batches: list[Buffer]) -> list[Buffer]:
        size_bytes = sum(map(len, batches))
        self.size_bytes += size_bytes
        self._left_bytes -= size_bytes
        return batches


def _extend(ranges: list[AcquiredRange], acquired: Sequence[AcquiredRange]) -> None:
    first, *others = acquired
    if ranges and ranges[-1][1:] == (first.first_offset - 1, first.delivery_count):
        first = first._replace(first_offset=ranges.pop().first_offset)
    ranges += (first, *others)
