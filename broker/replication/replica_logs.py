"""Finds or creates the log of each replica, and gets rid of the logs that no replica has (rule 24)."""

import logging

from ...cluster.delta import LocalPartition
from ...cluster.image import MetadataImage
from ...proto.errors import KafkaStorageError
from ...proto.identifiers import TopicIdPartition, TopicPartition
from ..log.disks.log_dirs import LogDirs
from ..log.folder.set_aside import SetAsideReason
from ..log.log_config import LogConfig
from ..log.partition_log import PartitionLog
from .conflicts import Conflicts
from .partition import Partition
from .partitions import Partitions
from .topic_id_conflicts import check_topic_id_conflict, correct_topic_id, has_wrong_topic_id

logger = logging.getLogger(__name__)


class ReplicaLogs:
    """One per broker."""

    def __init__(self, partitions: Partitions, log_dirs: LogDirs, conflicts: Conflicts) -> None:
        self._partitions = partitions
        self._broker_id = partitions.broker_id
        self._problems = partitions.problems
        self._log_dirs = log_dirs
        self._conflicts = conflicts

    def open(self, local: LocalPartition, config: LogConfig) -> PartitionLog | None:
        """Returns the log for a new replica, or None if its name is in use until the next checkpoint.

        :raises KafkaStorageError: it cannot be created.
        """
        name = TopicPartition(local.topic.name, local.partition.partition)
        correct_topic_id(self._log_dirs, local, self._partitions.image, self._broker_id)
        earlier = self._log_dirs.logs.key_of(name)
        if earlier is not None and self._is_of_deleted_topic(earlier):
            self._log_dirs.delete(earlier)
        if check_topic_id_conflict(self._log_dirs, local, self._partitions.image, self._broker_id, self._problems):
            self._conflicts.folders_changed()
        if self._log_dirs.is_name_in_use(name):
            return None
        return self._log_dirs.create(local.topic.name, local.topic.topic_id, name.partition, config)

    def remove(self, partition: Partition, *, is_new_history: bool, is_moved: bool, is_cancelled: bool) -> None:
        """Deletes the log of a replica that was removed, or sets it aside if its records may be needed."""
        topic_id_partition = partition.topic_id_partition
        try:
            if is_new_history:  # the recovered metadata may simply lack this replica, so keep its records
                self._log_dirs.set_aside(topic_id_partition)
                self._conflicts.folders_changed()
            # Moving a replica must not lose the records that no other replica has (rule 36).
            elif partition.guard.may_be_last_copy and is_moved:
                self._log_dirs.set_aside(topic_id_partition, SetAsideReason.CONFLICT)
                self._conflicts.folders_changed()
            # When a reassignment is cancelled, the remaining replicas have not checked their logs for damage (rule 39).
            elif is_cancelled and self._log_dirs.set_aside_folders.may_keep(partition.log):
                self._log_dirs.set_aside(topic_id_partition, SetAsideReason.PRECAUTION)
                self._conflicts.folders_changed()
            else:
                self._log_dirs.delete(topic_id_partition)
        except KafkaStorageError as failure:
            logger.error("log_delete_failed partition=%s error=%s", partition, failure)

    def are_logs_ahead(self, image: MetadataImage) -> bool:
        """Returns True if a log has a leader epoch that its partition has not reached in `image` (rule 43)."""
        for key, log in self._log_dirs.logs.items():
            partition_image = image.partition(key.topic_id, key.partition)
            if partition_image is not None and (epoch := log.latest_epoch or 0) > partition_image.leader_epoch:
                logger.error("log_ahead_of_metadata partition=%s epoch=%d", log.topic_partition, epoch)
                return True
        return False

    def set_aside_strays(self, image: MetadataImage) -> int:
        """Sets aside logs of unknown topics and of partitions without a replica here (rule 24). Returns their number.

        A log is deleted instead if the metadata says that its topic was deleted. Call this once, when `image` is known
        to be current (rule 20), because before that any topic may seem unknown. A log that already belongs to a replica
        is kept, because metadata newer than `image` has assigned it.
        """
        strays = []
        for key in self._log_dirs.logs:
            partition_image = image.partition(key.topic_id, key.partition)
            given = partition_image is not None and self._broker_id in partition_image.replicas
            given = given or has_wrong_topic_id(self._log_dirs, key, image, self._broker_id)
            if not given and (key.topic_id.bytes, key.partition) not in self._partitions.by_key:
                strays.append(key)
        for key in strays:
            try:
                if self._is_of_deleted_topic(key):
                    self._log_dirs.delete(key)
                else:
                    self._log_dirs.set_aside(key)
            except KafkaStorageError as error:
                logger.error("log_set_aside_failed partition=%s error=%s", key, error)
        if strays:
            self._conflicts.folders_changed()
        return len(strays)

    def _is_of_deleted_topic(self, key: TopicIdPartition) -> bool:
        image = self._partitions.image
        return image.was_deleted(key.topic_id) and not has_wrong_topic_id(self._log_dirs, key, image, self._broker_id)
