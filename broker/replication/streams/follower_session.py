"""The follower's end of a replication stream: builds its requests and applies the leader's responses.

Partitions are independent, so an error in one does not delay the others. Each response is checked against the replica's
current state, which may have changed since the request (rule 11). `rules/follower.py` has those checks.

If the replication quota is exceeded (KIP-73), a throttled partition asks for no records until a pause has passed. The
leader still sends records to replicas that are in sync.

Records that begin a new segment are set aside until their log has prepared that (`log/storage/rolling.py`). They
keep their credit in that time, which limits their memory.
"""

import logging
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from random import Random
from typing import TYPE_CHECKING, Final

from ....base.backoff import equal_jitter
from ....proto.errors import CorruptRecordError, KafkaStorageError
from ....proto.identifiers import NONE_ID, BrokerEpoch, BrokerId
from ....proto.replication_pb2 import ReplicaFetchRequest, ReplicaFetchResponse, ReplicaPartitionData, ReplicaPosition
from ...log.errors import DiskFullError
from ...log.storage.rolling import Rolling, UnpreparedAppend
from ..rules.follower import BackOff, Discard
from ..rules.replication_quota import ReplicationQuota

if TYPE_CHECKING:
    from ..leader_replica import PartitionKey
    from ..partition import Partition

logger = logging.getLogger(__name__)

CREDIT_BYTES: Final = 8 * 1024 * 1024
"""How many bytes of records may be in flight on one stream, unless its window is larger than the default."""
_BACKOFF_MS: Final = 20
_BACKOFF_FOR_METADATA_MS: Final = 100
_BACKOFF_MS_MAX: Final = 1_000


def credit_for(window_bytes: int) -> int:
    """Returns the credit of a stream with this gRPC window. The response that is being read comes on top of that."""
    return max(CREDIT_BYTES, 2 * window_bytes)


@dataclass(frozen=True, slots=True)
class PostponedRecords:
    """One partition of a response. Await `prepare`, and then pass this to `FollowerSession.resume`."""

    key: PartitionKey
    data: ReplicaPartitionData
    size_bytes: int
    prepare: Callable[[], Awaitable[None]]


@dataclass(slots=True)
class Received:
    """The partitions to fetch again after a response, at once or after some milliseconds, and the credit to return."""

    ask: list[PartitionKey] = field(default_factory=list)
    ask_later: list[tuple[PartitionKey, int]] = field(default_factory=list)
    flushing: list[PartitionKey] = field(default_factory=list)  # these ask again by themselves
    postponed: list[PostponedRecords] = field(default_factory=list)
    credit_bytes: int = 0


