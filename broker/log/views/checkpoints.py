"""What a follower asks of the checkpoints before and after it truncates its log; see `checkpoints/checkpointer.py`."""

from ....proto.identifiers import Offset
from ..partition_log import PartitionLog


def prepare_truncation(log: PartitionLog, offset: Offset, *, hides_records: bool = False) -> bool:
    """Returns True if a truncation to `offset` should wait for the directory's next checkpoint. Then ask again.

    :param hides_records: the log start moves to `offset` now, and `advance_log_start_to` with `at_once` will follow
    :raises KafkaStorageError: the disk failed.
    """
    if hides_records and offset > log.log_start_offset:
        log.start.set_checkpoint_owed(True)
        log.advance_log_start_to(offset)
    return log.checkpoint.prepare_truncation(offset)


def write_checkpoints(log: PartitionLog) -> None:
    """Writes the checkpoints at once, if they promise more than the log and its high watermark do. Blocks.

    :raises OSError: the disk failed.
    """
    log.checkpoint.write()
