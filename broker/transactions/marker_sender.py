"""Sends markers to the leaders of partitions, until each partition has its marker or is known to be deleted.

Markers that are due at the same time are sent in one request to each leader. A marker is "open" until it is "settled",
which means that it need not be sent again:

    what happens                                             what follows
    all in-sync replicas have the marker                     settled
    the metadata no longer have the partition's topic id     settled
    INVALID_PRODUCER_EPOCH: the log has a later epoch        settled, because that epoch began after this marker
    TRANSACTION_COORDINATOR_FENCED                           the whole delivery ends: a newer coordinator sends it
    any other error, or no response                          sent again after a pause, which grows up to half a second
    the partition has no leader                              waits for the metadata
    the partition gets another leader                        sent to the new leader at once

A response may be lost, so a leader can get a marker twice. Its log recognizes the duplicate. The sender never gives up,
because consumers would wait forever for the outcome of the transaction (KAFKA-9777, KAFKA-16352).

A request may also be delayed until the producer is in its next transaction, which the marker must not end. With
protocol 2, that transaction has a different epoch. With protocol 1 the epoch is the same, so the leader compares
`TransactionMarker.decision`, which only the leader that wrote the marker knows (`producer_state.py`). A request of
protocol 1 therefore names the leader epoch that it is meant for, and only a response from the last leader that was
asked settles the marker.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from ...base.background import report_failure, start_task
from ...base.backoff import Backoff
from ...base.timeouts import GrowingTimeouts
from ...cluster.image import MetadataImage
from ...proto.errors import ErrorCode, NetworkError
from ...proto.identifiers import BrokerId, LeaderEpoch
from ...proto.records.transaction_marker import TransactionMarker
from ..replication.transactions.verification import AddedPartition
from .marker_writer import EndedTransaction, MarkerWriter
from .peers import Peers
from .requests import TransactionPartition

logger = logging.getLogger(__name__)

PARTITIONS_PER_REQUEST: Final = 1_000
RESPONSE_TIMEOUT_MS: Final = 5_000
"""This is longer than a leader waits for its replicas. Both timeouts grow when they keep expiring."""
PAUSE_MS: Final = 20
PAUSE_MS_MAX: Final = 500
_WARN_AFTER_ATTEMPTS: Final = 10
"""A warning is logged after this many attempts, when a partition has delayed its transaction for a few seconds."""


class _Open:
    """A marker that still has to be written to one partition."""

    __slots__ = ("attempts", "delivery", "partition", "sent_to")

    def __init__(self, delivery: _Delivery, partition: TransactionPartition) -> None:
        self.delivery = delivery
        self.partition = partition
        self.attempts = 0
        self.sent_to: tuple[BrokerId, LeaderEpoch] | None = None  # the leader at the last attempt, if there was one


class _Attempt(NamedTuple):
    """One attempt to send a marker. Only a marker's latest attempt is retried."""

    marker: _Open
    number: int
    leader: tuple[BrokerId, LeaderEpoch]


class _Delivery:
    """The markers of one transaction."""

    def __init__(
        self,
        transactional_id: str,
        marker: TransactionMarker,
        transaction_version: int,
        partitions: Iterable[TransactionPartition],
        done: Callable[[ErrorCode], None],
        on_end: Callable[[_Delivery], None],
    ) -> None:
        self.transactional_id = transactional_id
        self.marker = marker
        self.transaction_version = transaction_version
        self.names_leaderships = transaction_version < 2
        self.open = dict.fromkeys(_Open(self, partition) for partition in partitions)
        self._done: Callable[[ErrorCode], None] | None = done
        self._on_end = on_end

    def cancel(self) -> None:
        self._done = None
        self._forget()

    def end(self, error: ErrorCode) -> None:
        """Ends the delivery, because every partition is settled or the coordinator is fenced."""
        self._forget()
        asyncio.get_running_loop().call_soon(self._tell, error)

    def _forget(self) -> None:
        self.open.clear()
        self._on_end(self)

    def _tell(self, error: ErrorCode) -> None:
        done, self._done = self._done, None
        if done is not None:
            done(error)


