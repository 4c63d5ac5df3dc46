"""The state of one share partition in a leader's memory, and the lease that proves it is current.

A later leader, a reset or a deletion ends its state epoch, and this broker may not hear of it. So records are delivered
only for a short time after the coordinator has last confirmed the epoch. A busy partition needs no request for that:
its writes confirm it. The time counts from the request, and a successor lets it pass before it delivers anything. So a
record that one leader has confirmed as accepted is not delivered by the other.

A lease that is shorter than a confirmation takes would allow no delivery at all, so its length follows that time. The
successor reads the length from the snapshot. That is why a longer lease counts only once it is stored, and a shorter
one counts at once.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine
from typing import TYPE_CHECKING, Any, Final

from ...base.backoff import Backoff
from ...base.timeouts import TIMEOUT_MS_MAX
from ...node.process.bounded_log import BoundedLog
from ...proto.errors import ErrorCode
from ...proto.identifiers import NONE_ID, LeaderEpoch
from .delivery_rules import DeliveryRules
from .retry_fence import decode_fence
from .share_partition import SharePartition
from .stored_state import LEASE_MS, Snapshot, StateStore, StateWrite

if TYPE_CHECKING:
    from ...base.clock import Clock
    from ..replication.leader_replica import LeaderReplica
    from ..replication.partition import Partition

logger = logging.getLogger(__name__)
_log = BoundedLog(logger)

_LEASE_ROUND_TRIPS: Final = 4
"""A lease lasts for this many confirmations. It changes when it is off by a factor of two."""
STORED_TIMEOUT_MS: Final = 8_000
"""How long an acknowledgement waits for its write. Some clients time out after 10 s."""
UNDECIDED: Final = 2**60
"""A sequence that no write reaches."""
_RETRY_MS_MIN: Final = 20
_RETRY_MS_MAX: Final = 1_000
_UNKNOWN: Final = ErrorCode.COORDINATOR_NOT_AVAILABLE


class LeasedState:
    """`core` is None until it is loaded, and again once it is outdated."""

    def __init__(
        self,
        group_id: str,
        partition: Partition,
        *,
        store: StateStore,
        clock: Clock,
        spawn: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
        refresh_metadata: Callable[[], Awaitable[None]],
        is_confirmed: Callable[[LeaderReplica], Awaitable[bool]],
        on_change: Callable[[], None],
    ) -> None:
        """Creates the state, which is not loaded yet.

        `is_confirmed` checks that this broker still leads. `on_change` runs after a load, a check or a write.
        """
        self._group_id = group_id
        self._partition = partition
        self._store = store
        self._clock = clock
        self._spawn = spawn
        self._refresh_metadata = refresh_metadata
        self._is_confirmed = is_confirmed
        self._changed = on_change
        self.state_epoch = 0
        self._asking: asyncio.Task[None] | None = None
        self._is_in_doubt = True
        self._lease_end_ms = 0
        self._lease_ms = LEASE_MS  # never longer than that of any snapshot that a successor may load
        self._wanted_lease_ms = LEASE_MS  # that of the next write
        self._write_began_ms = 0
        self._round_trip_ms = self._noted_at_ms = 0  # of the last confirmation
        self._backoff = Backoff(_RETRY_MS_MIN, _RETRY_MS_MAX)
        self._unstored: dict[asyncio.Future[ErrorCode], tuple[int, int]] = {}  # sequence and ascending deadline
        self.rules = DeliveryRules()
        self.core: SharePartition | None = None
        self.error = ErrorCode.NONE  # for members: why the coordinator refuses to load it
        self.retry_ms = 0  # the coordinator is not asked before this time

    @property
    def is_asking(self) -> bool:
        """True while a load or a check is under way."""
        return self._asking is not None

    def doubt(self) -> None:
        """Stops deliveries until the coordinator has answered a request that begins after this call."""
        self._is_in_doubt = True
        self.error = ErrorCode.NONE
        self.retry_ms = 0

    def loaded(self, leader: LeaderReplica, now_ms: int) -> SharePartition | None:
        """Returns the state, unless it is missing or in doubt. Then the coordinator is asked."""
        if self._is_in_doubt and self._asking is None and now_ms >= self.retry_ms:
            self._asking = self._spawn(self._ask(leader))
        return self.core if self._asking is None and not self._is_in_doubt else None

    def is_leased(self, leader: LeaderReplica, now_ms: int) -> bool:
        """Returns True if records may be delivered now. Otherwise the coordinator is asked."""
        if now_ms > self._lease_end_ms and self._asking is None:
            self._is_in_doubt = True
        return self.loaded(leader, now_ms) is not None

    async def _ask(self, leader: LeaderReplica) -> None:
        self._is_in_doubt = False
        began_ms = self._clock.monotonic_ms()
        is_check = self.core is not None
        error = await (self._check() if is_check else self._load(leader))
        now_ms = self._clock.monotonic_ms()
        if is_check and not error:
            self._note_round_trip(began_ms)
        self._asking = None
        if error:
            self._is_in_doubt = True
            self.retry_ms = now_ms + int(self._backoff.next_ms())
        else:
            self._backoff.reset()
            self.retry_ms = 0
            self._lease_end_ms = began_ms + self._lease_ms
        self._changed()

    def _note_round_trip(self, began_ms: int) -> None:
        """Changes the length of the lease if it does not suit the quicker of the last two confirmations.

        One slow confirmation may be a pause or a failover. A successor must not wait four times as long for that.
        """
        if began_ms < self._noted_at_ms:  # one pause may have delayed both
            return
        self._noted_at_ms = self._clock.monotonic_ms()
        previous_ms = self._round_trip_ms
        self._round_trip_ms = self._noted_at_ms - began_ms
        took_ms = min(self._round_trip_ms, previous_ms)
        needed_ms = min(_LEASE_ROUND_TRIPS * took_ms, TIMEOUT_MS_MAX)
        before_ms = self._wanted_lease_ms
        wanted_ms = max(needed_ms, LEASE_MS)
        if self.core is None or wanted_ms == before_ms or before_ms <= 2 * needed_ms <= 4 * before_ms:
            return
        _log.info("share_lease_changed group=%r partition=%s lease_ms=%d", self._group_id, self._partition, wanted_ms)
        self._wanted_lease_ms = wanted_ms
        self._lease_ms = min(self._lease_ms, wanted_ms)
        self._lease_end_ms = min(self._lease_end_ms, self._clock.monotonic_ms() + wanted_ms)
        self.core.store_again()  # with a new sequence, because the coordinator ignores a write that it has had

    async def _check(self) -> ErrorCode:
        error = await self._store.check(self._group_id, self._partition.topic_id_partition, self.state_epoch)
        if error and error is not _UNKNOWN:
            self.drop(ErrorCode.INVALID_RECORD_STATE)
            return ErrorCode.NONE  # so that it is loaded without a pause
        return error

    async def _load(self, leader: LeaderReplica) -> ErrorCode:
        began_ms = self._clock.monotonic_ms()
        loaded = await self._store.load(self._group_id, leader.topic_id_partition, leader.leader_epoch)
        if isinstance(loaded, ErrorCode):
            self.error = _error_for_members(loaded)
            return loaded
        self._note_round_trip(began_ms)
        used_in = loaded.snapshot.leader_epoch
        if used_in < 0:  # the group is new, and may have got its settings a moment ago, such as `read_committed`
            await self._refresh_metadata()
        core = SharePartition(loaded.snapshot, self.rules, decode_fence(loaded.retry_fence))
        if 0 <= used_in < leader.leader_epoch:
            await asyncio.sleep(loaded.snapshot.lease_ms / 1000)
            core.configure(self.rules)
            core.store_again()  # with this leader's epoch, so that its next load need not wait
        end_offset = end_of_known_records(self._partition, loaded.snapshot)
        if loaded.snapshot.end_offset > end_offset:
            # An unclean election has lost records, unless this broker has been replaced and does not know it yet.
            if not await self._is_confirmed(leader):
                return ErrorCode.NOT_LEADER_OR_FOLLOWER
            logger.warning(
                "share_state_truncated group=%r partition=%s end_offset=%d", self._group_id, leader, end_offset
            )
            core.truncate(end_offset)
            core.configure(self.rules)
        self._lease_ms = self._wanted_lease_ms = LEASE_MS
        self.core = core
        self.state_epoch = loaded.state_epoch
        self.error = ErrorCode.NONE
        return ErrorCode.NONE

    def drop(self, error: ErrorCode) -> None:
        """Forgets the state with its locks. Acknowledgements that wait for a write fail with this error."""
        self.core = None
        self._is_in_doubt = True
        self._answer(list(self._unstored), error)

    def close(self, error: ErrorCode) -> None:
        """Drops the state permanently; see `drop`."""
        self.drop(error)
        self._changed = lambda: None  # its owner refers to this object
        if self._asking is not None:
            self._asking.cancel()

    # --- writes ----------------------------------------------------------------------------------------------

    def next_write(self, leader: LeaderReplica) -> StateWrite | None:
        """Returns what must be stored. No other write begins before `written` is called."""
        if self.core is None or (pending := self.core.next_write()) is None:
            return None
        self._write_began_ms = self._clock.monotonic_ms()
        sequence, snapshot, base_sequence = pending
        snapshot = Snapshot(
            snapshot.start_offset,
            snapshot.ranges,
            leader.leader_epoch,
            NONE_ID,
            self._wanted_lease_ms,
            self.core.deleted,
        )
        return StateWrite(self._partition.topic_id_partition, self.state_epoch, sequence, snapshot, base_sequence)

    def written(self, write: StateWrite, error: ErrorCode) -> None:
        if self.core is None or write.state_epoch != self.state_epoch:
            return
        if not error:
            self.core.stored(write.sequence)
            self._lease_ms = min(write.snapshot.lease_ms, self._wanted_lease_ms)
            self._lease_end_ms = max(self._lease_end_ms, self._write_began_ms + self._lease_ms)
            self._note_round_trip(self._write_began_ms)
            self._answer(
                [waiter for waiter, (sequence, _) in self._unstored.items() if sequence <= write.sequence], error
            )
        elif error is ErrorCode.FENCED_LEADER_EPOCH:
            self.drop(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        elif error is not _UNKNOWN:
            self.drop(ErrorCode.INVALID_RECORD_STATE)
        self._changed()

    def until_stored(self, sequence: int, deadline_ms: int) -> asyncio.Future[ErrorCode]:
        """Returns a future that is done when the change with this sequence is stored, or has failed.

        REQUEST_TIMED_OUT: that is unknown.
        """
        future: asyncio.Future[ErrorCode] = asyncio.get_running_loop().create_future()
        self._unstored[future] = sequence, deadline_ms
        return future

    def decide(self, future: asyncio.Future[ErrorCode], error: ErrorCode) -> None:
        """Ends a wait for the sequence `UNDECIDED` with this error, or else when all changes so far are stored."""
        if self.core is not None and future in self._unstored:
            self._unstored[future] = self.core.sequence, self._unstored[future][1]
            if error or self.core.sequence == self.core.stored_sequence:
                self._answer([future], error)

    @property
    def next_timeout_ms(self) -> int | None:
        return next(iter(self._unstored.values()))[1] if self._unstored else None

    def time_out(self, now_ms: int) -> None:
        late = [waiter for waiter, (_, deadline_ms) in self._unstored.items() if deadline_ms <= now_ms]
        self._answer(late, ErrorCode.REQUEST_TIMED_OUT)

    def _answer(self, futures: list[asyncio.Future[ErrorCode]], error: ErrorCode) -> None:
        for future in futures:
            del self._unstored[future]
            if not future.done():
                future.set_result(error)


def may_know_lost_records(snapshot: Snapshot, leader_epoch: int) -> bool:
    """Returns True if the leader with this epoch must limit a stored snapshot to `end_of_known_records`."""
    return snapshot.leader_epoch >= 0 or 0 <= snapshot.log_epoch < leader_epoch


def end_of_known_records(partition: Partition, snapshot: Snapshot) -> int:
    """Returns the offset from which the log has none of the records that the snapshot's leader had.

    It may be below the end of the log: after an unclean election, new records take the offsets of lost ones.
    """
    epoch = snapshot.leader_epoch if snapshot.log_epoch < 0 else snapshot.log_epoch
    return partition.log.end_offset_for_epoch(LeaderEpoch(epoch))[1]


def _error_for_members(error: ErrorCode) -> ErrorCode:
    """Translates an error into one that members can handle.

    Java's consumer fails on any error of a fetch that is not about the partition or its leader.
    """
    if error is ErrorCode.FENCED_LEADER_EPOCH:
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    is_missing = error in (ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if is_missing else ErrorCode.NONE
