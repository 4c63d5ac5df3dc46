"""Finds the partitions that depend on a node only because another node is away or catching up. Pure."""

from collections.abc import Mapping

from ...cluster.image import MetadataImage
from ...proto.identifiers import BrokerId


def count_needed_replicas(image: MetadataImage, broker_id: BrokerId, topic_defaults: Mapping[str, str]) -> int:
    """Counts the under-replicated partitions that would refuse writes without this broker and its workers.

    A partition with all its replicas in sync does not count even if it needs them all, because waiting would not help.
    """
    node_id = image.node_of(broker_id)
    active_nodes = {broker.broker_id: broker.node_id for broker in image.brokers.values() if broker.active}
    count = 0
    for topic in image.topics.values():
        config = None  # resolved only when needed, which is never in a healthy cluster
        for partition in topic.partitions:
            in_sync = {active_nodes[replica] for replica in partition.isr if replica in active_nodes}
            if node_id not in in_sync or len(in_sync) >= partition.replication_factor:
                continue
            config = config or image.topic_config(topic.name, topic_defaults, broker_id)
            if len(in_sync) <= config.effective_min_insync_replicas(partition.replication_factor):
                count += 1
    return count
