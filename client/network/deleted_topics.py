"""Tells a deleted topic from one that a coordinator does not know yet, when it has refused an offset.

The coordinator gives the same retriable errors in both cases, but a retry helps only in the second.
"""

from collections import Counter
from typing import Final

from ...proto.broker_pb2 import OffsetCommitRequest, OffsetCommitResponse, OffsetToCommit
from ...proto.errors import ErrorCode
from ...proto.identifiers import TopicPartition
from .cluster_client import ClusterClient

_LOOKS: Final = 5
"""How often the metadata must lack a topic that may be new, and not yet known to all brokers."""
_NO_SUCH_TOPIC: Final = frozenset({ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID})


class DeletedTopics:
    """Follows the attempts of one commit, with or without a transaction."""

    def __init__(self, cluster: ClusterClient, request: OffsetCommitRequest, *, is_reader: bool) -> None:
        """Prepares for the responses to a request.

        :param is_reader: whether this client has read the topics itself. Its cache then ignores metadata from before
            their creation, so a topic that it lacks was deleted.
        """
        self._cluster = cluster
        self._request = request
        self._is_reader = is_reader
        self._looks: Counter[str] = Counter()

    async def partitions_in(self, response: OffsetCommitResponse) -> set[TopicPartition]:
        """Returns the refused partitions that do not exist, or whose topic was created again.

        :raises KafkaError: no broker has returned metadata
        """
        refused = [
            offset
            for offset, result in zip(self._request.offsets, response.partitions, strict=True)
            if result.error_code in _NO_SUCH_TOPIC
        ]
        if refused:
            topics = {offset.topic for offset in refused}
            await self._cluster.refresh(topics)
            self._looks.update(topics)
        return {TopicPartition(offset.topic, offset.partition) for offset in refused if self._is_gone(offset)}

    def _is_gone(self, offset: OffsetToCommit) -> bool:
        topic = self._cluster.cache.topic(offset.topic)
        if offset.topic_id and topic is not None:
            return topic.topic_id.bytes != offset.topic_id
        if offset.topic_id and self._is_reader:
            return True
        is_missing = topic is None or offset.partition >= len(topic.partitions)
        return is_missing and self._looks[offset.topic] >= _LOOKS
