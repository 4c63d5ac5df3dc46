"""The producer and the consumer of the live page."""

import pytest
from harness.kafka_listener import soon
from klamm.client import AsyncAdmin, AsyncConsumer
from klamm.console.load import PER_SECOND, Load
from klamm.deploy.local import LocalCluster


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(1, 1, combined=True, spare=False) as cluster:
        yield cluster


async def test_after_its_topic_is_deleted_the_consumer_waits_for_no_member_that_was_left_behind(cluster):
    settings = {"bootstrap_servers": cluster.bootstrap_servers}

    async with AsyncAdmin(**settings) as admin, AsyncConsumer(**settings, group_id=Load.group) as left_behind:
        load = Load(settings, lambda: admin)
        await load.start()
        try:
            left_behind.subscribe([load.topic])
            while not (left_behind.assignment() and load.consumed):  # after that, it never joins again
                await left_behind.poll(timeout_ms=100)
            await admin.delete_topics([load.topic])
            before = load.acked
            await soon(lambda: load.consumed > before + PER_SECOND)
        finally:
            await load.stop()
