"""The SDK's producer in a fake cluster."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from harness.fake_broker import FakeCluster
from klamm.client import AsyncProducer

HOUR_MS = 3_600_000
"""Longer than any test: something that waits this long never ends in time."""
type Body = Callable[[FakeCluster, AsyncProducer], Awaitable[None]]


def run(body: Body, *, partitions: int = 1, brokers: int = 3, **arguments: Any) -> None:
    """Runs a test with the topic `orders` and a started producer, which gets the further arguments."""

    async def main() -> None:
        async with FakeCluster(brokers) as cluster:
            cluster.create_topic("orders", partitions)
            producer = AsyncProducer(bootstrap_servers=cluster.bootstrap_servers, **arguments)
            await producer.start()
            try:
                async with asyncio.timeout(30):
                    await body(cluster, producer)
                    await producer.close()
            finally:
                await producer.close(timeout=0)

    asyncio.run(main())
