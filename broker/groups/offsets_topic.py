"""The topic __consumer_offsets, in which groups and their committed offsets are kept."""

from ...cluster.topic_names import OFFSETS_TOPIC
from ..coordination.state_topic import StateTopicConfig
from .group_config import GroupConfig


def offsets_topic_config(config: GroupConfig) -> StateTopicConfig:
    """Returns how the topic is created, if it is missing."""
    return StateTopicConfig(
        name=OFFSETS_TOPIC,
        partition_count=config.offsets_topic_num_partitions,
        replication_factor=config.offsets_topic_replication_factor,
        replication_setting="offsets.topic.replication.factor",
        configs={
            "cleanup.policy": "compact",
            "compression.type": "producer",
            "segment.bytes": str(config.offsets_topic_segment_bytes),
            # The markers of transactions stay for a day, and count as clean. With the default of 0.5, as many bytes of
            # old commits could pile up, and a new coordinator replays each of them.
            "min.cleanable.dirty.ratio": "0.2",
        },
    )
