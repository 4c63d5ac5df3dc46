"""Workarounds for client libraries: keeps the batches of an idempotent producer in order after one was refused.

Kafka's rules do not require any of this, but without it some libraries lose or duplicate records: `refused_batches.py`
says which, and how. You can skip this module when you read how a produce request works: it does nothing unless a batch
was refused lately.
"""

import logging
from typing import TYPE_CHECKING

from ...proto.errors import ErrorCode, KafkaError
from ...proto.identifiers import MAX_TOPIC_NAME_LENGTH
from ...proto.records.batch import HEADER_SIZE, parse_header
from .partition_request import PartitionProduce, ProduceOutcome, refusal
from .refused_batches import RefusedBatches

if TYPE_CHECKING:
    from .leader_replica import LeaderReplica
    from .partition import Partition

logger = logging.getLogger(__name__)


class ClientWorkarounds:
    """Decides about batches that follow a refused one. One instance per broker."""

    def __init__(self) -> None:
        self._refused_batches = RefusedBatches()
        self.active = False  # some refused batch was not sent again yet: call `before_append`

    def refused(self, request: PartitionProduce, partition: Partition | None, error: ErrorCode, now_ms: int) -> None:
        """Remembers a refused batch. Later ones of its producer must not be accepted until it has been sent again."""
        may_exist = len(request.topic) <= MAX_TOPIC_NAME_LENGTH
        if not error.retriable or not may_exist or len(request.records) < HEADER_SIZE:
            return
        known = None
        topic_id = None
        if partition is not None and request.topic_id in (None, partition.topic_id_partition.topic_id):
            known = partition.log.producer_entry
            topic_id = partition.topic_id_partition.topic_id
        topic = request.topic or request.topic_id or ""  # this broker may not know the name yet
        header = parse_header(request.records)
        self._refused_batches.refused(topic, request.partition, header, known, error, now_ms, topic_id)
        self.active = bool(self._refused_batches)

    def before_append(self, request: PartitionProduce, partition: Partition, now_ms: int) -> ProduceOutcome | None:
        """Returns the refusal of a batch that overtook a refused one, or None if it may be appended."""
        if len(request.records) < HEADER_SIZE:
            return None
        header = parse_header(request.records)
        known = partition.log.producer_entry
        topic_id, number = partition.topic_id_partition
        refused = self._refused_batches
        overtaken = refused.overtaken_by(request.topic, number, header, known, now_ms, topic_id)
        if overtaken is None and request.topic_id is not None:
            overtaken = refused.overtaken_by(topic_id, number, header, known, now_ms, topic_id)
        self.active = bool(refused)
        # client case: overtaking-batch
        if overtaken is None:
            return None
        cause = " because the broker's disk is full" if partition.log.disk.is_full else ""
        return ProduceOutcome(overtaken, f"a batch before this one was refused{cause}, and has not come again")

    def out_of_order(
        self, request: PartitionProduce, partition: Partition, leader: LeaderReplica, error: KafkaError, now_ms: int
    ) -> ProduceOutcome | None:
        """Returns the answer to a batch whose sequence leaves a gap.

        None: append it again, its sequence will now be accepted.

        The first leader of a partition has received all earlier batches. Under a later leader, the missing ones may
        still be in flight.
        """
        if not leader.is_first:
            header = parse_header(request.records)
            known = partition.log.producer_entry
            topic_id, number = partition.topic_id_partition
            refused = self._refused_batches
            is_unknown = partition.log.producer_entry(header.producer_id) is None and not header.is_transactional
            # client case: any-sequence-after-a-minute
            if is_unknown and refused.gave_up(topic_id, number, header, now_ms):
                logger.warning(
                    "producer_taken_at_any_sequence partition=%s epoch=%d producer=%d sequence=%d",
                    partition,
                    leader.leader_epoch,
                    header.producer_id,
                    header.base_sequence,
                )
                partition.log.take_any_sequence(header.producer_id)
                return None
            code = refused.came_early(request.topic, number, header, known, leader.leader_epoch, now_ms, topic_id)
            self.active = bool(refused)
            # client case: early-batch
            if code is not None:
                return ProduceOutcome(code, f"{error}; to come again behind what is under way")
        return refusal(error)
