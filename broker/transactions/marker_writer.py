"""Writes markers into the partitions that this broker leads.

All markers of one request are appended at once, so that replicas copy them together and the request waits for them only
once. Markers for `__consumer_offsets` go to the group coordinator, because the end of the transaction decides which
offsets become visible.

A coordinator's epoch is the leader epoch of its partition of `__transaction_state`, and a log refuses markers from
older coordinators. A marker with too high an epoch would therefore lock out the real coordinator forever, so it is not
written. If the epoch is valid but this broker's metadata do not have it yet, the coordinator sends the marker again.
Kafka's tools for operators send either the epoch that the log already has, or 0 (KIP-664).
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from ...base.background import start_awaited
from ...base.timeouts import GrowingTimeouts
from ...cluster.image import MetadataImage
from ...cluster.topic_names import OFFSETS_TOPIC
from ...node.process.time_slice import TimeSlice
from ...proto.errors import ErrorCode
from ...proto.identifiers import LeaderEpoch, TopicPartition
from ...proto.records.transaction_marker import TransactionMarker
from ..replication.produce import Appender
from ..replication.transactions.verification import AddedPartition
from .requests import TransactionPartition

TRANSACTIONS_TOPIC: Final = "__transaction_state"
REPLICATION_TIMEOUT_MS: Final = 1_000
"""How long a marker waits for the in-sync replicas. The result is then REQUEST_TIMED_OUT, and the marker is sent again.
The timeout grows, because each attempt also waits for the records that were appended since the previous attempt.
"""

type EndGroupTransaction = Callable[[int, TransactionMarker, int, LeaderEpoch | None], Awaitable[ErrorCode]]
"""Takes a partition of `__consumer_offsets`, the marker, the transaction version, and the leader epoch (None: any)."""


class EndedTransaction(NamedTuple):
    """How a transaction ended, for some of its partitions."""

    marker: TransactionMarker
    transaction_version: int  # 2: the marker's epoch is above that of the records (KIP-1228)
    partitions: Sequence[TransactionPartition]
    # The leader epoch that each partition must have; None allows any. If the sequence is empty, no epoch is checked.
    leader_epochs: Sequence[LeaderEpoch | None] = ()

    def targets(self) -> Iterator[tuple[TransactionPartition, LeaderEpoch | None]]:
        """Returns each partition with its leader epoch."""
        return zip(self.partitions, self.leader_epochs or [None] * len(self.partitions), strict=True)


class MarkerWriter:
    """Writes transaction markers to this broker's partitions. Use it only on the broker's event loop."""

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

        NONE means that all in-sync replicas have the marker. Repeating a marker is harmless.

        UNKNOWN_LEADER_EPOCH means that this broker does not know the coordinator epoch yet. INVALID_REQUEST means that
        the marker has no producer id.
        """
        time_slice = TimeSlice()
        epoch_max = _coordinator_epoch_max(self._image())
        writes: list[asyncio.Future[ErrorCode]] = []
        for transaction in transactions:
            for partition, leader_epoch in transaction.targets():
                refusal = self._refusal(transaction.marker, partition, epoch_max)
                written = _refused(refusal) if refusal else self._write(transaction, partition, leader_epoch)
                writes.append(start_awaited(written))
                await time_slice.pause()
        return await asyncio.gather(*writes)

    def added(self, added: AddedPartition, partitions: Iterable[TransactionPartition]) -> None:
        """Notes that these partitions belong to a transaction now, so that batches of its producer may be appended."""
        for topic, number, topic_id in partitions:
            self._appender.partition_added(TopicPartition(topic, number), topic_id, added)

    def _refusal(self, marker: TransactionMarker, partition: TransactionPartition, epoch_max: LeaderEpoch) -> ErrorCode:
        """Returns why the marker must not be written; NONE if it may be.

        A coordinator epoch above `epoch_max` is accepted if the log already has it, because a log that was copied from
        another cluster keeps that cluster's epochs.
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
        written = start_awaited(
            self._appender.append_marker(name, partition.topic_id, marker, version, attempt.timeout_ms, leader_epoch)
        )
        written.add_done_callback(lambda _: attempt.end(has_response=not written.cancelled()))
        return written


async def _refused(error: ErrorCode) -> ErrorCode:
    return error


def _coordinator_epoch_max(image: MetadataImage) -> LeaderEpoch:
    """Returns the highest epoch that a coordinator may have.

    If `__transaction_state` was deleted, all its epochs were below the first epoch of new topics. Using that as the
    limit lets operators end the transactions that were left open.
    """
    topic = image.topics.get(TRANSACTIONS_TOPIC)
    return image.first_leader_epoch if topic is None else max(partition.leader_epoch for partition in topic.partitions)
