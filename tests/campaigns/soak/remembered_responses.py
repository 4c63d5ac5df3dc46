"""Brings the controllers' memory of answers to its bound, so that a soak does not take it for a leak.

They keep the answers to the latest 10,000 commands. Restarted brokers send about ten each: it would grow for hours.
"""

from __future__ import annotations

import asyncio
from typing import Final

from klamm.broker.membership.client import ControllerClient
from klamm.cluster.process.system_clock import SystemClock
from klamm.controller.decisions.limits import RESPONSES_MAX
from klamm.deploy.local import LocalCluster
from klamm.proto.command_pb2 import ELECTION_PREFERRED, Command, ElectLeadersCommand
from klamm.proto.errors import ErrorCode
from klamm.transport.node_network import NodeNetwork

_AT_ONCE: Final = 100
_COMMAND_MS_MAX: Final = 30_000


def fill_remembered_responses(cluster: LocalCluster, *, completely: bool) -> None:
    """Commits commands that change nothing: as many as are remembered, which takes a minute, or else only a few."""
    controllers = [(spec.host, spec.port) for spec in cluster.layout.controllers]
    asyncio.run(_fill(controllers, cluster.layout.network, RESPONSES_MAX if completely else _AT_ONCE))


async def _fill(controllers: list[tuple[str, int]], network: NodeNetwork, count: int) -> None:
    client = ControllerClient(controllers, SystemClock(), network)
    try:
        for _ in range(0, count, _AT_ONCE):
            await asyncio.gather(*(_change_nothing(client) for _ in range(_AT_ONCE)))
    finally:
        await client.close()


async def _change_nothing(client: ControllerClient) -> None:
    command = Command(elect_leaders=ElectLeadersCommand(election_type=ELECTION_PREFERRED))
    response = await client.submit(command, timeout_ms=_COMMAND_MS_MAX)
    if response.error_code != ErrorCode.NONE:
        raise RuntimeError(f"the controllers refuse to elect nobody: {response.error_message}")
