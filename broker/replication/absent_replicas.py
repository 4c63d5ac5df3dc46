"""Replicas whose logs may be in a log directory that is missing (rule 46; see `log/disks/claims.py`).

Nobody notes which directory has which log. So after such a start, every replica without a log is *absent*. It has no
role, and no log is created for it, because an empty one would pass for the one that the controllers count on:

    the replica                                              what happens
    may be in a directory that has failed                    it waits for a start with that disk, or without it
    has another leader, and nobody counts on its log         it begins with an empty log
    has another leader, which has all its committed records  the controllers note that its log is lost; then as above
    may have the last copy of some records                   it waits for the disk, or for --log-dir-lost

A failed disk's replicas are not copied to the other disks unasked, because they could fill these. A replica with an
outdated log (`log/disks/replaced_logs.py`) is absent, too, and goes on with that log in place of an empty one.
"""

import logging
from collections.abc import Callable
from collections.abc import Set as AbstractSet
from contextlib import suppress

from ...cluster.delta import BrokerDelta, LocalPartition
from ...cluster.image import MetadataImage, PartitionImage
from ...proto.errors import KafkaStorageError
from ...proto.identifiers import BrokerId, TopicIdPartition, TopicPartition
from ..log.disks.log_dirs import LogDirs
from ..log.disks.replaced_logs import note_replaced
from .problems import ProblemKind, ReplicaProblems
from .streams.failed_replicas import MissingReplica
from .topic_id_conflicts import correct_topic_id

logger = logging.getLogger(__name__)


class AbsentReplicas:
    """One per broker. Lives on the event loop."""

    def __init__(
        self,
        broker_id: BrokerId,
        log_dirs: LogDirs,
        problems: ReplicaProblems,
        tell_controllers: Callable[[MissingReplica], None],
        *,
        are_lost: bool,
        former_replicas: AbstractSet[TopicIdPartition] | None,
    ) -> None:
        self._broker_id = broker_id
        self._log_dirs = log_dirs
        self._problems = problems
        self._tell_controllers = tell_controllers
        self._keys: set[TopicIdPartition] = set()
        self._found_at = 0  # the metadata offset at which they were found
        self._former_replicas = former_replicas
        self._are_lost = are_lost
        """The operator says that the missing directories are gone for good."""

    def __contains__(self, key: TopicIdPartition) -> bool:
        return key in self._keys

    def are_being_reported_lost(self) -> bool:
        """Returns True until the controllers have noted the loss of all logs that the operator has declared lost."""
        return self._are_lost and not all(map(self._may_have_failed, self._keys))

    def find(self, local: BrokerDelta, image: MetadataImage) -> None:
        """Finds the replicas whose logs may be on a missing disk.

        Call this with the first metadata of a process or of a history, before the replicas get their roles.
        """
        if not self._log_dirs.missing:
            return
        logs = self._log_dirs.logs
        self._found_at = image.end_offset
        for replica in (*local.to_lead, *local.to_follow):
            with suppress(KafkaStorageError):  # then it is absent
                correct_topic_id(self._log_dirs, replica, image, self._broker_id)
            key = logs.key_of(TopicPartition(replica.topic.name, replica.partition.partition))
            if key != replica.topic_id_partition or key in self._log_dirs.outdated:
                self._keys.add(replica.topic_id_partition)
        if self._keys:
            logger.warning("replicas_absent count=%d missing=%s", len(self._keys), ",".join(self._log_dirs.missing))
        else:
            self._log_dirs.forget_missing()

    def release(self, key: TopicIdPartition) -> None:
        """Stops treating a replica as absent, because it was removed or may begin with an empty log."""
        if key in self._keys:
            self._keys.remove(key)
            note_replaced(self._log_dirs.working, key, self._found_at)
            if not self._keys:
                self._log_dirs.forget_missing()

    def holds_back(self, local: LocalPartition) -> bool:
        """Returns True if the replica must not get a log yet.

        Call this with each state of an absent replica.
        """
        key = local.topic_id_partition
        partition = local.partition
        broker_id = self._broker_id
        has_failed = self._may_have_failed(key)
        if not has_failed and _may_begin_empty(partition, broker_id):
            self.release(key)
            return False
        is_lost = not has_failed and (self._are_lost or not partition.may_be_last_copy(broker_id))
        if is_lost or broker_id in partition.isr:
            name = f"{local.topic.name}-{key.partition}"
            wire_key = (key.topic_id.bytes, key.partition)
            replica = MissingReplica(name, wire_key, partition.leader_epoch, is_offline=True)
            self._tell_controllers(replica._replace(is_lost=is_lost, even_if_last=self._are_lost))
        if not is_lost:
            message = self._why_it_waits(has_failed=has_failed)
            self._problems.report(ProblemKind.LOG_FAILED, message, local.topic.name, key.partition)
        return True

    def _may_have_failed(self, key: TopicIdPartition) -> bool:
        """Returns True if the log of this replica may be in a directory that had failed at the start."""
        return self._log_dirs.has_failed_at_start and (self._former_replicas is None or key in self._former_replicas)

    def _why_it_waits(self, *, has_failed: bool) -> str:
        if has_failed:
            return "Its log may be in a log directory that has failed. It is offline until the broker is restarted."
        return (
            f"Its newest log is missing, and may have the last copy of some records. It may be on the disk that was at "
            f"{' or '.join(self._log_dirs.missing)}. The replica waits until another one has these records and leads. "
            "Mount the disk and restart the broker. If it is lost for good, start the broker once with "
            "--log-dir-lost."
        )


def _may_begin_empty(partition: PartitionImage, broker_id: BrokerId) -> bool:
    if broker_id in partition.isr or partition.is_holder(broker_id) or partition.must_keep_log(broker_id):
        return False
    # Without a leader, its empty log could be elected as the best one, unless the controllers know what it is.
    return partition.leader is not None or broker_id in partition.empty_replicas
