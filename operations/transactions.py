"""What operators need to know about open transactions, and which of them may be aborted in one partition. Pure."""

from collections.abc import Iterable

from ..base.suggested_command import klamm_command
from ..client.structs import OpenTransaction, TransactionDescription
from ..proto.errors import KafkaError
from ..proto.identifiers import TopicPartition


def is_ending(owner: TransactionDescription) -> bool:
    """Returns True if the transaction is committed or aborted, and not all of its partitions know."""
    return owner.state.startswith("Prepare")


def state_of(entry: OpenTransaction) -> str:
    """Returns "open", "ends", "hangs", "hidden" or "copied"."""
    if entry.is_copied:
        return "copied"
    if entry.transaction is None:
        return "hidden" if entry.is_hidden else "hangs"
    return "ends" if is_ending(entry.transaction) else "open"


def records_waiting(entry: OpenTransaction) -> int:
    """Returns how many offsets this transaction hides from consumers with read_committed."""
    return max(0, entry.high_watermark - entry.start_offset)


def hanging_transaction(
    transactions: Iterable[OpenTransaction], where: TopicPartition, producer_id: int
) -> OpenTransaction:
    """Returns the producer's transaction in a partition.

    :raises KafkaError: it has none there that is known to hang
    """
    entry = next(
        (
            entry
            for entry in transactions
            if (entry.topic_partition, entry.producer.producer_id) == (where, producer_id)
        ),
        None,
    )
    if entry is None:
        raise KafkaError(f"producer {producer_id} has no open transaction in {where}")
    if entry.transaction is not None:
        name = entry.transaction.transactional_id
        command = klamm_command("transactions abort", name)
        raise KafkaError(
            f"the transaction belongs to transactional id {name!r} and may have other partitions; abort all of it "
            f"with: {command}"
        )
    if entry.is_copied:
        raise KafkaError(
            f"{where} is a copy: end the transaction at its source, or run `klamm migrate promote --force`"
        )
    if entry.is_hidden:
        raise KafkaError(
            f"the transaction in {where} may belong to somebody: only users who may describe all transactional ids "
            "can abort it"
        )
    return entry
