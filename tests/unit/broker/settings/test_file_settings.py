"""A broker publishes the settings of the whole cluster in its file."""

import asyncio

import pytest
from harness.metadata_cluster import cluster_of
from klamm.broker.settings.file_settings import FileSettings
from klamm.cluster.image import MetadataImage
from klamm.proto.command_pb2 import Command, CommandResponse
from klamm.proto.identifiers import BrokerEpoch, BrokerId

TWO = {"min.insync.replicas": "2"}


class CaughtUpError(Exception):
    """Ends a task that waits for further metadata."""


class Cluster:
    """The controllers and the broker's view of them."""

    def __init__(self) -> None:
        self.state = cluster_of(1, 2, 3)

    @property
    def image(self) -> MetadataImage:
        return self.state.image

    async def wait_for(self, end_offset: int, timeout_ms: int) -> bool:
        if end_offset > self.image.end_offset:
            raise CaughtUpError
        return True

    async def submit_until_answered(self, command: Command) -> CommandResponse:
        return self.state.run(broker_file=command.broker_file).response

    def file(self, settings: dict[str, str]) -> FileSettings:
        return FileSettings(BrokerId(1), lambda: settings, lambda: BrokerEpoch(self.state.epoch(1)), self, self)


def test_each_start_replaces_what_the_one_before_published() -> None:
    cluster = Cluster()
    asyncio.run(cluster.file(TWO).publish())
    assert cluster.image.file_settings() == TWO
    asyncio.run(cluster.file({}).publish())
    assert cluster.image.file_settings() == {}


def test_settings_that_the_metadata_lack_are_published_again() -> None:
    cluster = Cluster()
    with pytest.raises(CaughtUpError):
        asyncio.run(cluster.file(TWO).keep_published())
    assert cluster.image.file_settings() == TWO
