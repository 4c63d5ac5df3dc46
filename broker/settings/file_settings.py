"""Publishes the settings of this broker that concern the whole cluster (broker/settings/published_settings.py)."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from ...cluster.image import MetadataImage
from ...proto.command_pb2 import BrokerFileCommand, Command, CommandResponse
from ...proto.errors import error_for
from ...proto.identifiers import BrokerEpoch, BrokerId
from ..membership.controller_client import ControllerClient
from ..membership.metadata_follower import MetadataFollower

_TIMEOUT_MS: Final = 60_000


@dataclass(frozen=True)
class FileSettings:
    """The settings of one registered broker."""

    broker_id: BrokerId
    settings: Callable[[], Mapping[str, str]]  # they change with the dynamic settings of listeners
    broker_epoch: Callable[[], BrokerEpoch]
    controller: ControllerClient
    metadata: MetadataFollower

    async def publish(self) -> None:
        """Returns once they are in the metadata. Call it before the broker asks to be unfenced.

        :raises KafkaError: the controllers have refused them
        """
        if self._is_due(self.metadata.image):
            response = await self._submit()
            if response.error_code:
                raise error_for(response.error_code, f"cannot publish the file's settings: {response.error_message}")
            await self.metadata.wait_for(response.metadata_end_offset, _TIMEOUT_MS)

    async def keep_published(self) -> None:
        """Publishes them when the metadata lack them, as after `klamm recover` or a change. Runs until cancelled."""
        while True:
            image = self.metadata.image
            if self._is_due(image):
                await self._submit()  # after a failure, the next change of the metadata brings another attempt
            await self.metadata.wait_for(image.end_offset + 1, _TIMEOUT_MS)

    def _is_due(self, image: MetadataImage) -> bool:
        return image.file_settings(str(self.broker_id)) != self.settings()

    async def _submit(self) -> CommandResponse:
        own = BrokerFileCommand(broker_id=self.broker_id, broker_epoch=self.broker_epoch(), settings=self.settings())
        return await self.controller.submit_until_answered(Command(broker_file=own))
