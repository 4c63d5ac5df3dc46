"""The control server of a test cluster, with an agent in this process."""

import asyncio
import tempfile
from contextlib import closing
from pathlib import Path

from klamm.deploy.control.server import ControlServer
from klamm.faults.agent.agent import Agent


def test_broker_zero_gets_commands_and_is_not_taken_for_the_registry() -> None:
    async def greet(control: ControlServer) -> object:
        agent = Agent(0, control.path, lambda: None)
        agent.commands["greet"] = lambda _: asyncio.sleep(0, "hello")
        await agent.start()
        try:
            return await asyncio.to_thread(control.call, "greet")
        finally:
            await agent.stop()

    with tempfile.TemporaryDirectory() as folder, closing(ControlServer(Path(folder, "kit"))) as control:
        control.start()
        assert asyncio.run(greet(control)) == {0: "hello"}
