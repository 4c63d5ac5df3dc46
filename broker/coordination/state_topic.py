"""A state topic: the internal topic in which a coordinator keeps its state. It is created on first use, when a client
asks for a coordinator.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Final

from ...base.background import start_awaited
from ...base.clock import Clock
from ...base.shielding import shielded
from ...cluster.image import MetadataImage, TopicImage
from ...cluster.topic_config import default_replication_factor
from ...proto.command_pb2 import Command, CommandResponse, CreatableTopic, CreateTopicsCommand
from ...proto.errors import ErrorCode
from ...transport.cancellation import end_tasks
from .keys import partition_of

logger = logging.getLogger(__name__)

_CREATE_TIMEOUT_MS: Final = 10_000
_RETRY_MS: Final = 1_000
"""Each attempt goes through the log of the controllers, and clients ask several times a second."""

type Submit = Callable[[Command, int], Awaitable[CommandResponse]]
"""Has the controllers carry out a command within this many ms, and waits until this broker has seen its effect."""


@dataclass(frozen=True, slots=True)
class StateTopicConfig:
    """The name of a state topic, and what it is created with. The topic must be compacted, and one of
    `cluster.topic_names.INTERNAL_TOPICS`, whose batches are always appended at once."""

    name: str
    partition_count: int
    replication_factor: int | None  # None: 3, or as many as there are brokers
    configs: Mapping[str, str]
    replication_setting: str = "its replication factor"  # for the log


class StateTopic:
    """Lives on one event loop."""

    def __init__(
        self, config: StateTopicConfig, image: Callable[[], MetadataImage], submit: Submit, clock: Clock
    ) -> None:
        self.name = config.name
        self._config = config
        self._image = image
        self._submit = submit
        self._clock = clock
        self._retry_at_ms = 0
        self._creating: asyncio.Task[ErrorCode] | None = None

    def get(self) -> TopicImage | None:
        """Returns the topic, if there is one."""
        return self._image().topics.get(self.name)

    def partition_of(self, key: str) -> int | None:
        """Returns the partition that a key belongs to; None while there is no topic."""
        topic = self.get()
        return None if topic is None else partition_of(key, len(topic.partitions))

    async def ensure(self) -> ErrorCode:
        """Creates the topic if it is missing, once however many ask; COORDINATOR_NOT_AVAILABLE if that failed."""
        if self.get() is not None:
            return ErrorCode.NONE
        if self._creating is None or self._creating.done():
            if self._clock.monotonic_ms() < self._retry_at_ms:
                return ErrorCode.COORDINATOR_NOT_AVAILABLE
            self._creating = start_awaited(self._create(), name=f"create-{self.name}")
        return await shielded(self._creating)

    async def _create(self) -> ErrorCode:
        config = self._config
        factor = config.replication_factor
        if factor is None:  # not the cluster's default: other topics may be meant to have a single replica
            factor = default_replication_factor(self._image().node_count)
        topic = CreatableTopic(
            name=config.name,
            num_partitions=config.partition_count,
            replication_factor=factor,
            configs=config.configs,
            counts_brokers=config.replication_factor is None,
        )
        response = await self._submit(Command(create_topics=CreateTopicsCommand(topics=[topic])), _CREATE_TIMEOUT_MS)
        code, message = ErrorCode.of(response.error_code), response.error_message
        if code is ErrorCode.NONE:
            created = response.create_topics.topics[0]
            code, message = ErrorCode.of(created.error_code), created.error_message
        if code in (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS):
            return ErrorCode.NONE
        if code is ErrorCode.INVALID_REPLICATION_FACTOR:
            message += f" Start the missing brokers, or lower {config.replication_setting}."
        self._retry_at_ms = self._clock.monotonic_ms() + _RETRY_MS
        logger.warning("state_topic_not_created topic=%s error=%s message=%s", self.name, code.name, message)
        return ErrorCode.COORDINATOR_NOT_AVAILABLE

    async def close(self) -> None:
        """Stops trying to create the topic."""
        await end_tasks(self._creating)