class LeaderMarkerSender:
    """Implements `MarkerSender` on one event loop. `close` cancels all deliveries without calling their callbacks."""

    def __init__(self, broker_id: BrokerId, writer: MarkerWriter, peers: Peers) -> None:
        """Creates the sender. `writer` serves the partitions that this broker leads itself."""
        self._broker_id = broker_id
        self._writer = writer
        self._peers = peers
        self._timeouts = GrowingTimeouts()
        self._image = MetadataImage.empty()
        self._deliveries: dict[_Delivery, None] = {}
        self._queues: dict[tuple[BrokerId, bool], list[_Attempt]] = {}  # to be sent in this turn of the event loop
        # The partitions whose last marker failed. Their markers are sent in separate requests, so that they do not
        # delay the others.
        self._slow: set[TransactionPartition] = set()
        self._requests: set[asyncio.Task[None]] = set()

    def send(
        self,
        transactional_id: str,
        marker: TransactionMarker,
        transaction_version: int,
        partitions: Sequence[TransactionPartition],
        done: Callable[[ErrorCode], None],
    ) -> _Delivery:
        """Sends a marker to each partition; see `MarkerSender`."""
        delivery = _Delivery(transactional_id, marker, transaction_version, partitions, done, self._ended)
        self._deliveries[delivery] = None
        if not delivery.open:
            delivery.end(ErrorCode.NONE)
        for pending in tuple(delivery.open):
            self._place(pending)
        return delivery

    def tell_added(self, added: AddedPartition, partitions: Sequence[TransactionPartition]) -> None:
        """Tells the leaders that their partitions were added to a transaction; see `MarkerSender`."""
        by_leader: dict[BrokerId, list[TransactionPartition]] = {}
        for partition in partitions:
            leader = self._leader_of(partition)
            if leader is not None:
                by_leader.setdefault(leader[0], []).append(partition)
        for broker_id, its_partitions in by_leader.items():
            if broker_id == self._broker_id:
                self._writer.added(added, its_partitions)
            else:
                self._peers.tell_added(broker_id, added, its_partitions)

    def _ended(self, delivery: _Delivery) -> None:
        self._deliveries.pop(delivery, None)

    def metadata_changed(self, image: MetadataImage) -> None:
        """Sends open markers to new leaders, and settles those of deleted topics.

        Call this before the coordinator acts on the same image. Otherwise a marker for a new topic would look like one
        for a deleted topic.
        """
        before, self._image = self._image, image
        if before.topics is image.topics:
            return
        self._slow = {partition for partition in self._slow if not self._is_deleted(partition)}
        for delivery in tuple(self._deliveries):
            for pending in tuple(delivery.open):
                if self._is_deleted(pending.partition) or self._leader_of(pending.partition) != pending.sent_to:
                    self._place(pending)

    def close(self) -> None:
        """Cancels all deliveries and requests."""
        for delivery in tuple(self._deliveries):
            delivery.cancel()
        for request in self._requests:
            request.cancel()

    def _is_deleted(self, partition: TransactionPartition) -> bool:
        """Returns True only if the topic is gone. A partition that is merely unknown may be new."""
        if partition.topic_id is not None:
            return partition.topic_id not in self._image.topic_names
        topic = self._image.topics.get(partition.topic)
        return topic is None or partition.partition >= len(topic.partitions)

    def _leader_of(self, partition: TransactionPartition) -> tuple[BrokerId, LeaderEpoch] | None:
        topic = self._image.topics.get(partition.topic)
        if topic is None or partition.partition >= len(topic.partitions):
            return None
        known = topic.partitions[partition.partition]
        return None if known.leader is None else (known.leader, known.leader_epoch)

    def _place(self, marker: _Open) -> None:
        """Queues the marker for its leader, if there is one. The queues are sent in the event loop's next turn."""
        if self._is_deleted(marker.partition):
            _settle(marker)
            return
        marker.attempts += 1
        marker.sent_to = self._leader_of(marker.partition)
        if marker.sent_to is None:
            # The transactional id is blocked until the partition has a leader again, which may need an operator.
            _log_wait(marker, ErrorCode.LEADER_NOT_AVAILABLE)
            return
        if not self._queues:
            asyncio.get_running_loop().call_soon(self._flush)
        queue = self._queues.setdefault((marker.sent_to[0], marker.partition in self._slow), [])
        queue.append(_Attempt(marker, marker.attempts, marker.sent_to))

    def _flush(self) -> None:
        queues, self._queues = self._queues, {}
        for (leader, _), queue in queues.items():
            attempts = [attempt for attempt in queue if _is_latest(attempt)]
            for start in range(0, len(attempts), PARTITIONS_PER_REQUEST):
                request = start_task(
                    self._request(leader, attempts[start : start + PARTITIONS_PER_REQUEST]), name="send-markers"
                )
                self._requests.add(request)
                request.add_done_callback(self._requests.discard)

    async def _request(self, leader: BrokerId, attempts: Sequence[_Attempt]) -> None:
        by_delivery: dict[_Delivery, list[_Attempt]] = {}
        for attempt in attempts:
            by_delivery.setdefault(attempt.marker.delivery, []).append(attempt)
        transactions = [
            EndedTransaction(
                delivery.marker,
                delivery.transaction_version,
                [attempt.marker.partition for attempt in its_attempts],
                [attempt.leader[1] for attempt in its_attempts] if delivery.names_leaderships else (),
            )
            for delivery, its_attempts in by_delivery.items()
        ]
        errors: Sequence[ErrorCode]
        try:
            if leader == self._broker_id:
                errors = await self._writer.write(transactions)
            else:
                is_slow = attempts[0].marker.partition in self._slow
                with self._timeouts.attempt((leader, is_slow), RESPONSE_TIMEOUT_MS) as call:
                    errors = await self._peers.write_markers(leader, transactions, call.timeout_ms)
        except NetworkError as error:
            logger.info("markers_unanswered leader=%d partitions=%d error=%s", leader, len(attempts), error)
            errors = [ErrorCode.NETWORK_EXCEPTION] * len(attempts)
        except Exception as error:  # noqa: BLE001 - a forgotten marker would block consumers forever
            report_failure(error, name="send-markers", subject=leader)
            errors = [ErrorCode.UNKNOWN_SERVER_ERROR] * len(attempts)
        sent = [attempt for its_attempts in by_delivery.values() for attempt in its_attempts]
        again = [attempt for attempt, error in zip(sent, errors, strict=True) if self._is_open_after(attempt, error)]
        if again:
            failures = max(attempt.number for attempt in again)
            pause_ms = Backoff(PAUSE_MS, PAUSE_MS_MAX).pause_after_ms(failures)
            asyncio.get_running_loop().call_later(pause_ms / 1000, self._send_again, again)

    def _is_open_after(self, attempt: _Attempt, error: ErrorCode) -> bool:
        """Handles the response to an attempt. Returns True if the marker must be sent again."""
        marker = attempt.marker
        delivery = marker.delivery
        partition = marker.partition
        if error in (ErrorCode.NONE, ErrorCode.INVALID_PRODUCER_EPOCH):
            if delivery.names_leaderships and attempt.leader != marker.sent_to:
                return False  # the leader has changed, and only the new one can settle the marker
            if error is not ErrorCode.NONE:
                logger.warning("marker_outdated transactional_id=%r partition=%s-%d", *_names(marker))
            self._slow.discard(partition)
            _settle(marker)
            return False
        if marker not in delivery.open:
            return False
        if error is ErrorCode.TRANSACTION_COORDINATOR_FENCED:
            logger.info("marker_fenced transactional_id=%r partition=%s-%d", *_names(marker))
            delivery.end(error)
            return False
        self._slow.add(partition)
        if attempt.number == _WARN_AFTER_ATTEMPTS:
            _log_wait(marker, error)
        return _is_latest(attempt)

    def _send_again(self, attempts: Sequence[_Attempt]) -> None:
        for attempt in attempts:
            if _is_latest(attempt):
                self._place(attempt.marker)


def _is_latest(attempt: _Attempt) -> bool:
    return attempt.marker in attempt.marker.delivery.open and attempt.marker.attempts == attempt.number


def _settle(marker: _Open) -> None:
    delivery = marker.delivery
    if marker in delivery.open:
        del delivery.open[marker]
        if not delivery.open:
            delivery.end(ErrorCode.NONE)


def _log_wait(marker: _Open, error: ErrorCode) -> None:
    logger.warning("marker_waits transactional_id=%r partition=%s-%d error=%s", *_names(marker), error.name)


def _names(marker: _Open) -> tuple[str, str, int]:
    return marker.delivery.transactional_id, marker.partition.topic, marker.partition.partition
