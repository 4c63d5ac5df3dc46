"""Describes the log of a replica to the controllers, which compare it with the others (rule 37)."""

from collections.abc import Callable, Mapping
from itertools import islice
from typing import TYPE_CHECKING, Final

from ...cluster.image import PartitionImage
from ...proto.command_pb2 import ReplicaLog
from ...proto.controller_pb2 import BrokerHeartbeat
from ...proto.identifiers import LeaderEpoch, Offset
from ..log.formats.epoch_cache import EpochEntry
from ..log.partition_log import PartitionLog

if TYPE_CHECKING:
    from .leader_replica import PartitionKey
    from .partition import Partition

LOGS_PER_HEARTBEAT_MAX: Final = 1_000
EPOCHS_MAX: Final = 32
"""Older entries of the epoch cache are left out. The comparison treats their records like deleted ones."""


class LeaderlessLogs:
    """This broker's replicas of partitions without a leader. Heartbeats take their logs to the active controller."""

    def __init__(self, partitions: Mapping[PartitionKey, Partition], send_heartbeat: Callable[[], None]) -> None:
        self._partitions = partitions
        self._leader_epochs: dict[PartitionKey, LeaderEpoch] = {}
        self._unsent: dict[PartitionKey, None] = {}
        self._absent: set[PartitionKey] = set()
        self._damaged: dict[PartitionKey, tuple[EpochEntry, ...]] = {}  # with the epochs that were sent
        self._send_heartbeat = send_heartbeat

    def applied(self, image: PartitionImage) -> None:
        """Updates whether a replica's log must be described.

        Call this once a replica has its role. Without a leader, it fetches nothing, so only a repair changes it.
        """
        if image.leader is not None and not self._leader_epochs:
            return
        key = (image.topic_id.bytes, image.partition)
        if image.leader is not None or image.replicas == image.eligible_leader_replicas[:1]:
            self.removed(key)  # a single replica is elected without a comparison
        elif self._leader_epochs.get(key) != image.leader_epoch:
            self._leader_epochs[key] = image.leader_epoch
            self._unsent[key] = None

    def absent(self, image: PartitionImage) -> None:
        """Works like `applied`, for a replica on a failed or missing disk. Call `removed` when it gets a log."""
        self.applied(image)
        self._absent.add((image.topic_id.bytes, image.partition))

    def removed(self, key: PartitionKey) -> None:
        """Forgets a replica that is no longer on this broker."""
        self._leader_epochs.pop(key, None)
        self._unsent.pop(key, None)
        self._absent.discard(key)
        self._damaged.pop(key, None)

    def tick(self) -> None:
        """Describes repaired logs again: where an epoch began in the damage may have been a guess. Call this every
        second or so.
        """
        for key, epochs in tuple(self._damaged.items()):
            partition = self._partitions.get(key)
            if partition is None or not partition.log.is_damaged or partition.log.epoch_entries != epochs:
                del self._damaged[key]
                self._unsent[key] = None
        self.flush()

    def flush(self) -> None:
        """Asks for the new descriptions to be sent."""
        if self._unsent:
            self._send_heartbeat()

    def fill(self, heartbeat: BrokerHeartbeat, is_first: bool) -> None:
        """Adds descriptions to a heartbeat. After the first one of a stream all are sent: the controller may be new."""
        if is_first:
            self._unsent = dict.fromkeys(self._leader_epochs)
        for key in tuple(islice(self._unsent, LOGS_PER_HEARTBEAT_MAX)):
            del self._unsent[key]
            leader_epoch = self._leader_epochs[key]
            partition = self._partitions.get(key)
            entry = heartbeat.leaderless_logs.add(topic_id=key[0], partition=key[1], leader_epoch=leader_epoch)
            if partition is None or key in self._absent:
                entry.failed = True
                entry.absent = key in self._absent
            else:
                describe_log(entry.log, partition.log, partition.high_watermark)
                entry.failed = partition.log.failure is not None or partition.failing
                entry.damaged = partition.log.is_damaged
                if entry.damaged:
                    self._damaged[key] = partition.log.epoch_entries
        self.flush()


def describe_log(into: ReplicaLog, log: PartitionLog, high_watermark: Offset) -> None:
    """Fills in a message, in place, because thousands may be sent at once."""
    for epoch, start_offset in log.epoch_entries[-EPOCHS_MAX:]:
        into.epochs.append(epoch)
        into.epoch_start_offsets.append(start_offset)
    into.log_start_offset = log.log_start_offset
    into.deleted_below = log.deleted_below
    into.log_end_offset = log.log_end_offset
    into.high_watermark = high_watermark
    into.missing_up_to = log.missing_up_to
    into.presumed = log.is_in_doubt
    into.gaps_end_offset = min(log.compaction_marks.cleaned_by, log.log_end_offset)
