"""Creates the first topics of a simulated cluster."""

import asyncio
from collections.abc import Sequence

from klamm.client import AsyncAdmin, NewTopic
from klamm.proto.errors import InvalidReplicationFactorError


async def create_topics(bootstrap_servers: str, topics: Sequence[NewTopic]) -> None:
    """Tries until the broker that answers knows all the brokers that the topics need."""
    async with AsyncAdmin(bootstrap_servers=bootstrap_servers) as admin:
        while True:
            try:
                await admin.create_topics(topics)
                return
            except InvalidReplicationFactorError:
                await asyncio.sleep(0.1)
