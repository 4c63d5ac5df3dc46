"""The leader's end of one follower's stream: keeps the follower's positions, and builds the responses.

The follower sends a *position* for each partition, and each position gets one response. It waits (is *armed*) until
there is something to send: records, an error, a diverging epoch, a request for a confirmation (`confirmations.py`), or
a new high watermark or log start offset. The last two are delayed a little, so that they can travel with records. If a
position is ahead of this broker's metadata (a newer leader epoch, an unknown partition or an unassigned replica), it
waits for the metadata, because an error would only make the follower ask again.

With many small appends, messages cost more than the records in them. So after a small response, the next one waits for
the follower's next request, and carries everything that became ready in that time. Under a heavy load of small batches,
it may also wait for more batches (`gathering.py`).

On a full link, partitions whose writes wait for this follower go before those that are catching up (`send_queue.py`),
and only as much is in flight as the link carries in a short time (`in_flight.py`).

Memory is bounded: positions hold no records, the number of positions for unknown partitions is limited, and records are
read from the log only when the stream can take the next message. For replicas that are catching up, a thread reads
them, one partition at a time (`log/reading/deferred_reads.py`). The in-sync replicas do not wait for that.

While the replication quota is exceeded (KIP-73), throttled replicas that are not in sync get no records. Their
positions *rest*: they get a response only if there is something other than records to send.
"""

import asyncio
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final

from ....base.clock import Clock
from ....node.process.memory_scale import MEMORY_SCALE
from ....proto.errors import ErrorCode, KafkaStorageError, OffsetOutOfRangeError
from ....proto.identifiers import BrokerEpoch, BrokerId, Offset
from ....proto.records.batch import Buffer
from ....proto.replication_pb2 import (
    ReplicaFetchRequest,
    ReplicaPartitionData,
    ReplicaPosition,
)
from ...log.reading.deferred_reads import DeferredReads, ReadDeferred
from ..rules.replication_quota import ReplicationQuota
from .encoded_response import EncodedResponse
from .gathering import BYTES_MIN, Gathering
from .in_flight import InFlight
from .position import Position, answer_obstacle, error_or_divergence, fill_log_start, leader_for, position_of
from .send_queue import BEHIND, LARGE, SMALL, SendQueue

if TYPE_CHECKING:
    from ...log.reading.read_threads import ReadThreads
    from ..leader_replica import LeaderReplica, PartitionKey
    from ..partition import Partition

RESPONSE_BYTES_MAX: Final = 1024 * 1024
"""The most bytes of records in one response, over all partitions. The first batch is sent even if it is larger."""
RESPONSE_PARTITIONS_MAX: Final = 100
"""The most partitions in one response.

The follower may open a file for each of them, and does nothing else in that time. With thousands of partitions, it
would even miss heartbeats.
"""
PARTITION_BYTES_MAX: Final = 1024 * 1024
SIZE_FACTOR_MAX: Final = 8
"""Both limits on bytes grow with the follower's window, by up to this factor.

A partition gets one response per round trip, so a larger window alone would not help a single partition.
"""
SHARED_RESPONSES: Final = 3
"""Partitions that take turns split the limit on bytes in flight into this many responses, to keep the link busy."""
SMALL_LAG_BYTES: Final = 64 * 1024
"""An in-sync replica that lacks at most this many bytes goes before those that lack more."""
LATE_MS: Final = 1_000
"""If an in-sync replica lags by more than this, replicas that are catching up get no more than their share."""
HIGH_WATERMARK_DELAY_MS: Final = 500
"""How long a new high watermark waits for records to travel with.

A message with only a high watermark costs as much as one with records.
"""
SMALL_BYTES: Final = 256 * 1024
"""After a response with at most this many bytes of records, the next one waits for the follower's next request.

One round trip costs about as much as copying this many bytes.
"""
RESPONSE_MS_MAX: Final = 50
"""The longest wait for that request. A problem with one of the follower's partitions must not block the others."""
AHEAD_POSITIONS_MAX: Final = 10_000
"""How many positions may wait for this broker's metadata, beyond the number of its partitions."""
REST_MS_MAX: Final = 1_000
"""The longest time until throttled positions are checked again, because the quota may have changed."""
PROMPT_DELAY_MS: Final = 50
"""Replaces `HIGH_WATERMARK_DELAY_MS` for log start offsets, and for high watermarks if consumers read from followers.
"""


