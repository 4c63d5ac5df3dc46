"""Sends markers to the leaders of partitions, until each partition has its marker or is known to be deleted.

Markers that are due at the same moment travel in one request to each leader broker. A marker is open until its
partition is settled:

    what happens                                             what follows
    the leader has it on all replicas in sync                settled
    the metadata no longer have the partition's topic id     settled
    INVALID_PRODUCER_EPOCH: a later epoch has been there     settled, because that one began after this marker
    TRANSACTION_COORDINATOR_FENCED                           the whole delivery ends: a newer coordinator sends it
    any other error, or none at all                          sent again after a pause, which grows up to half a second
    the partition has no leader                              waits for the metadata
    the partition gets another leader                        sent there at once

An answer may be lost, so a leader can get a marker twice; the log knows it then. Transactions that ended must not stay
undecided for their readers, so nothing here gives up (KAFKA-9777, KAFKA-16352).

A request may also be held back until the producer is in its next transaction. With protocol 2 that has another epoch.
With protocol 1 it has the same one, and the leader compares the number of the decision, which is known only to the
leader that wrote the marker (`producer_state.py`). So such a request names the leadership that it is meant for, and
the partition is settled by the last leader that was asked.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

from ...cluster.image import MetadataImage
from ...proto.errors import ErrorCode, NetworkError
from ...proto.identifiers import BrokerId, LeaderEpoch
from ...proto.records.transaction_marker import TransactionMarker
from ...transport.backoff import Backoff
from ...transport.timeouts import GrowingTimeouts
from ..replication.transactions.verification import AddedPartition
from .marker_writer import EndedTransaction, MarkerWriter
from .peers import Peers
from .requests import TransactionPartition

logger = logging.getLogger(__name__)

PARTITIONS_PER_REQUEST: Final = 1_000
RESPONSE_TIMEOUT_MS: Final = 5_000
"""Longer than a leader waits for its replicas. Both times grow."""
PAUSE_MS: Final = 20
PAUSE_MS_MAX: Final = 500
_WARN_AFTER_ATTEMPTS: Final = 10
"""A partition that holds up its transaction for some seconds is logged."""


class _Open:
    """A marker for one partition that is not settled."""

    __slots__ = ("attempts", "delivery", "partition", "sent_to")

    def __init__(self, delivery: _Delivery, partition: TransactionPartition) -> None:
        self.delivery = delivery
        self.partition = partition
        self.attempts = 0
        self.sent_to: tuple[BrokerId, LeaderEpoch] | None = None  # the last leader; None: there is none


class _Attempt(NamedTuple):
    """One of the times that a marker was sent. Only the latest is repeated."""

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
    """Implements `MarkerSender`. Lives on one event loop; `close` ends every delivery silently."""

    def __init__(self, broker_id: BrokerId, writer: MarkerWriter, peers: Peers) -> None:
        """Creates the sender. `writer` serves the partitions that this broker leads itself."""
        self._broker_id = broker_id
        self._writer = writer
        self._peers = peers
        self._timeouts = GrowingTimeouts()
        self._image = MetadataImage.empty()
        self._deliveries: dict[_Delivery, None] = {}
        self._queues: dict[tuple[BrokerId, bool], list[_Attempt]] = {}  # to be sent in this turn of the event loop
        # Their markers travel apart from the others, which would have to wait for them.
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
        """Tells the leaders of partitions that these were added to a transaction; see `MarkerSender`."""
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
        """Follows changed leaders and deleted topics.

        Call this before the coordinator acts on the same image, as it may know topics that are new in it.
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
        """Sends nothing any more."""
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
        """Sends the marker to the leader, if there is one, together with all that is due in this turn of the loop."""
        if self._is_deleted(marker.partition):
            _settle(marker)
            return
        marker.attempts += 1
        marker.sent_to = self._leader_of(marker.partition)
        if marker.sent_to is None:
            # Its transactional id cannot be used until then, and only an operator can bring the partition back.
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
                request = asyncio.create_task(self._request(leader, attempts[start : start + PARTITIONS_PER_REQUEST]))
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
        except Exception:  # outermost: a marker that is forgotten would hold up its readers forever
            logger.exception("markers_failed leader=%d partitions=%d", leader, len(attempts))
            errors = [ErrorCode.UNKNOWN_SERVER_ERROR] * len(attempts)
        sent = [attempt for its_attempts in by_delivery.values() for attempt in its_attempts]
        again = [attempt for attempt, error in zip(sent, errors, strict=True) if self._is_open_after(attempt, error)]
        if again:
            failures = max(attempt.number for attempt in again)
            pause_ms = Backoff(PAUSE_MS, PAUSE_MS_MAX).pause_after_ms(failures)
            asyncio.get_running_loop().call_later(pause_ms / 1000, self._send_again, again)

    def _is_open_after(self, attempt: _Attempt, error: ErrorCode) -> bool:
        """Acts on the answer. Returns True if the marker must be sent again."""
        marker = attempt.marker
        delivery = marker.delivery
        partition = marker.partition
        if error in (ErrorCode.NONE, ErrorCode.INVALID_PRODUCER_EPOCH):
            if delivery.names_leaderships and attempt.leader != marker.sent_to:
                return False  # the request to the next leader is still on its way, or comes with the metadata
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
