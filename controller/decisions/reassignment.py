"""Moves partitions to other brokers (KIP-455): replicas are added and catch up, and only then others are removed.

    replicas            target replicas, then those to be removed
    adding_replicas     replicas that were not there before the first reassignment: a cancellation removes them
    removing_replicas   replicas that are not in the target

A reassignment is complete when every target replica is in the ISR. That may be at once, or with the AlterPartition that
brings in the last one, or with an election that leaves a target replica alone in the ISR (`election.py`). A new request
during a reassignment changes the target. A replica that was being added and is no longer wanted is kept as one to be
removed until the new target is in sync, because it may hold the only copy.

A replica in sync may be damaged, though. So a reassignment that removes replicas also waits until a target replica says
that its log is intact (rule 39, broker/replication/repair/move_checks.py). A cancellation does not wait: it is refused
if damage is known, and the replicas that it removes set their logs aside.
"""

from collections.abc import Container

from ...cluster.image import MetadataImage, PartitionImage
from ...cluster.partition import broker_ids
from ...cluster.topic_config import TopicConfig
from ...proto import command_pb2
from ...proto.command_pb2 import CommandResponse
from ...proto.errors import ErrorCode
from ...proto.identifiers import BrokerId
from ...proto.metadata_pb2 import MetadataRecord
from .assignments import replicas_error
from .brokers import broker_epoch_error
from .election import Election, LiveBrokers, PartitionChange, TopicRules, named_partitions
from .limits import ENTRIES_PER_COMMAND_MAX
from .result import ControllerResult, ItemError, refused


def decide_alter_partition_reassignments(
    image: MetadataImage, command: command_pb2.AlterPartitionReassignmentsCommand
) -> ControllerResult:
    """Starts, changes and cancels reassignments. Each partition is decided separately."""
    if len(command.partitions) > ENTRIES_PER_COMMAND_MAX:
        return refused(ErrorCode.INVALID_REQUEST, f"at most {ENTRIES_PER_COMMAND_MAX} partitions in one request")
    reassignment = _Reassignment(image, command)
    outcomes = []
    for entry in command.partitions:
        error = reassignment.alter(entry)
        outcomes.append(
            command_pb2.PartitionOutcome(
                topic=entry.topic,
                partition=entry.partition,
                error_code=0 if error is None else error.error_code,
                error_message="" if error is None else error.message,
            )
        )
    result = command_pb2.AlterPartitionReassignmentsResult(partitions=outcomes)
    return ControllerResult(tuple(reassignment.records), CommandResponse(alter_partition_reassignments=result))


def decide_complete_reassignments(
    image: MetadataImage, command: command_pb2.CompleteReassignmentsCommand
) -> ControllerResult:
    """Completes the reassignments that were only waiting for an intact target. The result is in the metadata."""
    error = broker_epoch_error(image, command.broker_id, command.broker_epoch)
    if error is not None:
        return refused(error.error_code, error.message)
    if len(command.partitions) > ENTRIES_PER_COMMAND_MAX:
        return refused(ErrorCode.INVALID_REQUEST, f"at most {ENTRIES_PER_COMMAND_MAX} partitions in one request")
    live = LiveBrokers.of(image)
    rules = TopicRules(image)
    records: list[MetadataRecord] = []
    for topic, partition, entry in named_partitions(image, command.partitions):
        if entry.partition_epoch == partition.partition_epoch and command.broker_id in partition.target_replicas:
            changed = PartitionChange(partition, live, rules.of(topic.name), has_intact_target=True).build()
            if changed is not None:
                records.append(changed.to_record())
    return ControllerResult(tuple(records), CommandResponse())


