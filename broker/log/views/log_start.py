"""Why a log starts where it does, so that followers can tell a deletion from a loss (rule 36)."""

from ....proto.identifiers import Offset
from ..partition_log import PartitionLog


def deleted_below(log: PartitionLog) -> Offset:
    """Returns how much of the log start retention or DeleteRecords explains."""
    return Offset(min(log.start.explained_to, log.log_start_offset))


def has_lost_start(log: PartitionLog) -> bool:
    """Returns True if the log starts later than any deletion explains."""
    return log.start.is_lost


def deletion_due_ms(log: PartitionLog) -> int:
    """Returns the leader's time at the last deletion by age, or 0 if the last one did not depend on a clock."""
    return log.start.due_ms


def accept_explanation(log: PartitionLog, explained_to: int, due_ms: int) -> None:
    """Takes over the leader's explanation of a deletion, if it reaches further than this log's."""
    log.start.accept_explanation(explained_to, due_ms)


def explain_restart(log: PartitionLog, offset: int) -> None:
    """Notes that the records below `offset` are left out on purpose. Call it before the log is restarted there."""
    log.start.deletion_is_due(0)
    log.start.explain(offset)
