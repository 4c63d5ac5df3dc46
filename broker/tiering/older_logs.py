"""Finds logs that went back without their metadata, as when only the volume of `log.dirs` is set to a snapshot.

A restore point has only committed records, so each leader must have all of them. A follower may just be behind, and is
judged when it has caught up or leads. Leader epochs show the loss even after other records have taken the offsets.
"""

from typing import NamedTuple

from ...proto.identifiers import topic_id_of
from ...proto.rounds_pb2 import Round
from ..replication.leader_replica import PartitionKey
from ..replication.partition import Partition
from ..replication.partitions import Partitions


class _End(NamedTuple):
    offset: int
    leader_epoch: int  # of the last batch; -1 if unknown


class OlderLogs:
    """Compares one broker's logs with the restore point that was the newest when it started."""

    def __init__(self, partitions: Partitions, newest: Round) -> None:
        self._partitions = partitions
        self._number = newest.number
        entries = (entry for entry in newest.partitions if not entry.is_left_out)
        self._unconfirmed = {
            (entry.topic_id, entry.partition): _End(entry.end_offset, entry.last_leader_epoch) for entry in entries
        }
        self.lacking: dict[PartitionKey, str] = {}
        """The names of the partitions that this broker has led without some records of the restore point."""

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
        if self._is_given_up(key, end) or (partition is not None and _is_complete_enough(partition, end)):
            del self._unconfirmed[key]
            self.lacking.pop(key, None)
        elif partition is not None and partition.leader is not None:
            self.lacking[key] = str(partition)

    def _is_given_up(self, key: PartitionKey, end: _End) -> bool:
        """Returns True if this broker has no such replica any more, or somebody has accepted the loss."""
        if self._partitions.image.recovery.offset >= self._number:
            return True
        topic = self._partitions.image.topic_by_id(topic_id_of(key[0]))
        if topic is None or key[1] >= len(topic.partitions):
            return True
        image = topic.partitions[key[1]]
        return self._partitions.broker_id not in image.replicas or image.unclean_leader_epoch > end.leader_epoch


def _is_complete_enough(partition: Partition, end: _End) -> bool:
    """A topic without syncs may lose its newest records, and deleted ones need not be there."""
    log = partition.log
    if partition.config.flush_messages != 1 or end.offset <= log.log_start_offset:
        return True
    epoch = log.epoch_for_offset(end.offset - 1)
    has_other_records = end.leader_epoch >= 0 and epoch is not None and epoch > end.leader_epoch
    return end.offset <= log.log_end_offset and not has_other_records
