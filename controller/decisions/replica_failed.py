"""A broker reports replicas whose log failed, because of a corrupt segment or a full disk (rule 27).

If another replica in sync can lead, one record removes the failed replica from ISR, ELR and leadership. If there is
none, nothing changes: the last holder of the data stays leader, and its broker serves what can be served. But a replica
whose log directory is offline can serve nothing (rule 46). Its partition then has no leader, and waits for it as for a
broker that has lost power: the replica is in the last known ELR, and a comparison of the logs elects it again.

The leader epoch grows even if the leader stays. The failed replica may now drop its log, so what the leader knows about
it is outdated. Neither that knowledge nor an AlterPartition that is already on its way may bring it back into the ISR.

If only its disk is full, the replica keeps its log. A leader then stays in the ISR, and hands over only to a broker
that has space: if all disks are full, the leadership rests, because it would go round among them. A follower leaves the
ISR.

A replica whose disk is gone is treated like those of a broker that comes back with an empty disk (rules 19 and 46). Its
broker creates the empty log only when it has seen that.
"""

from ...cluster.image import MetadataImage
from ...proto import command_pb2
from ...proto.command_pb2 import CommandResponse
from ...proto.errors import ErrorCode
from ...proto.identifiers import BrokerId, TopicId
from ...proto.metadata_pb2 import MetadataRecord
from .brokers import broker_epoch_error
from .election import LiveBrokers, PartitionChange, TopicRules
from .limits import ENTRIES_PER_COMMAND_MAX
from .result import ControllerResult, refused

_ID_LENGTH = 16


def decide_replica_failed(image: MetadataImage, command: command_pb2.ReplicaFailedCommand) -> ControllerResult:
    """Removes the sender's replicas from ISR and ELR. Each partition gets its own result."""
    error = broker_epoch_error(image, command.broker_id, command.broker_epoch)
    if error is not None:
        return refused(error.error_code, error.message)
    if len(command.partitions) > ENTRIES_PER_COMMAND_MAX:
        return refused(ErrorCode.INVALID_REQUEST, f"at most {ENTRIES_PER_COMMAND_MAX} partitions in one request")
    sender = BrokerId(command.broker_id)
    live = LiveBrokers.of(image)
    full = frozenset(map(BrokerId, command.full_brokers))
    rules = TopicRules(image)
    records: dict[tuple[bytes, int], MetadataRecord] = {}
    result = command_pb2.ReplicaFailedResult()
    for entry in command.partitions:
        error_code = ErrorCode.NONE
        if (entry.topic_id, entry.partition) not in records:
            error_code, record = _remove_replica(image, sender, entry, live, full, rules)
            if record is not None:
                records[entry.topic_id, entry.partition] = record
        result.partitions.add(topic_id=entry.topic_id, partition=entry.partition, error_code=error_code)
    return ControllerResult(tuple(records.values()), CommandResponse(replica_failed=result))


def _remove_replica(
    image: MetadataImage,
    sender: BrokerId,
    entry: command_pb2.FailedReplica,
    live: LiveBrokers,
    full: frozenset[BrokerId],
    rules: TopicRules,
) -> tuple[ErrorCode, MetadataRecord | None]:
    topic = image.topic_by_id(TopicId(bytes=entry.topic_id)) if len(entry.topic_id) == _ID_LENGTH else None
    if topic is None:
        return ErrorCode.UNKNOWN_TOPIC_ID, None
    if not 0 <= entry.partition < len(topic.partitions):
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, None
    partition = topic.partitions[entry.partition]
    if entry.leader_epoch > partition.leader_epoch:
        return ErrorCode.NOT_CONTROLLER, None
    if entry.leader_epoch < partition.leader_epoch:
        return ErrorCode.FENCED_LEADER_EPOCH, None
    config = rules.of(topic.name)
    if entry.log_lost and sender in partition.replicas:
        return _forget_log(PartitionChange(partition, live, config), sender, entry)
    if sender not in (*partition.isr, *partition.eligible_leader_replicas):
        return ErrorCode.NONE, None
    isr = tuple(member for member in partition.isr if member != sender)
    with_space = live.without(full)
    if entry.disk_full:
        if partition.leader == sender:
            changed = PartitionChange(partition, with_space.without({sender}), config).build()
        elif sender in partition.isr:
            changed = PartitionChange(partition, live, config, isr=isr).build()
        else:
            return ErrorCode.NONE, None
    else:
        if partition.leader == sender and any(member in with_space.active for member in isr):
            live = with_space
        changed = PartitionChange(
            partition, live, config, isr=isr, lost=frozenset((sender,)), new_leader_epoch=True
        ).build()
    if changed is None or (changed.leader is None and not entry.offline):
        return ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE, None
    return ErrorCode.NONE, changed.to_record()


def _forget_log(
    change: PartitionChange, sender: BrokerId, entry: command_pb2.FailedReplica
) -> tuple[ErrorCode, MetadataRecord | None]:
    if change.partition.may_be_last_copy(sender) and not entry.even_if_last_copy:
        return ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE, None
    change.lost = change.wiped = change.emptied = frozenset((sender,))
    change.new_leader_epoch = sender in change.partition.isr
    changed = change.build()
    return ErrorCode.NONE, None if changed is None else changed.to_record()
