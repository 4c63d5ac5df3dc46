"""What a log knows about its producers and their transactions (rule 17)."""

from ....proto.identifiers import Offset, ProducerEpoch, ProducerId
from ....proto.records.batch import RecordBatchHeader
from ..partition_log import PartitionLog
from ..producers.producer_entry import ProducerEntry


def producer_entry(log: PartitionLog, producer_id: int) -> ProducerEntry | None:
    """Returns the state of a producer, or None if the log does not know it."""
    return log.derived.producers.get(producer_id)


def producer_entries(log: PartitionLog) -> list[tuple[int, ProducerEntry]]:
    """Returns all producers that the log knows, with their ids."""
    states = log.derived.producers
    return [(producer_id, entry) for producer_id in states if (entry := states.get(producer_id)) is not None]


def producer_count(log: PartitionLog) -> int:
    """Returns how many producers the log knows."""
    return len(log.derived.producers)


def is_retry(log: PartitionLog, header: RecordBatchHeader, is_first_leader: bool, transaction_version: int = 1) -> bool:
    """Checks the epoch and the sequence number of a batch, and returns True if the log has it already.

    :raises KafkaError: see `ProducerStates.check`.
    """
    return log.derived.producers.check(header, is_first_leader, transaction_version) is not None


def check_own_state(log: PartitionLog, header: RecordBatchHeader) -> None:
    """Checks the epoch of a batch that a coordinator writes for a producer; see `ProducerStates.check_own_state`."""
    log.derived.producers.check_own_state(header)


def take_any_sequence(log: PartitionLog, producer_id: int) -> None:
    """Lets the next batch of an unknown producer have any sequence number."""
    log.derived.producers.take_any_sequence_of(producer_id)


def forget_producer(log: PartitionLog, producer_id: int) -> None:
    """Forgets a producer, as if it had expired."""
    log.derived.producers.forget(producer_id)


def open_transaction(log: PartitionLog, producer_id: ProducerId) -> ProducerEpoch | None:
    """Returns the epoch of the transaction that this producer has open here; None if there is none."""
    return log.derived.producers.open_transaction(producer_id)


def first_open_offset(log: PartitionLog) -> int | None:
    """Returns where the oldest open transaction begins, or None if there is none."""
    return log.derived.producers.transactions.first_offset


def open_transaction_count(log: PartitionLog) -> int:
    """Returns how many transactions are open."""
    return len(log.derived.producers.transactions)


def forget_stable_transactions(log: PartitionLog, high_watermark: Offset) -> None:
    """Forgets the transactions whose markers are committed. Call this when the high watermark has advanced."""
    transactions = log.derived.producers.transactions
    if transactions.any:
        transactions.drop_stable(high_watermark)


def has_aborted_transactions(log: PartitionLog) -> bool:
    """Returns True if the log has records of any aborted transaction."""
    return bool(log.derived.aborted)
