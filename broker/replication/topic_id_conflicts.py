"""Handles logs that have the folder name of a replica but another topic id (rules 24 and 36).

Most of them belong to a topic that was deleted and created again while this broker was down, and are deleted or set
aside. But if its leader epochs show that a log is the replica's own, it is replaced by an empty one only when the
replica can no longer be elected. The same goes for a log that has a replica's topic id, in a folder with another name
(rule 40).
"""

from ...cluster.delta import LocalPartition
from ...cluster.image import MetadataImage
from ...proto.errors import KafkaStorageError
from ...proto.identifiers import BrokerId, TopicIdPartition, TopicPartition
from ..log.disks.log_dirs import LogDirs
from ..log.formats.text_files import PARTITION_METADATA, encode_uuid
from .problems import ProblemKind, ReplicaProblems
from .rules.follower import is_earlier_topic


class WrongTopicIdError(KafkaStorageError):
    """The folder of a replica has its records, by all signs, but another topic id or another name."""


def has_wrong_topic_id(logs: LogDirs, key: TopicIdPartition, image: MetadataImage, broker_id: BrokerId) -> bool:
    """Returns True if this log seems to be that of a replica of this broker, although it has another topic id."""
    log = logs.logs[key]
    topic = image.topics.get(log.topic_partition.topic)
    if topic is None or topic.topic_id == key.topic_id:
        return False
    partition = image.partition(topic.topic_id, key.partition)
    return (
        partition is not None
        and broker_id in partition.replicas
        and log.size_bytes > 0
        and not logs.is_being_deleted(key)
        and not is_earlier_topic(log.latest_epoch, partition.first_leader_epoch)
    )


def correct_topic_id(logs: LogDirs, local: LocalPartition, image: MetadataImage, broker_id: BrokerId) -> None:
    """Gives the replica's log its id back if that was damaged or lost.

    :raises KafkaStorageError: the disk failed.
    """
    name = TopicPartition(local.topic.name, local.partition.partition)
    key = logs.logs.key_of(name)
    if key is not None and key != local.topic_id_partition:
        epochs_fit = has_wrong_topic_id(logs, key, image, broker_id)
        logs.restore_topic_id(name, local.partition.topic_id, epochs_fit=epochs_fit)


def check_topic_id_conflict(
    logs: LogDirs, local: LocalPartition, image: MetadataImage, broker_id: BrokerId, problems: ReplicaProblems
) -> bool:
    """Checks whether the partition's name belongs to a log with another topic id.

    Call this before the log of a replica is created. Returns True if that will set another log aside.

    :raises WrongTopicIdError: the replica must wait; the problem was reported.
    """
    partition = local.partition
    name = TopicPartition(local.topic.name, local.partition.partition)
    key = logs.logs.key_of(name)
    own = logs.logs.get(local.topic_id_partition)
    if key == local.topic_id_partition or (key is None and own is None):
        return False
    may_lead = partition.leader is None or broker_id in (*partition.isr, *partition.eligible_leader_replicas)
    if may_lead and own is not None and own.size_bytes:
        problems.report(
            ProblemKind.CONFLICT,
            f"The folder {own.directory} has the topic id of this partition, but another name. The replica waits until "
            "another one leads, and then copies the log again. If none can, stop the broker, and rename the folder to "
            f"{name}.",
            *name,
        )
        raise WrongTopicIdError(f"{name}: its log is in {own.directory}")
    if may_lead and key is not None and has_wrong_topic_id(logs, key, image, broker_id):
        path = f"{logs.logs[key].directory}/{PARTITION_METADATA}"
        problems.report(
            ProblemKind.CONFLICT,
            f"The topic id in {path} is not that of the topic. The replica waits until another one leads, and then "
            "copies the log again. If none can, stop the broker. Then either move the folder away, or, if the "
            f"records are this topic's, write the id {encode_uuid(partition.topic_id)} into that file.",
            *name,
        )
        raise WrongTopicIdError(f"{name}: the topic id in {path} is not that of the topic")
    problems.clear(ProblemKind.CONFLICT, *name)
    return True
