"""A Kafka listener of a test cluster with its control server, in one process."""

import asyncio
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path
from typing import Any

from harness.kafka_listener import LISTEN, Serving, serving
from klamm.broker.faults.kafka_routes import RoutesWithFaults
from klamm.broker.kafka.context import BrokerContext
from klamm.broker.listeners import KafkaConfig
from klamm.deploy.control.fault import Fault
from klamm.deploy.control.server import ControlServer
from klamm.faults.agent.agent import Agent
from klamm.faults.fault_rule import Action, FaultRule, Selector
from klamm.faults.seen_request import SeenRequest
from klamm.testing.faults import AsyncFault
from klamm.testing.waiting import in_thread


class FaultyListener:
    """The server's calls wait for the broker, which runs on the test's own loop. So they are made from a thread."""

    def __init__(self, served: Serving, control: ControlServer, agent: Agent) -> None:
        self.client = served.client
        self.control = control
        self.agent = agent

    async def add(self, api: str | None, action: Action, **selector: Any) -> AsyncFault:
        rule = FaultRule(Selector(api=api, **selector), action)
        return AsyncFault(Fault(self.control, await in_thread(partial(self.control.add, rule)), rule))

    async def requests(self, api: str | None = None, **filters: Any) -> list[SeenRequest]:
        return await in_thread(partial(self.control.requests, api, **filters))


@asynccontextmanager
async def faulty_listener(context: BrokerContext, config: KafkaConfig = LISTEN) -> AsyncIterator[FaultyListener]:
    """The socket is not in pytest's folder, whose path may be too long for one."""
    with tempfile.TemporaryDirectory() as folder, closing(ControlServer(Path(folder, "kit"))) as control:
        control.start()
        agent = Agent(1, control.path, lambda: context.replica_manager.reader.end_waits())
        await agent.start()
        try:
            async with serving(context, config, partial(RoutesWithFaults, agent)) as served:
                yield FaultyListener(served, control, agent)
                await asyncio.to_thread(control.clear)
        finally:
            await agent.stop()
