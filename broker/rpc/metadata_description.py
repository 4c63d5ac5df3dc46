"""The response to GetMetadata, with cached descriptions of the topics that have not changed.

A new image shares unchanged objects with the image before it. So a topic's description stays valid as long as the topic
is the same object, the same brokers are alive, and the settings that it depends on are the same. Thousands of topics
are described in time slices, so that other tasks can run.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from ...cluster.image import ConfigResourceKey, MetadataImage, TopicImage
from ...node.process.time_slice import TimeSlice
from ...proto import broker_pb2
from ...proto.copies import COPY_OF
from ...proto.delays import BINDING
from ...proto.identifiers import GRPC_LISTENER, BrokerId, TopicId
from ...proto.restores import RESTORES
from .description import describe_broker, describe_brokers, describe_missing_topic, describe_topic


class _Known(NamedTuple):
    """A description, and what it was made from."""

    topic: TopicImage
    description: broker_pb2.TopicDescription
    configs: Mapping[ConfigResourceKey, Mapping[str, str]] | None  # None: min.insync.replicas does not matter to it


class MetadataDescriptions:
    """Describes topics and caches the descriptions. Lives on one event loop."""

    def __init__(self, broker_id: BrokerId, listener: str = GRPC_LISTENER) -> None:
        self._broker_id = broker_id
        self._listener = listener
        self._known: dict[TopicId, _Known] = {}
        self._alive: frozenset[BrokerId] = frozenset()

    async def describe(self, image: MetadataImage, names: Iterable[str] | None) -> broker_pb2.MetadataResponse:
        """Describes the unfenced brokers and the topics in `names`, or all topics if that is None."""
        self._take(image)
        result = describe_brokers(image, self._listener)
        brokers = image.brokers.values()
        if {broker.node_id for broker in brokers} == {image.node_of(self._broker_id)}:
            result.only_node.extend(describe_broker(broker, listener=self._listener) for broker in brokers)
        time_slice = TimeSlice()
        for name in sorted(image.topics) if names is None else names:
            topic = image.topics.get(name)
            result.topics.append(describe_missing_topic(name) if topic is None else self._topic(image, topic))
            if await time_slice.pause():
                self._take(image)  # another call may have used a newer image since
        return result

    def _take(self, image: MetadataImage) -> None:
        """Clears the cache if other brokers are alive, which changes the offline replicas. Drops deleted topics."""
        alive = frozenset(broker_id for broker_id, broker in image.brokers.items() if not broker.fenced)
        if alive != self._alive:
            self._known.clear()
            self._alive = alive
        if len(self._known) > 2 * len(image.topics) + 100:
            self._known = {topic_id: entry for topic_id, entry in self._known.items() if topic_id in image.topic_names}

    def _topic(self, image: MetadataImage, topic: TopicImage) -> broker_pb2.TopicDescription:
        known = self._known.get(topic.topic_id)
        settings = image.topic_overrides(topic.name)
        shown = settings.get(BINDING, ""), bool(settings.get(COPY_OF)), settings.get(RESTORES, "")
        if (
            known is None
            or known.topic is not topic
            or (known.configs is not None and known.configs is not image.configs)
            or (known.description.delays_for, known.description.is_copy, known.description.restores) != shown
        ):
            configs = image.configs if topic.is_under_replicated else None
            known = self._known[topic.topic_id] = _Known(topic, describe_topic(image, topic), configs)
        return known.description
