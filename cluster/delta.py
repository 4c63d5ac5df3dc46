"""The changes from one metadata image to the next, and their effect on one broker. Pure.

Both images share the objects of unchanged topics (`image.py`), so only changed topics are examined.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

from ..proto.identifiers import BrokerId, TopicIdPartition
from .image import MetadataImage, PartitionImage, TopicImage
from .records import CONFIG_RESOURCE_BROKER, CONFIG_RESOURCE_TOPIC


class PartitionChange(NamedTuple):
    """A new partition (`old` is None) or a changed one. `topic` is from the new image."""

    topic: TopicImage
    old: PartitionImage | None
    new: PartitionImage


class LocalPartition(NamedTuple):
    """A partition of which a broker holds, or held, a replica."""

    topic: TopicImage
    partition: PartitionImage

    @property
    def topic_id_partition(self) -> TopicIdPartition:
        """Its identity in the cluster."""
        return self.partition.topic_id_partition


@dataclass(frozen=True, slots=True)
class BrokerDelta:
    """The consequences for one broker. A changed partition is in at most one of these lists."""

    to_lead: tuple[LocalPartition, ...]
    to_follow: tuple[LocalPartition, ...]  # also if there is no leader now
    to_remove_deleted: tuple[LocalPartition, ...]  # in their old state, because the topic was deleted
    to_remove_reassigned: tuple[LocalPartition, ...]  # in their new state, without this broker

    @property
    def empty(self) -> bool:
        """True if there is nothing to do."""
        return not (self.to_lead or self.to_follow or self.to_remove_deleted or self.to_remove_reassigned)


@dataclass(frozen=True, slots=True)
class MetadataDelta:
    """The difference of two images. A topic deleted and created again is in both lists, under its two ids."""

    topics_created: tuple[TopicImage, ...]
    topics_deleted: tuple[TopicImage, ...]
    partitions_changed: tuple[PartitionChange, ...]  # including those of new topics, but not of deleted ones
    configs_changed: tuple[str, ...]  # topics whose settings may have changed, without new topics
    brokers_changed: bool

    @classmethod
    def between(cls, old: MetadataImage, new: MetadataImage) -> MetadataDelta:
        """Compares two images."""
        created: list[TopicImage] = []
        deleted: list[TopicImage] = []
        changed: list[PartitionChange] = []
        if old.topics is not new.topics:
            for name, topic in new.topics.items():
                before = old.topics.get(name)
                if before is topic:
                    continue
                if before is None or before.topic_id != topic.topic_id:
                    created.append(topic)
                    before = None
                changed.extend(_partition_changes(before, topic))
        if old.topic_names is not new.topic_names:
            deleted.extend(
                topic
                for name, topic in old.topics.items()
                if new.topics.get(name) is not topic and topic.topic_id not in new.topic_names
            )
        return cls(
            topics_created=tuple(created),
            topics_deleted=tuple(deleted),
            partitions_changed=tuple(changed),
            configs_changed=_configs_changed(old, new),
            brokers_changed=old.brokers is not new.brokers and old.brokers != new.brokers,
        )

    def for_broker(self, broker_id: BrokerId) -> BrokerDelta:
        """Returns the consequences for one broker."""
        lead: list[LocalPartition] = []
        follow: list[LocalPartition] = []
        reassigned: list[LocalPartition] = []
        for topic, old, new in self.partitions_changed:
            if new.leader == broker_id:
                lead.append(LocalPartition(topic, new))
            elif broker_id in new.replicas:
                follow.append(LocalPartition(topic, new))
            elif old is not None and broker_id in old.replicas:
                reassigned.append(LocalPartition(topic, new))
        removed = [
            LocalPartition(topic, partition)
            for topic in self.topics_deleted
            for partition in topic.partitions
            if broker_id in partition.replicas
        ]
        return BrokerDelta(tuple(lead), tuple(follow), tuple(removed), tuple(reassigned))


def changed_remote_logs(old: MetadataImage, new: MetadataImage) -> list[TopicIdPartition]:
    """Returns the partitions whose record of the bucket is new, has changed or is gone."""
    if old.remote_logs is new.remote_logs:
        return []
    # Unchanged records are the same objects, and comparing identities is much quicker than hashing each topic id.
    unchanged = set(map(id, old.remote_logs.values()))
    changed = [key for key, record in new.remote_logs.items() if id(record) not in unchanged]
    if old.topic_names is not new.topic_names:  # only a deleted topic or a snapshot removes records
        changed.extend(old.remote_logs.keys() - new.remote_logs.keys())
    return changed


def _partition_changes(before: TopicImage | None, topic: TopicImage) -> list[PartitionChange]:
    earlier = () if before is None else before.partitions
    changes = []
    for partition in topic.partitions:
        old = earlier[partition.partition] if partition.partition < len(earlier) else None
        if old is not partition and old != partition:
            changes.append(PartitionChange(topic, old, partition))
    return changes


def _configs_changed(old: MetadataImage, new: MetadataImage) -> tuple[str, ...]:
    if old.configs is new.configs and old.brokers is new.brokers:
        return ()
    all_changed = old.deleting_settings() != new.deleting_settings()  # these also depend on who is registered
    if old.configs is new.configs and not all_changed:
        return ()
    all_changed |= _broker_settings(old) != _broker_settings(new) or old.file_settings() != new.file_settings()

    def changed(topic: TopicImage) -> bool:
        key = (CONFIG_RESOURCE_TOPIC, topic.name)
        differs = all_changed or old.configs.get(key) != new.configs.get(key)
        return differs and topic.topic_id in old.topic_names

    return tuple(topic.name for topic in new.topics.values() if changed(topic))


def _broker_settings(image: MetadataImage) -> dict[str, Mapping[str, str]]:
    """Returns the settings that topics inherit: cluster-wide ones, and those of single brokers."""
    return {name: entries for (kind, name), entries in image.configs.items() if kind == CONFIG_RESOURCE_BROKER}
