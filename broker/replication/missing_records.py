"""Tells the status what a start has found in the data folder, and follows up on logs that are short (rule 40).

from         to          when
-            missing     the log ends below the high watermark of its checkpoint
missing      -           it has copied the records from a leader
missing      lost        it leads, or is in sync, without them: new records get their offsets
missing      lost        it has copied other records with their offsets
lost         -           it has copied them from a later leader after all; or a day has passed
"""

import logging
from dataclasses import dataclass
from typing import Final

from ...base.clock import Clock
from ...cluster.image import PartitionImage
from ...proto.identifiers import NONE_ID, LeaderEpoch, Offset
from ..log.disks.log_dirs import LogDirs
from ..log.folder.short_logs import ShortLog
from .partition import Partition
from .problems import ProblemKind, ReplicaProblems

logger = logging.getLogger(__name__)

LOSS_SHOWN_MS: Final = 86_400_000
"""Nothing can end a loss, so the status shows it for this long."""


@dataclass(slots=True)
class _Watched:
    partition: Partition
    short: ShortLog
    end_offset: Offset  # of the log at the start
    newest_epoch: int | None = None  # of the partition at the start: no missing record has a later one
    was_last_holder: bool = False  # no other replica was known to have all committed records
    lost_in_epoch: int | None = None
    until_ms: int = 0


class MissingRecords:
    """One per broker. Lives on the event loop."""

    def __init__(self, log_dirs: LogDirs, problems: ReplicaProblems, clock: Clock) -> None:
        self._log_dirs = log_dirs
        self._problems = problems
        self._clock = clock
        self._watched: dict[Partition, _Watched] = {}

    def replica_created(self, partition: Partition) -> None:
        """Checks whether a replica's log was found to be short at the start.

        Call this before a replica gets its first role.
        """
        log = partition.log
        short = self._log_dirs.take_short_log(log)
        if short is None or short.topic_id not in (None, log.topic_id):
            return
        end = log.log_end_offset
        message = f"At the start, the log was found to be short: {short.reason}."
        self._problems.report(ProblemKind.LOG_SHORTENED, message, *log.topic_partition, first_offset=end)
        if log.missing_up_to:
            self._problems.report(
                ProblemKind.RECORDS_MISSING,
                f"Committed records are missing on this replica: {short.reason}. It copies them as soon as a replica "
                "that has them leads. If one is stopped, start it.",
                *log.topic_partition,
                first_offset=end,
                end_offset=log.missing_up_to,
            )
        if log.missing_up_to or short.drops_records:
            self._watched[partition] = _Watched(partition, short, end)

    def applied(self, partition: Partition, image: PartitionImage) -> None:
        """Notes the new state of a watched partition.

        Call this with each state of a partition, before its replica takes the role.
        """
        watched = self._watched.get(partition)
        if watched is not None and watched.newest_epoch is None:
            watched.newest_epoch = image.leader_epoch
        if watched is not None and image.leader is None:
            holders = {*image.last_holders, *image.evidence.last_known_elr}
            watched.was_last_holder = holders == {partition.host.broker_id}

    def tick(self) -> None:
        """Reports rebuilt files, and checks the watched replicas. Call this every second or so."""
        for name, message in self._log_dirs.rebuilt.take():
            self._problems.report(ProblemKind.FILE_REBUILT, message, *(name or ()))
        for partition in tuple(self._watched):
            self.check(partition)

    def check(self, partition: Partition) -> None:
        """Checks a watched replica, and stops watching it if it is settled.

        Call this when a replica has become the leader, before it takes new records in the place of missing ones.
        """
        watched = self._watched.get(partition)
        if watched is not None and (partition.closed is not None or not self._follow_up(watched)):
            del self._watched[partition]

    def _follow_up(self, watched: _Watched) -> bool:
        """Returns False if there is nothing to watch any more."""
        partition = watched.partition
        up_to = watched.short.missing_up_to
        log = partition.log
        is_filled = 0 < up_to <= partition.log.log_end_offset
        epoch = log.epoch_for_offset(up_to - 1) if is_filled else None
        replaced_from = _replaced_from(watched, min(up_to, log.log_end_offset))
        if watched.lost_in_epoch is not None:
            are_back = epoch is not None and epoch < watched.lost_in_epoch and replaced_from is None
            if self._clock.monotonic_ms() < watched.until_ms and not are_back:
                return True
            self._problems.clear(ProblemKind.RECORDS_LOST, *log.topic_partition)
            return False
        is_intact = is_filled and replaced_from is None
        if not is_filled and not (partition.in_isr and partition.leader_id is not None):
            return True
        log.stop_missing_records()
        self._problems.clear(ProblemKind.RECORDS_MISSING, *log.topic_partition)
        # Records of which nobody knows that they were committed count only if no other replica could have them.
        is_best_log = partition.leader is not None and log.log_end_offset == watched.end_offset
        was_last_copy = watched.short.is_end_unknown and (watched.was_last_holder or is_best_log)
        if is_intact or not (up_to or partition.replication_factor == 1 or was_last_copy):
            return False
        self._report_loss(watched, log.log_end_offset if replaced_from is None else replaced_from)
        return True

    def _report_loss(self, watched: _Watched, first: int) -> None:
        partition = watched.partition
        short = watched.short
        log = partition.log
        watched.lost_in_epoch = partition.leader_epoch or 0
        watched.until_ms = self._clock.monotonic_ms() + LOSS_SHOWN_MS
        logger.error("records_lost partition=%s from=%d to=%d", partition, first, short.missing_up_to or NONE_ID)
        what = (
            "Committed records were lost" if short.missing_up_to else "Records were lost that may have been committed"
        )
        self._problems.report(
            ProblemKind.RECORDS_LOST,
            f"{what}: the log was damaged ({short.reason}), and the leader has no copy. New records get their offsets, "
            f"so reset consumers that are past offset {first}. See klamm set-aside list and your backups for the lost "
            "ones. This is shown for a day, or until the broker is restarted.",
            *log.topic_partition,
            first_offset=first,
            end_offset=short.missing_up_to or NONE_ID,
        )


def _replaced_from(watched: _Watched, end_offset: int) -> int | None:
    """Returns from where on the log has other records than it has lost; None if those below `end_offset` may be the
    same.
    """
    log = watched.partition.log
    known = watched.short.latest_epoch
    epoch = log.epoch_for_offset(end_offset - 1)
    if epoch is None:
        return None
    if known is not None and known.start_offset < end_offset and epoch < known.epoch:
        return max(watched.end_offset, known.start_offset)  # the tail of a former leader, which was never committed
    # Where compaction has left gaps, a copy takes an epoch to begin too early.
    is_compacted = end_offset <= log.compaction_marks.compacted_below
    if watched.newest_epoch is not None and epoch > watched.newest_epoch and not is_compacted:
        return log.end_offset_for_epoch(LeaderEpoch(watched.newest_epoch))[1]
    return None
