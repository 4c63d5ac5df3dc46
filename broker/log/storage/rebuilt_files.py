"""Collects the small files that were found damaged and were rebuilt, until the status reports them (rule 40)."""

import logging
from collections import deque
from collections.abc import Iterator
from typing import Final

from ....proto.identifiers import TopicPartition

logger = logging.getLogger(__name__)

_WAITING_MAX: Final = 10_000


class RebuiltFiles:
    """One per data folder. Any thread may call it."""

    def __init__(self) -> None:
        self._waiting: deque[tuple[TopicPartition | None, str]] = deque(maxlen=_WAITING_MAX)

    def note(self, topic_partition: TopicPartition | None, damage: object, source: str = "the batches") -> None:
        """Notes that a file was rebuilt.

        `damage` names the file and says what was wrong with it. None is for a file of the whole folder.
        """
        logger.warning("file_rebuilt partition=%s source=%r error=%s", topic_partition, source, damage)
        self._waiting.append((topic_partition, f"{damage}. It was rebuilt from {source}."))

    def take(self) -> Iterator[tuple[TopicPartition | None, str]]:
        """Yields each message once."""
        while self._waiting:
            yield self._waiting.popleft()
