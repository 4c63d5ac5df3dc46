"""Makes the active controller hand its role to a standby in two cases that Raft does not notice.

* Its node is in maintenance. This concerns combined nodes, which run a broker and a controller in one process. Such a
  node may be stopped or hang at any time, and the cluster would then have no active controller until an election
  timeout has passed. If the controller is elected again during the maintenance, it hands over again.
* It has lost its links to some brokers, but still reaches the other controllers. It fences those brokers although they
  are healthy. contacts.py finds a standby that hears more of them (rule 52).
"""

import asyncio
import logging
from typing import Final

from ..base.backoff import Backoff
from ..cluster.image import MetadataImage
from ..proto.identifiers import BrokerId, NodeId
from .contacts import Contacts
from .raft.contract import RaftRole
from .raft.node import RaftNode
from .state_machine import MetadataStateMachine

logger = logging.getLogger(__name__)

_CHECK_S: Final = 0.25
_RETRY_MS: Final = 500
"""The first pause between two attempts to hand over. It doubles after each attempt.

An attempt fails if no standby is available, or if the chosen one is not elected. Commands wait during an attempt, so
without the pauses, repeated failures would block them all.
"""
_RETRY_MS_MAX: Final = 60_000


def nodes_to_avoid(image: MetadataImage, node_id: NodeId) -> frozenset[NodeId]:
    """Returns the nodes that must not take over from this controller, which are all nodes in maintenance. Pure.

    The set is empty if no handover is needed, because this controller is not active or its node is not in maintenance.
    """
    broker = image.brokers.get(BrokerId(node_id))
    if broker is None or not broker.in_maintenance or image.controller_id != node_id:
        return frozenset()
    return frozenset(NodeId(broker.broker_id) for broker in image.brokers.values() if broker.in_maintenance)


async def leave_during_maintenance(node_id: NodeId, raft: RaftNode, machine: MetadataStateMachine) -> None:
    """Hands over whenever this controller is active and its node is in maintenance. Runs forever on combined nodes."""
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
            if raft.leader_id == standby:  # after any other outcome, even our own re-election, the pause grows
                backoff.reset()
