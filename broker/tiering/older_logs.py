"""Finds logs that went back without their metadata, as when only the volume of `log.dirs` is set to a snapshot.

A restore point has only committed records, so each leader must have all of them. A follower may just be behind, and is
judged when it has caught up or leads. Leader epochs show the loss even after other records have taken the offsets.

If a leader lacks some, the bucket may have their only copy. So the partition refuses writes, uploads nothing, and is
held back in the restore points, until an unclean election or `klamm recover` gives the records up. Two losses need no
such decision: the offsets that this start has dropped and reported, and those that an unclean stop has taken from a
topic without syncs.
"""

import logging
from typing import Final, NamedTuple

from ...node.problems import Finding
from ...proto.identifiers import topic_id_of
from ...proto.problems_pb2 import ProblemKind
from ...proto.rounds_pb2 import Round
from ..log.disks.log_dirs import LogDirs
from ..log.folder.short_logs import dropped_offsets
from ..replication.leader_replica import PartitionKey
from ..replication.partition import Partition
from ..replication.partitions import Partitions
from .holding_back import has_older_log, names_in

logger = logging.getLogger(__name__)

_REFUSAL: Final = "the bucket has a newer state of this partition than its leader has; see `klamm status`"
_MESSAGE: Final = (
    "The bucket has a newer state of this partition, with records that its log lacks. The partition refuses writes, "
    "and the bucket keeps them. Save them first if you need them. To give them up and go on, run "
    "`klamm partitions elect-leaders {}:{} --election-type unclean --leader {}`."
)


class _End(NamedTuple):
    offset: int
    leader_epoch: int  # of the last batch; -1 if unknown
    is_held_back: bool


class OlderLogs:
    """Compares one broker's logs with the restore point that was the newest when it started."""

    def __init__(self, partitions: Partitions, log_dirs: LogDirs) -> None:
        self._partitions = partitions
        self._log_dirs = log_dirs
        self.is_compared = False
        """True once the restore point was read."""
        self._number = 0
        self._broker_epoch = -1  # of this broker in the restore point
        self._known_as_older: set[str] = set()  # the partitions that it holds back for an older log
        self._unconfirmed: dict[PartitionKey, _End] = {}
        self._found_short: set[PartitionKey] = set()  # by the start, according to the checkpoints
        self._findings: dict[PartitionKey, Finding] = {}

    def replica_created(self, partition: Partition) -> None:
        """Notes what the start has found. A log forgets that when it leads."""
        if partition.log.missing_up_to:
            self._found_short.add(partition.key)

    def take_restore_point(self, newest: Round) -> None:
        """Compares all logs with the newest restore point."""
        self.is_compared = True
        self._number = newest.number
        brokers = (record.register_broker for record in newest.records if record.HasField("register_broker"))
        own = (broker.broker_epoch for broker in brokers if broker.broker_id == self._partitions.broker_id)
        self._broker_epoch = max(own, default=-1)
        self._known_as_older = names_in(filter(has_older_log, newest.held_back))
        for entry in newest.partitions:
            if not entry.is_left_out:
                end = _End(entry.end_offset, entry.last_leader_epoch, bool(entry.held_since_ms))
                self._unconfirmed[entry.topic_id, entry.partition] = end
        self.compare_all()

    def compare_all(self) -> None:
        """Compares the logs that are not known to be complete."""
        for key in tuple(self._unconfirmed):
            self.compare(key)

    def compare(self, key: PartitionKey) -> None:
        """Compares one log."""
        end = self._unconfirmed.get(key)
        if end is None:
            return
        partition = self._partitions.by_key.get(key)
        finding = None
        if self._is_given_up(key, end) or (partition is not None and self._is_complete_enough(partition, end)):
            del self._unconfirmed[key]
        elif partition is not None and partition.leader is not None:
            name = partition.log.topic_partition
            message = _MESSAGE.format(*name, self._partitions.broker_id)
            finding = Finding(ProblemKind.BUCKET_AHEAD, message, *name)
        if partition is not None:
            partition.bucket.refuse_writes("" if finding is None else _REFUSAL)
        self._report(key, finding, end)

    def _report(self, key: PartitionKey, finding: Finding | None, end: _End) -> None:
        if finding == self._findings.get(key):
            return
        if finding is None:
            del self._findings[key]
        else:
            logger.error("bucket_ahead partition=%s-%d end_offset=%d", finding.topic, finding.partition, end.offset)
            self._findings[key] = finding
        self._partitions.problems.update((self, key), [] if finding is None else [finding])

    def _is_given_up(self, key: PartitionKey, end: _End) -> bool:
        """Returns True if this broker has no such replica any more, or somebody has accepted the loss."""
        if self._partitions.image.recovery.offset >= self._number:
            return True
        topic = self._partitions.image.topic_by_id(topic_id_of(key[0]))
        if topic is None or key[1] >= len(topic.partitions):
            return True
        image = topic.partitions[key[1]]
        return self._partitions.broker_id not in image.replicas or image.unclean_leader_epoch > end.leader_epoch

    def _is_complete_enough(self, partition: Partition, end: _End) -> bool:
        """Returns True if the log has the records, has deleted them, or has lost them in a way that is known."""
        log = partition.log
        if end.offset <= log.log_start_offset or end.offset - 1 in dropped_offsets(log):
            return True
        epoch = log.epoch_for_offset(end.offset - 1)
        has_other_records = end.leader_epoch >= 0 and epoch is not None and epoch > end.leader_epoch
        if end.offset <= log.log_end_offset and not has_other_records:
            return True
        return partition.config.flush_messages != 1 and self._may_be_lost_in_unclean_stop(partition, end)

    def _may_be_lost_in_unclean_stop(self, partition: Partition, end: _End) -> bool:
        """Returns True if an unclean stop explains why a log without syncs lacks records.

        That need not be the last stop. If that one was clean, and the folder is as it has left it, then an earlier one
        has taken the records, or one of another broker.
        """
        if str(partition) in self._known_as_older:
            return False
        stopped_in_epoch = self._log_dirs.logs.manager_of(partition.topic_id_partition).clean_stop_epoch
        if stopped_in_epoch is None:
            return True
        # A restore point of this very run has the end from another leader, unless it holds the partition back.
        is_of_this_run = self._broker_epoch == self._partitions.registered_epoch(self._partitions.broker_id)
        has_missed_a_run = stopped_in_epoch < self._broker_epoch and (end.is_held_back or not is_of_this_run)
        return not has_missed_a_run and partition.key not in self._found_short
