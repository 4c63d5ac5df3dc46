"""Says if a broker's default for topics turns syncs off, as a file that was copied from Kafka may."""

from collections.abc import Iterator
from typing import Final

from ...cluster.image import MetadataImage
from ...cluster.records import CONFIG_RESOURCE_BROKER
from ...cluster.topic_config import TopicConfig
from ...node.problems import Finding
from ...proto.problems_pb2 import ProblemKind
from ..settings.config import BrokerConfig

_SETTING: Final = "log.flush.interval.messages"


def check_syncs(config: BrokerConfig, image: MetadataImage) -> Iterator[Finding]:
    """Reports the value that is in force on this broker, unless it is 1. A topic's own setting does not count."""
    own = image.configs.get((CONFIG_RESOURCE_BROKER, str(config.node_id)), {})
    if _SETTING in own:
        settings = own
        remedy = f"run `klamm configs alter --broker {config.node_id} --delete-config {_SETTING}`"
    elif config.worker_of is not None:
        return  # a worker has the other values from its broker, which reports them
    elif _SETTING in image.cluster_config():
        settings = image.cluster_config()
        remedy = f"run `klamm configs alter --delete-config {_SETTING}`"
    elif config.is_testing:
        return  # the test kit turns syncs off in its brokers' files
    else:
        settings = config.topic_defaults
        remedy = f"run `klamm configs alter {_SETTING}=1`, or remove it from the broker's file and restart the broker"
    if _SETTING in settings and TopicConfig.resolve(None, settings).flush_messages != 1:
        yield Finding(
            ProblemKind.SYNCS_OFF,
            f"{_SETTING}={settings[_SETTING]} turns syncs off, so a power failure can lose acknowledged records, "
            f"offsets and transactions. To turn them on, {remedy}.",
        )
