"""A client may notice a crash before its broker does. Which of its requests wait for the broker to notice, too?"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest
from harness.fake_clock import FakeClock
from harness.kafka_client import KafkaClient, part, produce_one
from harness.kafka_listener import OneBroker, run_as_a_broker_does, serving
from harness.record_batches import record_batch
from klamm.broker.kafka.handlers.shared.crashes import NEW_CONNECTION_MS
from klamm.broker.replication.streams.lost_leaders import LostLeaders


class LateDetection(LostLeaders):
    """Stands for a crash of broker 2 that is detected, and its leadership moved, only while a request waits."""

    def __init__(self, broker: OneBroker) -> None:
        super().__init__(FakeClock())
        self.broker = broker
        self.waits = 0

    async def wait_for_detection(self) -> None:
        self.waits += 1
        if 2 in self.broker.cluster.image.brokers:
            self.broker.cluster.fence(2)
            await self.broker.replay()


@asynccontextmanager
async def connected(folder: Path, replicas: list[int]) -> AsyncIterator[tuple[KafkaClient, FakeClock, LateDetection]]:
    """Connects to broker 1, whose clock stands still. It leads the topic "own", and "t" has these replicas."""
    broker = OneBroker(folder, ("",) * len(replicas))
    clock = FakeClock()
    detection = LateDetection(broker)
    try:
        await broker.create_topic("own")
        await broker.create_topic("t", replicas)
        context = replace(broker.context, clock=clock, lost_leaders=detection)
        async with serving(context) as served, served.client() as client:
            yield client, clock, detection
    finally:
        await broker.stop()


async def leader_of_t(client: KafkaClient) -> int:
    topics = (part("metadata", 7, "MetadataRequestTopic", name="t"),)
    response = await client.call("metadata", 7, topics=topics, allow_auto_topic_creation=False)
    return response.topics[0].partitions[0].leader_id


@pytest.mark.parametrize("has_asked_before", [False, True], ids=["first-lookup", "cached-header"])
def test_a_new_connection_that_has_carried_records_gets_the_new_leader(tmp_path: Path, has_asked_before: bool) -> None:
    async def main() -> None:
        async with connected(tmp_path, [2, 1]) as (client, _, _):
            if has_asked_before:
                assert await leader_of_t(client) == 2
            produced = await produce_one(client, "own", record_batch())
            assert not produced.error_code
            assert await leader_of_t(client) == 1

    run_as_a_broker_does(main())


def test_a_connection_without_records_waits_only_once_it_is_no_longer_new(tmp_path: Path) -> None:
    async def main() -> None:
        async with connected(tmp_path, [2, 1]) as (client, clock, detection):
            assert await leader_of_t(client) == 2
            assert await leader_of_t(client) == 2
            assert detection.waits == 0
            clock.advance(NEW_CONNECTION_MS)
            assert await leader_of_t(client) == 1

    run_as_a_broker_does(main())


def test_the_only_broker_waits_for_no_crash(tmp_path: Path) -> None:
    async def main() -> None:
        async with connected(tmp_path, [1]) as (client, clock, detection):
            await produce_one(client, "own", record_batch())
            clock.advance(NEW_CONNECTION_MS)
            assert await leader_of_t(client) == 1
            assert detection.waits == 0

    run_as_a_broker_does(main())
