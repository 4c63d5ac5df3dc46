"""Keeps the first topics of a new cluster from getting too few replicas because brokers have not started yet. Pure.

Without a setting, the replication factor is the number of registered brokers, up to three. A cluster with three voters
is meant to have that many brokers too. One that has been at work goes on with the brokers that it has.
"""

from typing import Final

from ..cluster.image import MetadataImage
from ..cluster.topic_config import default_replication_factor
from ..cluster.topic_names import OFFSETS_TOPIC
from ..proto.command_pb2 import CommandResponse, CreateTopicsCommand
from ..proto.errors import ErrorCode

_SETTING: Final = "default.replication.factor"


def expect_brokers(command: CreateTopicsCommand, image: MetadataImage, voter_count: int) -> set[str]:
    """Raises the factors that no setting has chosen. Returns the topics whose factor comes from `_SETTING`."""
    by_default = {topic.name for topic in command.topics if topic.replication_factor == -1 and not topic.assignments}
    chosen = image.cluster_defaults().get(_SETTING)
    expected = default_replication_factor(voter_count)
    if image.node_count < min(expected, int(chosen or expected)) and not _has_been_at_work(image):
        for topic in command.topics:
            if topic.counts_brokers or (chosen is None and topic.name in by_default):
                topic.replication_factor = expected
        return by_default
    return by_default if int(chosen or 0) > image.node_count else set()


def _has_been_at_work(image: MetadataImage) -> bool:
    """A topic alone does not show that, because an early program may have chosen one replica for it."""
    has_changed_leaders = (partition.leader_epoch > partition.first_leader_epoch for _, partition in image.partitions())
    return OFFSETS_TOPIC in image.topics or any(has_changed_leaders)


def with_replication_advice(response: CommandResponse, by_default: set[str]) -> CommandResponse:
    """Returns the response with the name of the setting that asks for more replicas than there are brokers."""
    advised = CommandResponse()
    advised.CopyFrom(response)  # the original is kept for a repeated command
    for outcome in advised.create_topics.topics:
        if outcome.error_code == ErrorCode.INVALID_REPLICATION_FACTOR and outcome.name in by_default:
            outcome.error_message += f" Start the missing brokers, or lower {_SETTING}."
    return advised