class _Reassignment:
    """Decides the partitions of one command, one after another."""

    def __init__(self, image: MetadataImage, command: command_pb2.AlterPartitionReassignmentsCommand) -> None:
        self._image = image
        self._keep_replication_factor = command.keep_replication_factor
        self._live = LiveBrokers.of(image)
        self._rules = TopicRules(image)
        self._seen: set[tuple[str, int]] = set()
        self.records: list[MetadataRecord] = []

    def alter(self, entry: command_pb2.ReassignablePartition) -> ItemError | None:
        """Adds the record of a change, or returns the reason for rejecting it."""
        topic = self._image.topics.get(entry.topic)
        if topic is None:
            return ItemError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"Unable to find a topic named {entry.topic}.")
        if not 0 <= entry.partition < len(topic.partitions):
            return ItemError(
                ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
                f"Unable to find partition {entry.topic}:{entry.partition}.",
            )
        if (entry.topic, entry.partition) in self._seen:
            return ItemError(
                ErrorCode.INVALID_REQUEST, f"Partition {entry.topic}:{entry.partition} is named more than once"
            )
        self._seen.add((entry.topic, entry.partition))
        partition = topic.partitions[entry.partition]
        config = self._rules.of(entry.topic)
        change = self._cancel(partition, config, entry) if entry.cancel else self._assign(partition, config, entry)
        if isinstance(change, ItemError):
            return change
        changed = change.build()
        if changed is not None:
            self.records.append(changed.to_record())
        return None

    def _assign(
        self, partition: PartitionImage, config: TopicConfig, entry: command_pb2.ReassignablePartition
    ) -> PartitionChange | ItemError:
        error = replicas_error(self._image, entry.replicas)
        if error is not None:
            return error
        target = broker_ids(entry.replicas)
        # The replicas after the current reassignment, if there is one.
        current = len(partition.replicas) - len(partition.removing_replicas)
        if self._keep_replication_factor and len(target) != current:
            return ItemError(
                ErrorCode.INVALID_REPLICATION_FACTOR,
                f"The replication factor is changed from {current} to {len(target)}",
            )
        original = _original_replicas(partition)
        # Their order is kept, so that a later cancellation restores it.
        removing = tuple(replica for replica in partition.replicas if replica not in target)
        if removing and entry.is_target_damaged:
            return _only_damaged(entry)
        replicas = (*target, *removing)
        newcomers = frozenset(target).difference(partition.replicas)
        return PartitionChange(
            partition,
            self._live,
            config,
            replicas=replicas,
            adding_replicas=tuple(replica for replica in replicas if replica not in original),
            removing_replicas=removing,
            target_replicas=target,
            emptied=newcomers,
        )

    def _cancel(
        self, partition: PartitionImage, config: TopicConfig, entry: command_pb2.ReassignablePartition
    ) -> PartitionChange | ItemError:
        if entry.replicas:
            return ItemError(ErrorCode.INVALID_REQUEST, "a cancellation names no replicas")
        if not partition.reassigning:
            return ItemError.of(ErrorCode.NO_REASSIGNMENT_IN_PROGRESS)
        if partition.adding_replicas and entry.is_target_damaged:
            return _only_damaged(entry)
        original = _original_replicas(partition)
        isr = tuple(member for member in partition.isr if member in original)
        eligible = isr or partition.eligible_leader_replicas
        fit = any(replica in eligible and replica in self._live.active for replica in original)
        unfit = not fit and not isr and partition.leader is not None
        holders = set(partition.last_holders)
        loses_all = bool(holders) and holders.isdisjoint(original)
        if (unfit or loses_all) and not config.unclean_leader_election_enable:
            return ItemError(
                ErrorCode.INVALID_REPLICA_ASSIGNMENT,
                f"Unable to revert partition assignment for {entry.topic}:{entry.partition} because it would require "
                "an unclean leader election.",
            )
        return PartitionChange(
            partition,
            self._live,
            config,
            election=Election.UNCLEAN if config.unclean_leader_election_enable else Election.ONLINE,
            replicas=original,
            isr=isr,
            adding_replicas=(),
            removing_replicas=(),
            target_replicas=(),
        )


def is_target_damaged(
    image: MetadataImage, entry: command_pb2.ReassignablePartition, damaged: Container[tuple[str, int, int]]
) -> bool:
    """Returns True if the request would leave only damaged replicas.

    `damaged` has topic, partition and broker of those.
    """

    def is_damaged(replica: int) -> bool:
        return (entry.topic, entry.partition, replica) in damaged

    if not entry.cancel:
        return all(map(is_damaged, entry.replicas))
    topic = image.topics.get(entry.topic)
    if topic is None or not 0 <= entry.partition < len(topic.partitions):
        return False
    partition = topic.partitions[entry.partition]
    left = _original_replicas(partition)
    return any(map(is_damaged, left)) and all(is_damaged(replica) for replica in left if replica in partition.isr)


def _only_damaged(entry: command_pb2.ReassignablePartition) -> ItemError:
    return ItemError(
        ErrorCode.INVALID_REPLICA_ASSIGNMENT,
        f"Only damaged replicas of {entry.topic}:{entry.partition} would be left. Try again when "
        "`klamm status` shows that they are repaired.",
    )


def _original_replicas(partition: PartitionImage) -> tuple[BrokerId, ...]:
    """Returns the replicas before the current reassignment, if there is one."""
    return tuple(replica for replica in partition.replicas if replica not in partition.adding_replicas)