class LeaderSession:
    """The leader's state for one follower's stream.

    It calls `wake` when there is something to send, and `wake_later` with a delay in milliseconds when it needs a call
    of `time_passed`.
    """

    def __init__(
        self,
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        *,
        partitions: Mapping[PartitionKey, Partition],
        clock: Clock,
        wake: Callable[[], None],
        wake_later: Callable[[int], None],
        high_watermark_delay_ms: int = HIGH_WATERMARK_DELAY_MS,
        quota: ReplicationQuota | None = None,
        read_threads: ReadThreads | None = None,
    ) -> None:
        """Creates the session. `quota` is shared by the sessions of all followers.

        Without `read_threads`, the session reads all records itself, and needs no event loop.
        """
        self.broker_id: Final = broker_id
        self.broker_epoch: Final = broker_epoch
        self._partitions = partitions
        self._clock = clock
        self._wake = wake
        self._wake_later = wake_later
        self._high_watermark_delay_ms = high_watermark_delay_ms
        self._positions: dict[PartitionKey, Position] = {}
        self._ready = SendQueue()  # positions with something to send
        self._lazy: dict[PartitionKey, None] = {}
        self._lazy_due_ms = 0
        self._ahead: dict[PartitionKey, None] = {}
        self._offered: dict[PartitionKey, tuple[int, int]] = {}  # the leader epoch and confirmation round last sent
        self._quota = quota or ReplicationQuota(clock)
        self._resting: dict[PartitionKey, None] = {}  # throttled positions, oldest first
        self._rest_due_ms = 0
        self._credit_bytes = 0
        self._in_flight = InFlight()
        self._size_factor = 1
        self._at_risk_until_ms = 0  # until then, an in-sync replica is at risk of being removed for its lag
        self._unanswered: set[PartitionKey] = set()  # partitions of the last small response that await a request
        self._response_due_ms = 0
        self._gathering = Gathering()
        self._read_threads = read_threads
        self._reads = DeferredReads()
        self._reading: asyncio.Future[None] | None = None  # for the first partition of the lane BEHIND

    @property
    def armed_count(self) -> int:
        """The number of positions that wait for a response."""
        return len(self._positions)

    # --- what comes in ---------------------------------------------------------------------------------------

    def accepts(self, request: ReplicaFetchRequest) -> bool:
        """Returns False if the follower names far more partitions than this broker has.

        Such positions would take up memory, and be checked again at every change of the metadata.
        """
        ahead = len(self._ahead) + len(request.positions)
        return ahead <= len(self._partitions) + AHEAD_POSITIONS_MAX

    def receive(self, request: ReplicaFetchRequest) -> None:
        """Stores the follower's new positions, and its credit: the additional bytes of records that it can take."""
        self._credit_bytes += request.credit_bytes
        now_ms = self._clock.monotonic_ms()
        self._in_flight.returned(request.credit_bytes, now_ms)
        if request.window_bytes > RESPONSE_BYTES_MAX:
            self._size_factor = min(request.window_bytes // RESPONSE_BYTES_MAX, MEMORY_SCALE.of(SIZE_FACTOR_MAX))
        was_unanswered = bool(self._unanswered)
        for position in request.positions:
            key = (position.topic_id, position.partition)
            self._unanswered.discard(key)
            self._forget(key)
            if position.remove:
                self._offered.pop(key, None)
                if position.wants_log_start:
                    self._positions[key] = Position(
                        position.current_leader_epoch,
                        Offset(0),
                        None,
                        0,
                        position.log_start_offset,
                        log_start_only=True,
                    )
                    self._ready.add(key)
            else:
                self._arm(key, position, now_ms)
        if was_unanswered and not self._unanswered:
            self._gathering.answered(now_ms)
        self._wake_if_ready()

    def _arm(self, key: PartitionKey, asked: ReplicaPosition, now_ms: int) -> None:
        position = position_of(asked)
        self._positions[key] = position
        self._look_at(key, position, now_ms)

    def _look_at(self, key: PartitionKey, position: Position, now_ms: int) -> None:
        """Reports the follower's progress to the partition, and checks whether there is something to send."""
        partition = self._partitions.get(key)
        leader = None if partition is None else leader_for(partition, position)
        if partition is None or leader is None:
            ahead = (
                partition is None or partition.leader_epoch is None or partition.leader_epoch < position.leader_epoch
            )
            if ahead:
                self._ahead[key] = None
            else:
                self._ready.add(key)
            return
        if self.broker_id not in leader.state.followers:
            self._ahead[key] = None
            return
        if position.is_recopying or position.fetch_offset <= partition.log.log_start_offset:
            partition.compaction.copied_by.add(self.broker_id)
        if position.is_recopying or error_or_divergence(partition, position, self.broker_id) is not None:
            partition.compaction.follower_reported(self.broker_id, 0, is_recopying=position.is_recopying)
            self._ready.add(key)
            if position.is_recopying:  # treat its log as empty, so that its last position no longer counts
                leader.follower_fetched(self.broker_id, self.broker_epoch, Offset(0), now_ms)
            return
        partition.compaction.follower_reported(self.broker_id, min(position.clean_below, position.fetch_offset))
        leader.log_starts.follower_reported(self.broker_id, Offset(position.log_start_offset))
        leader.confirmed(self.broker_id, position.confirmed_round)
        leader.follower_fetched(self.broker_id, self.broker_epoch, position.fetch_offset, now_ms)
        if self._positions.get(key) is not position or self._ready.has(key):
            return  # `follower_fetched` has already queued a response for this partition
        if partition.log.log_end_offset > position.fetch_offset or self._owes_a_response(key, leader):
            self._ready.add(key)
            return
        leader.armed[self] = None
        start = partition.log.log_start_offset
        if start > position.log_start_offset or (position.has_lost_start and start < position.log_start_offset):
            self.log_start_ready(key)
        elif leader.state.high_watermark > position.high_watermark:
            self.high_watermark_ready(key)

    def _owes_a_response(self, key: PartitionKey, leader: LeaderReplica) -> bool:
        """Returns True if the latest confirmation round must still be sent to the follower.

        Each round is sent only once.
        """
        wanted = leader.wanted_from(self.broker_id)
        return wanted > 0 and (leader.leader_epoch, wanted) > self._offered.get(key, (-1, 0))

    def _forget(self, key: PartitionKey) -> None:
        if self._positions.pop(key, None) is None:
            return
        self._ready.remove(key)
        self._lazy.pop(key, None)
        self._ahead.pop(key, None)
        self._resting.pop(key, None)
        self._disarm(key)

    def _disarm(self, key: PartitionKey) -> None:
        partition = self._partitions.get(key)
        if partition is not None and partition.leader is not None:
            partition.leader.armed.pop(self, None)

    def metadata_changed(self) -> None:
        """Looks again at the positions that were ahead of this broker's metadata."""
        now_ms = self._clock.monotonic_ms()
        for key in tuple(self._ahead):
            del self._ahead[key]
            self._look_at(key, self._positions[key], now_ms)
        self._wake_if_ready()

    def _wake_if_ready(self) -> None:
        if self._can_send():
            self._wake()

    def _can_send(self) -> bool:
        return not self._ready.is_empty and self._credit_bytes > 0 and not self._in_flight.is_full

    def close(self) -> None:
        """Forgets all positions, because the stream is gone."""
        for key in tuple(self._positions):
            self._forget(key)
        if self._reading is not None:
            self._reading.cancel()
        self._reads.end_pass()

    # --- what partitions report (ArmedStream) ----------------------------------------------------------------

    def data_ready(self, key: PartitionKey) -> None:
        if key in self._positions:
            self._ready.add(key)
            self._lazy.pop(key, None)
            self._resting.pop(key, None)
            self._wake_if_ready()

    def high_watermark_ready(self, key: PartitionKey) -> None:
        if key in self._positions and not self._ready.has(key):
            if not self._lazy:
                self._release_within(self._high_watermark_delay_ms)
            self._lazy[key] = None

    def log_start_ready(self, key: PartitionKey) -> None:
        if key in self._positions and not self._ready.has(key):
            self._release_within(PROMPT_DELAY_MS)
            self._lazy[key] = None

    def isr_proposed(self, key: PartitionKey) -> None:
        if key in self._resting:
            self._disarm(key)
            self.data_ready(key)

    def _release_within(self, delay_ms: int) -> None:
        due_ms = self._clock.monotonic_ms() + delay_ms
        if not self._lazy or due_ms < self._lazy_due_ms:
            self._lazy_due_ms = due_ms
            self._wake_later(delay_ms)

    # --- what goes out ---------------------------------------------------------------------------------------

    def time_passed(self) -> None:
        """Continues after a delay that was passed to `wake_later`."""
        self._end_rest()
        left_ms = self._lazy_due_ms - self._clock.monotonic_ms()
        if self._lazy and left_ms <= 0:
            self.release_lazy()
            return
        if self._lazy:
            self._wake_later(left_ms)
        self._wake_if_ready()

    def release_lazy(self) -> None:
        """Marks the delayed high watermarks and log start offsets as ready to be sent without records."""
        for key in self._lazy:
            self._ready.add(key)
            self._disarm(key)
        self._lazy.clear()
        self._wake_if_ready()

    def next_response(self) -> bytes | None:
        """Returns the next encoded `ReplicaFetchResponse`, or None if nothing can be sent now."""
        if not self._can_send():
            return None
        now_ms = self._clock.monotonic_ms()
        if self._must_wait(now_ms):
            return None
        budget = 0
        sent_bytes = 0
        is_late = False
        is_catching_up = False
        response = EncodedResponse()
        with_records: list[Partition] = []
        self._reads.begin_pass()
        while response.partition_count < RESPONSE_PARTITIONS_MAX:
            lane = self._next_lane(now_ms)
            if lane is None:
                break
            if not sent_bytes:
                budget = self._response_bytes_max(lane)
                is_catching_up = lane == BEHIND
            # The follower reads a response only when all of it has arrived, so writes do not share one with a copy.
            if sent_bytes >= budget or is_catching_up != (lane == BEHIND):
                break
            key = self._ready.first(lane)
            try:
                size_bytes = self._answer(key, response, budget - sent_bytes, lane)
            except ReadDeferred:
                if sent_bytes:
                    break  # the partition begins the next response, so that the thread can read a full one
                self._start_reading()
                continue
            self._ready.remove(key)
            if not size_bytes:
                continue
            partition = self._partitions[key]
            with_records.append(partition)
            sent_bytes += size_bytes
            if lane == LARGE and partition.leader is not None:
                is_late |= self._check_lag(partition.leader, now_ms)
            self._ready.sent(lane, size_bytes, is_at_risk=now_ms < self._at_risk_until_ms)
            if size_bytes > budget // 2:
                break  # the next partition would spend its turn on the rest, and could not be in flight separately
        if not response.partition_count:
            return None
        self._in_flight.sent(sent_bytes, now_ms, is_late=is_late)
        self._note_sent(with_records, sent_bytes, now_ms)
        return response.to_bytes()

    def _start_reading(self) -> None:
        assert self._read_threads is not None
        self._reading = self._read_threads.read(self._reads)
        self._reading.add_done_callback(self._end_reading)

    def _end_reading(self, _: asyncio.Future[None]) -> None:
        self._reading = None
        self._wake_if_ready()

    def _next_lane(self, now_ms: int) -> int | None:
        """Returns the lane to serve next, or None.

        A position is assigned to its lane only when its turn comes, because more records may arrive while it waits.
        """
        while True:
            lane = self._ready.next_lane(
                has_late_records=self._in_flight.has_late_records, skips_behind=self._reading is not None
            )
            if lane != SMALL:
                return lane
            key = self._ready.first(SMALL)
            lane = self._lane_for(key, now_ms)
            if lane == SMALL:
                return lane
            self._ready.move(key, lane)

    def _lane_for(self, key: PartitionKey, now_ms: int) -> int:
        fetch_offset = self._positions[key].fetch_offset
        partition = self._partitions.get(key)
        leader = None if partition is None else partition.leader
        if leader is None or fetch_offset >= leader.state.log_end_offset:
            return SMALL
        if not leader.state.is_awaited(self.broker_id, now_ms):
            return BEHIND
        return LARGE if leader.has_uncommitted_bytes(fetch_offset, more_than=SMALL_LAG_BYTES) else SMALL

    def _check_lag(self, leader: LeaderReplica, now_ms: int) -> bool:
        """Returns True if this in-sync replica is late, and notes if it has used up half of the allowed lag."""
        half_ms = leader.state.lag_time_max_ms // 2
        if leader.state.lags(self.broker_id, now_ms, more_than_ms=half_ms):
            self._at_risk_until_ms = now_ms + half_ms  # the lag is measured in steps, so one good value proves little
            return True
        return leader.state.lags(self.broker_id, now_ms, more_than_ms=LATE_MS)

    def _response_bytes_max(self, lane: int) -> int:
        """Returns the most bytes of records for a response that begins with the next partition of this lane."""
        limit_bytes = self._in_flight.limit_bytes
        if self._ready.count(lane) > 1:
            limit_bytes //= SHARED_RESPONSES
        return min(RESPONSE_BYTES_MAX * self._size_factor, self._credit_bytes, limit_bytes)

    def _answer(self, key: PartitionKey, response: EncodedResponse, max_bytes: int, lane: int) -> int:
        """Adds the answer to a position to the response, unless it must rest. Returns the size of its records.

        :raises ReadDeferred: the position still waits for its answer.
        """
        position = self._positions[key]
        partition = self._partitions.get(key)
        if partition is not None and not position.log_start_only:
            max_bytes = self._allowed_bytes(partition, position, max_bytes)
            if not max_bytes and self._rests(partition, position):
                return 0
        del self._positions[key]
        self._disarm(key)
        self._lazy.pop(key, None)  # a throttled position can wait for several things
        self._resting.pop(key, None)
        records: Buffer = b""
        data = ReplicaPartitionData(
            topic_id=key[0],
            partition=key[1],
            leader_epoch=position.leader_epoch,
            fetch_offset=position.fetch_offset,
        )
        if position.log_start_only:
            data.is_log_start_only = True
            if partition is not None and (leader := leader_for(partition, position)) is not None:
                fill_log_start(data, partition)
                leader.log_starts.follower_reported(self.broker_id, Offset(position.log_start_offset))
        elif partition is None:
            data.error_code = ErrorCode.UNKNOWN_TOPIC_ID
        else:
            # An in-sync replica lacks only records that were just written, and producers wait for it.
            reads = self._reads if lane == BEHIND and self._read_threads is not None else None
            try:
                records = self._fill(data, partition, position, max_bytes, reads)
            except ReadDeferred:
                self._positions[key] = position
                raise
            finally:
                if reads is not None:
                    reads.end_pass()
            if records:
                self._count(partition, len(records))
        response.add(data, records)
        return len(records)

    def _note_sent(self, with_records: list[Partition], sent_bytes: int, now_ms: int) -> None:
        """Uses up the credit for a response, and notes what the next one should wait for."""
        self._credit_bytes -= sent_bytes
        self._gathering.sent(
            [replica.leader for replica in with_records if replica.leader is not None], sent_bytes, now_ms
        )
        if sent_bytes <= SMALL_BYTES and self._ready.is_empty:
            # The follower's request follows its sync, which is only worth the wait under load.
            waits_for_syncs = sent_bytes >= BYTES_MIN
            self._unanswered = {
                replica.key for replica in with_records if waits_for_syncs or replica.log.config.flush_messages != 1
            }
            self._response_due_ms = now_ms + RESPONSE_MS_MAX

    # --- throttled partitions --------------------------------------------------------------------------------

    def _allowed_bytes(self, partition: Partition, position: Position, max_bytes: int) -> int:
        """Returns how much of `max_bytes` this replica may get now.

        A replica that is in the ISR, or proposed for it, is never throttled.
        """
        leader = partition.leader
        if leader is None or not (position.throttled or partition.throttled_as_leader):
            return max_bytes
        if self.broker_id in leader.state.isr.maximal:
            return max_bytes
        if position.throttled or self._quota.pause_ms() > 0:
            return 0
        return min(max_bytes, self._quota.bytes_per_second)

    def _rests(self, partition: Partition, position: Position) -> bool:
        """Lets a throttled position rest and returns True, unless something other than records must be sent."""
        key = partition.key
        leader = leader_for(partition, position)
        if (
            leader is None
            or position.is_recopying
            or self._owes_a_response(key, leader)
            or partition.log.log_start_offset > position.log_start_offset
            or error_or_divergence(partition, position, self.broker_id) is not None
        ):
            return False
        leader.armed[self] = None
        rest_ms = REST_MS_MAX if position.throttled else min(self._quota.pause_ms(), REST_MS_MAX)
        due_ms = self._clock.monotonic_ms() + rest_ms
        if not self._resting or due_ms < self._rest_due_ms:
            self._rest_due_ms = due_ms
            self._wake_later(rest_ms)
        self._resting[key] = None
        return True

    def _end_rest(self) -> None:
        if not self._resting:
            return
        left_ms = self._rest_due_ms - self._clock.monotonic_ms()
        if left_ms > 0:
            self._wake_later(left_ms)
            return
        for key in self._resting:
            self._ready.add(key)
            self._disarm(key)
        self._resting.clear()

    def _count(self, partition: Partition, size_bytes: int) -> None:
        if partition.throttled_as_leader and partition.leader is not None:
            self._quota.record(size_bytes, in_sync=self.broker_id in partition.leader.state.isr.maximal)

    # --- the response ----------------------------------------------------------------------------------------

    def _must_wait(self, now_ms: int) -> bool:
        """Returns True if the next response must wait for the follower's next request, or for more batches."""
        if self._unanswered:
            left_ms = self._response_due_ms - now_ms
        elif left_ms := self._gathering.left_ms(self._ready.keys, now_ms):
            for key in self._ready.keys:  # arm them again, so that new batches wake this session
                partition = self._partitions.get(key)
                if partition is not None and partition.leader is not None:
                    partition.leader.armed[self] = None
        if left_ms > 0:
            self._wake_later(left_ms)
            return True
        self._unanswered.clear()
        return False

    def _fill(
        self,
        data: ReplicaPartitionData,
        partition: Partition,
        position: Position,
        max_bytes: int,
        reads: DeferredReads | None,
    ) -> Buffer:
        """Answers one position, and returns the records that go with `data`. There are none if `max_bytes` is 0."""
        if answer_obstacle(data, partition, position, self.broker_id):
            return b""
        leader = partition.leader
        if leader is not None:
            data.confirm_round = leader.wanted_from(self.broker_id)
            if data.confirm_round:
                self._offered[partition.key] = (position.leader_epoch, data.confirm_round)
        log = partition.log
        if log.has_gaps:
            partition.compaction.fill(data)
        if position.fetch_offset >= log.log_end_offset or not max_bytes:
            return b""
        data.offset_gaps = log.has_gaps
        if data.offset_gaps:
            data.cleaned_by, data.cleaned_by_epoch = log.compacted_end
        try:
            return log.view(
                position.fetch_offset,
                max_bytes=min(max_bytes, PARTITION_BYTES_MAX * self._size_factor),
                end_offset=log.log_end_offset,
                min_one_batch=True,
                reads=reads,
            )
        except OffsetOutOfRangeError:
            data.error_code = ErrorCode.OFFSET_OUT_OF_RANGE
        except KafkaStorageError as error:
            partition.suspend(error)
            data.error_code = ErrorCode.KAFKA_STORAGE_ERROR
        return b""
