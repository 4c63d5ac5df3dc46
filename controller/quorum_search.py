"""Shows a controller without a list of voters the way to its quorum (KIP-853).

It knows some addresses (`controller.quorum.bootstrap.servers`), and not whose they are. So it asks there, whenever it
knows no leader. Raft itself then finds the leader.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping
from typing import Final, Protocol

from ..cluster.settings.node_config import Address
from ..proto.identifiers import NodeId
from ..transport.node_network import NodeNetwork
from .first_start import ask

PAUSE_SECONDS: Final = 1.0


class Raft(Protocol):
    """What this needs of `RaftNode`."""

    @property
    def quorum_id(self) -> str: ...

    @property
    def leader_id(self) -> NodeId | None: ...

    def introduce(self, addresses: Mapping[NodeId, tuple[str, int]]) -> None: ...


async def find_quorum(raft: Raft, addresses: Collection[Address], network: NodeNetwork) -> None:
    """Looks for the quorum whenever it is lost, forever."""
    while True:
        if raft.leader_id is None:
            responses = await asyncio.gather(*(ask(address, network) for address in addresses))
            for response in responses:
                if response is not None and response.quorum_id == raft.quorum_id:
                    raft.introduce({NodeId(node.controller_id): (node.host, node.port) for node in response.nodes})
        await asyncio.sleep(PAUSE_SECONDS)
