"""Writes markers into the partitions that this broker leads.

All markers of one request are appended at once, so that replicas copy them together and the request waits for them only
once. Markers for `__consumer_offsets` go to the group coordinator, because the end of the transaction decides which
offsets become visible.

A log refuses the markers of older coordinators. So a marker with too high a coordinator epoch would shut out the real
coordinator forever, and is not written. A coordinator has the leader epoch of its partition of `__transaction_state`.
Kafka's tools for operators send the epoch that the log has, or 0 (KIP-664). If a coordinator is so new that this broker
has not heard of it yet, it sends the marker again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from ...cluster.image import MetadataImage
from ...cluster.process.time_slice import TimeSlice
from ...proto.errors import ErrorCode
from ...proto.identifiers import LeaderEpoch, TopicPartition
from ...proto.records.transaction_marker import TransactionMarker
from ...transport.timeouts import GrowingTimeouts
from ..replication.produce import Appender
from ..replication.transactions.verification import AddedPartition
from .requests import TransactionPartition

OFFSETS_TOPIC: Final = "__consumer_offsets"
TRANSACTIONS_TOPIC: Final = "__transaction_state"
REPLICATION_TIMEOUT_MS: Final = 1_000
"""After this long without all replicas in sync, the answer is REQUEST_TIMED_OUT, and the marker is sent again. It
grows, because each attempt also waits for the records that have been appended since the one before."""

EndGroupTransaction = Callable[[int, TransactionMarker, int, LeaderEpoch | None], Awaitable[ErrorCode]]
"""Takes a partition of `__consumer_offsets`, the marker, the transaction version, and the leader epoch (None: any)."""


class EndedTransaction(NamedTuple):
    """How a transaction ended, for some of its partitions."""

    marker: TransactionMarker
    transaction_version: int  # 2: the marker's epoch is above that of the records (KIP-1228)
    partitions: Sequence[TransactionPartition]
    # The leader epoch that each partition must have, where None allows any. If it is empty, none is checked.
    leader_epochs: Sequence[LeaderEpoch | None] = ()

    def targets(self) -> Iterator[tuple[TransactionPartition, LeaderEpoch | None]]:
        """Returns each partition with its leader epoch."""
        return zip(self.partitions, self.leader_epochs or [None] * len(self.partitions), strict=True)


class MarkerWriter:
    """Lives on the broker's event loop."""

    def __init__(
        self,
        appender: Appender,
        end_group_transaction: EndGroupTransaction,
        image: Callable[[], MetadataImage],
    ) -> None:
        self._appender = appender
        self._end_group_transaction = end_group_transaction
        self._image = image
        self._timeouts = GrowingTimeouts()

    async def write(self, transactions: Sequence[EndedTransaction]) -> list[ErrorCode]:
        """Writes the markers, and returns one error for each partition of each transaction, in this order.

        NONE: all replicas in sync have the marker.

        A marker that is there already is written again without harm. UNKNOWN_LEADER_EPOCH: this broker has not heard of
        the coordinator epoch. INVALID_REQUEST: the marker names no producer.
        """
        time_slice = TimeSlice()
        epoch_max = _coordinator_epoch_max(self._image())
        writes: list[asyncio.Future[ErrorCode]] = []
        for transaction in transactions:
            for partition, leader_epoch in transaction.targets():
                refusal = self._refusal(transaction.marker, partition, epoch_max)
                written = _refused(refusal) if refusal else self._write(transaction, partition, leader_epoch)
                writes.append(asyncio.ensure_future(written))
                await time_slice.pause()
        return await asyncio.gather(*writes)

    def added(self, added: AddedPartition, partitions: Iterable[TransactionPartition]) -> None:
        """Notes that these partitions belong to a transaction now, so that batches of its producer may be appended."""
        for topic, number, topic_id in partitions:
            self._appender.partition_added(TopicPartition(topic, number), topic_id, added)

    def _refusal(self, marker: TransactionMarker, partition: TransactionPartition, epoch_max: LeaderEpoch) -> ErrorCode:
        """Returns why the marker must not be written; NONE if it may be.

        A copied log has the epochs of another cluster.
        """
        if marker.producer_id < 0:
            return ErrorCode.INVALID_REQUEST
        if marker.coordinator_epoch <= epoch_max:
            return ErrorCode.NONE
        known = self._appender.coordinator_epoch(
            TopicPartition(partition.topic, partition.partition), marker.producer_id
        )
        return ErrorCode.NONE if marker.coordinator_epoch == known else ErrorCode.UNKNOWN_LEADER_EPOCH

    def _write(
        self, transaction: EndedTransaction, partition: TransactionPartition, leader_epoch: LeaderEpoch | None
    ) -> Awaitable[ErrorCode]:
        marker = transaction.marker
        version = transaction.transaction_version
        if partition.topic == OFFSETS_TOPIC:
            return self._end_group_transaction(partition.partition, marker, version, leader_epoch)
        name = TopicPartition(partition.topic, partition.partition)
        attempt = self._timeouts.attempt(name, REPLICATION_TIMEOUT_MS)
        written = asyncio.ensure_future(
            self._appender.append_marker(name, partition.topic_id, marker, version, attempt.timeout_ms, leader_epoch)
        )
        written.add_done_callback(lambda _: attempt.end(has_response=not written.cancelled()))
        return written


async def _refused(error: ErrorCode) -> ErrorCode:
    return error


def _coordinator_epoch_max(image: MetadataImage) -> LeaderEpoch:
    """Returns the highest epoch that a coordinator may have.

    If the topic was deleted, its epochs were below those of new ones, and operators can still end what it has left
    open.
    """
    topic = image.topics.get(TRANSACTIONS_TOPIC)
    return image.first_leader_epoch if topic is None else max(partition.leader_epoch for partition in topic.partitions)
