"""Carries out the elections for which the active controller has compared logs, and deposes leaders (rules 37 and 38).

The active controller decides by what the brokers told it (controller/elections/). A partition that has changed since is
left as it is, and is decided again.
"""

from ...cluster.image import MetadataImage
from ...proto import command_pb2
from ...proto.command_pb2 import CommandResponse
from ...proto.metadata_pb2 import MetadataRecord
from .election import LiveBrokers, PartitionChange, TopicRules, elect_by_logs, named_partitions, unchanged_brokers
from .result import ControllerResult


def decide_elect_by_logs(image: MetadataImage, command: command_pb2.ElectByLogsCommand) -> ControllerResult:
    """Gives partitions without a leader the ISR that the comparison has found."""
    live = LiveBrokers.of(image)
    rules = TopicRules(image)
    heard = unchanged_brokers(command, live)
    records: list[MetadataRecord] = []
    for topic, partition, entry in named_partitions(image, command.partitions):
        config = rules.of(topic.name)
        if config.unclean_leader_election_enable or not entry.unclean:
            changed = elect_by_logs(PartitionChange(partition, live, config), entry, heard)
            if changed is not None:
                records.append(changed.to_record())
    return ControllerResult(tuple(records), CommandResponse())


def decide_depose_leaders(image: MetadataImage, command: command_pb2.DeposeLeadersCommand) -> ControllerResult:
    """Leaves partitions without a leader until their logs are compared."""
    live = LiveBrokers.of(image)
    rules = TopicRules(image)
    records: list[MetadataRecord] = []
    for topic, partition, entry in named_partitions(image, command.partitions):
        if entry.partition_epoch == partition.partition_epoch and live.can_depose(partition):
            changed = PartitionChange(partition, live, rules.of(topic.name), isr=(), deposes=True).build()
            if changed is not None:
                records.append(changed.to_record())
    return ControllerResult(tuple(records), CommandResponse())
