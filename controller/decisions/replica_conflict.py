"""A follower reports that its leader lacks records which are, or may be, committed (rule 37).

    the leader has committed nothing in their place   it is deposed, and the logs are compared. The better one is
                                                      elected, or else this leader again, and the conflict stands
    it has, and the follower's are committed too      the conflict stands, until an unclean election chooses a side
    it has, and nothing says that those are           the follower may truncate them

A conflict that stands deposes nobody again. The records of a replica that was not compared count as committed if no
replica was presumed complete, or if they disprove that presumption: the replica in question had appended them as
leader, and has not lost power before it could sync them.
"""

from ...cluster.image import MetadataImage, PartitionImage
from ...cluster.topic_config import TopicConfig
from ...proto import command_pb2
from ...proto.command_pb2 import CommandResponse
from ...proto.errors import ErrorCode
from ...proto.identifiers import BrokerId
from ...proto.metadata_pb2 import MetadataRecord
from .brokers import broker_epoch_error
from .election import LiveBrokers, PartitionChange, TopicRules, named_partitions
from .limits import ENTRIES_PER_COMMAND_MAX
from .result import ControllerResult, refused


def decide_replica_conflict(image: MetadataImage, command: command_pb2.ReplicaConflictCommand) -> ControllerResult:
    """Decides each conflict that is still current. The sender learns the results from the metadata."""
    error = broker_epoch_error(image, command.broker_id, command.broker_epoch)
    if error is not None:
        return refused(error.error_code, error.message)
    if len(command.partitions) > ENTRIES_PER_COMMAND_MAX:
        return refused(ErrorCode.INVALID_REQUEST, f"at most {ENTRIES_PER_COMMAND_MAX} partitions in one request")
    sender = BrokerId(command.broker_id)
    live = LiveBrokers.of(image)
    rules = TopicRules(image)
    records: list[MetadataRecord] = []
    for topic, partition, entry in named_partitions(image, command.partitions):
        is_current = entry.leader_epoch == partition.leader_epoch and partition.leader not in (None, sender)
        if is_current and sender in partition.replicas and sender not in partition.conflicting_replicas:
            changed = _change(partition, sender, entry, live, rules.of(topic.name)).build()
            if changed is not None:
                records.append(changed.to_record())
    return ControllerResult(tuple(records), CommandResponse())


def _change(
    partition: PartitionImage,
    sender: BrokerId,
    entry: command_pb2.ConflictingReplica,
    live: LiveBrokers,
    config: TopicConfig,
) -> PartitionChange:
    diverges = entry.HasField("diverging_offset")
    is_committed = not diverges or entry.log.high_watermark > entry.diverging_offset
    is_replaced = diverges and entry.leader_high_watermark > entry.diverging_offset
    conflicting = (*partition.conflicting_replicas, sender)
    is_late = sender in partition.uncompared_replicas
    disproves = is_late and diverges and _lacked_epoch(entry) == partition.evidence.complete_leader_epoch
    change = PartitionChange(partition, live, config, disproves_completeness=disproves)
    if not is_replaced and live.can_depose(partition):
        change.isr = ()
        change.deposes = True
        change.conflicting_replicas = conflicting if is_committed else None
    elif is_committed or disproves or (is_late and partition.evidence.is_unconfirmed):
        change.conflicting_replicas = conflicting
        change.lost = frozenset((sender,))  # it does not follow, so the high watermark must not wait for it
    else:
        change.uncompared_replicas = tuple(replica for replica in partition.uncompared_replicas if replica != sender)
    return change


def _lacked_epoch(entry: command_pb2.ConflictingReplica) -> int | None:
    """Returns the leader epoch of the follower's last record, which the leader lacks."""
    epochs = zip(entry.log.epochs, entry.log.epoch_start_offsets, strict=False)
    return max((epoch for epoch, start_offset in epochs if start_offset < entry.log.log_end_offset), default=None)
