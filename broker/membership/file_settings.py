"""Publishes the settings of the whole cluster that this broker's file has (cluster/settings/cluster_wide.py)."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from ...cluster.features import KAFKA_4_4_LEVEL
from ...cluster.image import MetadataImage
from ...cluster.settings.cluster_wide import DELETE_TOPIC_ENABLE, MIN_INSYNC_REPLICAS
from ...proto.command_pb2 import BrokerFileCommand, Command, CommandResponse
from ...proto.errors import KafkaConfigurationError, error_for
from ...proto.identifiers import BrokerEpoch, BrokerId
from .client import ControllerClient
from .metadata_follower import MetadataFollower

logger = logging.getLogger(__name__)

_TIMEOUT_MS: Final = 60_000
_UPGRADE: Final = "`klamm features upgrade`, once all nodes have this version"


@dataclass(frozen=True)
class FileSettings:
    """The settings of one registered broker."""

    broker_id: BrokerId
    settings: Mapping[str, str]
    broker_epoch: Callable[[], BrokerEpoch]
    controller: ControllerClient
    metadata: MetadataFollower

    async def publish(self) -> None:
        """Returns once they are in the metadata. Call it before the broker asks to be unfenced.

        :raises KafkaConfigurationError: the cluster cannot keep them yet, and would be less safe without
        :raises KafkaError: the controllers have not taken them
        """
        image = self.metadata.image
        if self._is_due(image):
            response = await self._submit()
            if response.error_code:
                raise error_for(response.error_code, f"cannot publish the file's settings: {response.error_message}")
            await self.metadata.wait_for(response.metadata_end_offset, _TIMEOUT_MS)
        elif self.settings and image.metadata_version < KAFKA_4_4_LEVEL:
            _check_safe_without(self.settings, image)
            logger.warning("%s in this broker's file: no effect before %s", ", ".join(self.settings), _UPGRADE)

    async def keep_published(self) -> None:
        """Publishes them when the metadata lack them, as after metadata.version was raised. Runs until cancelled."""
        while True:
            image = self.metadata.image
            if self._is_due(image):
                await self._submit()  # after a failure, the next change of the metadata brings another attempt
            await self.metadata.wait_for(image.end_offset + 1, _TIMEOUT_MS)

    def _is_due(self, image: MetadataImage) -> bool:
        return image.metadata_version >= KAFKA_4_4_LEVEL and image.file_settings(str(self.broker_id)) != self.settings

    async def _submit(self) -> CommandResponse:
        own = BrokerFileCommand(broker_id=self.broker_id, broker_epoch=self.broker_epoch(), settings=self.settings)
        return await self.controller.submit(Command(broker_file=own), timeout_ms=_TIMEOUT_MS)


def _check_safe_without(settings: Mapping[str, str], image: MetadataImage) -> None:
    """:raises KafkaConfigurationError: a topic that exists would be less safe than the file asks for"""
    changes = []
    if settings.get(DELETE_TOPIC_ENABLE) == "false":
        changes.append(f"remove {DELETE_TOPIC_ENABLE}=false until then")
    if MIN_INSYNC_REPLICAS in settings and any(
        image.topic_config(topic.name).effective_min_insync_replicas(partition.replication_factor)
        < image.topic_config(topic.name, settings).effective_min_insync_replicas(partition.replication_factor)
        for topic, partition in image.partitions()
    ):
        changes.append(f"first run `klamm configs alter {MIN_INSYNC_REPLICAS}={settings[MIN_INSYNC_REPLICAS]}`")
    if changes:
        raise KafkaConfigurationError(
            f"settings of the whole cluster in a broker's file need {_UPGRADE}; {', and '.join(changes)}"
        )
