"""Moves the role of the active controller away from a node that is in maintenance, or has lost its links to brokers.

A node may hold a broker and a controller in one process. While its broker is in maintenance, the node may stop or hang
at any time, and an active controller that does so costs the cluster an election time-out. A controller that is elected
again during the maintenance hands over again.

An active controller fences the brokers that it cannot hear, even if they are healthy and other controllers hear them.
Raft does not notice that, because the controllers still reach each other. contacts.py decides who should take over.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from ..cluster.image import MetadataImage
from ..proto.identifiers import BrokerId, NodeId
from ..transport.backoff import Backoff
from .contacts import Contacts
from .raft.contract import RaftRole
from .raft.node import RaftNode
from .state_machine import MetadataStateMachine

logger = logging.getLogger(__name__)

_CHECK_S: Final = 0.25
_RETRY_MS: Final = 500
"""The first pause between two attempts; it doubles each time. There may have been no live transferee, or it may have
failed. The pauses keep failing transfers from blocking all commands.
"""
_RETRY_MS_MAX: Final = 60_000


def nodes_to_avoid(image: MetadataImage, node_id: NodeId) -> frozenset[NodeId]:
    """Returns the nodes in maintenance if this one is among them and has the active controller, or else none. Pure."""
    broker = image.brokers.get(BrokerId(node_id))
    if broker is None or not broker.in_maintenance or image.controller_id != node_id:
        return frozenset()
    return frozenset(NodeId(broker.broker_id) for broker in image.brokers.values() if broker.in_maintenance)


async def leave_during_maintenance(node_id: NodeId, raft: RaftNode, machine: MetadataStateMachine) -> None:
    """Hands over whenever it has to, forever. For a controller that shares its process with the broker of its id."""
    backoff = Backoff(_RETRY_MS, _RETRY_MS_MAX)
    while True:
        if avoid := nodes_to_avoid(machine.image, node_id):
            raft.hand_over(avoid)
            await backoff.pause()
        else:
            backoff.reset()
            await machine.log.wait_for_change()


async def yield_to_better_standby(raft: RaftNode, contacts: Contacts) -> None:
    """Hands over whenever a standby hears more brokers than this active controller (rule 52). Runs forever."""
    backoff = Backoff(_RETRY_MS, _RETRY_MS_MAX)
    while True:
        await asyncio.sleep(_CHECK_S)
        voters = raft.voters.keys() if raft.role is RaftRole.LEADER else ()
        standby = contacts.better_standby(voters)
        if standby is not None and raft.hand_over(avoid=set(voters) - {standby}) == standby:
            logger.warning("standby_hears_more_brokers standby=%d action=%s", standby, "see `klamm status`")
            await backoff.pause()
            if raft.leader_id == standby:  # otherwise the pause grows, even if this controller was elected again
                backoff.reset()