class FollowerSession:
    """The partitions that this broker follows on one leader."""

    def __init__(
        self,
        broker_id: BrokerId,
        leader_id: BrokerId,
        random: Random,
        quota: ReplicationQuota | None = None,
        rolling: Rolling = Rolling.AT_ONCE,
    ) -> None:
        """Creates the session. `quota` is shared by the sessions with all leaders."""
        self._broker_id = broker_id
        self._leader_id = leader_id
        self._random = random
        self._quota = quota
        self._rolling = rolling
        self._postponed: dict[PartitionKey, PostponedRecords] = {}
        self.partitions: Final[dict[PartitionKey, Partition]] = {}
        self.throttled: Final[set[PartitionKey]] = set()  # partitions that ask for no records until their pause ends

    def request(
        self, broker_epoch: BrokerEpoch, keys: Iterable[PartitionKey], credit_bytes: int = 0, window_bytes: int = 0
    ) -> ReplicaFetchRequest:
        """Returns a request with the current positions of these partitions.

        It withdraws the partitions that are no longer followed here, and those that wait for disk space or for their
        guard. Otherwise a leader with a small ISR would take them back into it, although they cannot copy records.
        It leaves out those that wait for a flush.
        """
        request = ReplicaFetchRequest(
            broker_id=self._broker_id, broker_epoch=broker_epoch, credit_bytes=credit_bytes, window_bytes=window_bytes
        )
        for key in keys:
            partition = self.partitions.get(key)
            if partition is None or partition.leader_epoch is None or partition.guard.waits_for is not None:
                request.positions.add(topic_id=key[0], partition=key[1], remove=True)
            elif partition.epoch_state.waits_for_space:
                # It still needs the leader's log start offset, which is its only way to delete records and free space.
                position = request.positions.add(topic_id=key[0], partition=key[1], remove=True, wants_log_start=True)
                position.current_leader_epoch = partition.leader_epoch
                position.log_start_offset = partition.follower.deleted_below
            elif not partition.holds_position_back():
                position = request.positions.add(topic_id=key[0], partition=key[1])
                _fill(position, partition)
                position.throttled = key in self.throttled
        return request

    def receive(self, response: ReplicaFetchResponse) -> Received:
        """Applies the leader's response, partition by partition."""
        received = Received()
        for data in response.partitions:
            self._receive_data(data, received)
        return received

    def resume(self, postponed: PostponedRecords) -> Received:
        """Applies records whose roll is prepared, unless a newer response has taken their place."""
        received = Received()
        if self._postponed.get(postponed.key) is postponed:
            self._receive_data(postponed.data, received)
        else:
            received.credit_bytes = postponed.size_bytes
        return received

    def forget_postponed(self) -> None:
        """Drops all postponed records, because their stream has ended."""
        self._postponed.clear()

    def _receive_data(self, data: ReplicaPartitionData, received: Received) -> None:
        records = data.records  # read once, because protobuf copies them each time
        key = (data.topic_id, data.partition)
        self._postponed.pop(key, None)
        partition = self.partitions.get(key)
        if partition is not None and partition.leader_id == self._leader_id and partition.leader is None:
            try:
                self._receive_one(key, partition, data, records, received)
            except UnpreparedAppend as roll:
                kept = ReplicaPartitionData()
                kept.CopyFrom(data)  # a part of a message would keep all of it in memory
                postponed = self._postponed[key] = PostponedRecords(key, kept, len(records), roll.prepare)
                received.postponed.append(postponed)
                return
        received.credit_bytes += len(records)

    def _receive_one(
        self, key: PartitionKey, partition: Partition, data: ReplicaPartitionData, records: bytes, received: Received
    ) -> None:
        try:
            action = partition.apply_leader_response(data, records, self._rolling)
        except DiskFullError as error:
            partition.suspend(error)
            received.ask.append(key)  # this withdraws the position
            return
        except (CorruptRecordError, KafkaStorageError) as error:
            if isinstance(error, KafkaStorageError):
                partition.suspend(error)
            self._back_off(key, partition, _BACKOFF_FOR_METADATA_MS, f"{type(error).__name__}: {error}", received)
            return
        if isinstance(action, Discard):
            return
        if isinstance(action, BackOff):
            first_ms = _BACKOFF_FOR_METADATA_MS if action.for_metadata else _BACKOFF_MS
            # It is normal that the leader learns of an election or a deletion a moment before this broker does.
            level = logging.INFO if action.for_metadata else logging.WARNING
            self._back_off(key, partition, first_ms, action.error.name, received, level)
            return
        partition.follower.fetch_succeeded(data.confirm_round)
        if partition.holds_position_back():
            received.flushing.append(key)
        else:
            received.ask.append(key)
        if records and self._quota is not None and partition.throttled_as_follower:
            self._quota.record(len(records), in_sync=partition.in_isr)
            pause_ms = 0 if partition.in_isr else self._quota.pause_ms()
            if pause_ms and key not in self.throttled:
                self.throttled.add(key)
                received.ask_later.append((key, pause_ms))

    def _back_off(
        self,
        key: PartitionKey,
        partition: Partition,
        first_ms: int,
        reason: str,
        received: Received,
        level: int = logging.WARNING,
    ) -> None:
        is_first = partition.follower.backoff is None
        pause_ms = partition.follower.fetch_failed(first_ms, _BACKOFF_MS_MAX)
        wait_ms = equal_jitter(self._random, pause_ms)
        logger.log(
            level if is_first else logging.DEBUG,
            "replica_fetch_failed partition=%s epoch=%s leader=%d error=%s retry_in_ms=%d",
            partition,
            partition.leader_epoch,
            self._leader_id,
            reason,
            wait_ms,
        )
        received.ask_later.append((key, wait_ms))


def _fill(position: ReplicaPosition, partition: Partition) -> None:
    log = partition.log
    last_epoch = log.latest_epoch
    position.current_leader_epoch = NONE_ID if partition.leader_epoch is None else partition.leader_epoch
    position.fetch_offset = log.log_end_offset
    # Take the epoch from the log, because an empty response must not make the follower forget it (KAFKA-15510).
    position.last_fetched_epoch = NONE_ID if last_epoch is None else last_epoch
    position.log_start_offset = max(log.log_start_offset, partition.guard.heard_log_start)
    if log.log_start_offset and partition.guard.has_lost_start:
        position.has_lost_start = True
    position.high_watermark = partition.high_watermark
    position.confirmed_round = partition.follower.confirmed_round
    if partition.compaction.recopy_reason is not None:
        position.is_recopying = True
    if log.has_gaps:
        marks = log.compaction_marks
        position.clean_below = marks.clean_below
        if last_epoch is not None and marks.cleaned_by > log.log_end_offset and not _was_electable(partition):
            position.cleaned_by = marks.cleaned_by
            position.cleaned_by_epoch = marks.cleaned_by_epoch


def _was_electable(partition: Partition) -> bool:
    """Returns True if the replica has been electable under its current leader, so that its gaps are harmless.

    At that time it held every committed record; see `FollowerReplica._remove_diverged_records`. If it asked the leader
    to check its gaps later, it could be told to empty its log just as the leader takes it into the ISR.
    """
    return partition.electable or partition.last_electable_epoch == partition.leader_epoch
