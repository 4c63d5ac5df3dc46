"""Decides when the controller of a combined node can stop after its broker has stopped.

If all nodes are stopped at the same time, they receive the signal in any order. Brokers that are still handing over
their leaderships need a majority of the controllers for this. A controller whose broker has already stopped therefore
first checks whether they would have a majority without it.
"""

from collections.abc import Collection
from enum import Enum

from ...cluster.image import MetadataImage
from ...proto.identifiers import BrokerId, NodeId


class Need(Enum):
    """The brokers that still need a controller that is about to stop."""

    NOBODY = "nobody"
    STOPPING_BROKERS = "brokers that hand over their leaderships"
    SERVING_BROKERS = "brokers that serve"


def needed_by(node_id: NodeId, voters: Collection[NodeId], image: MetadataImage) -> Need:
    """Returns which brokers could not continue without this controller, according to its metadata.

    Controllers whose brokers have stopped or are about to stop count as gone, because each of them may be checking this
    at the same time. They cannot all be wrong together: the metadata orders the shutdowns of the brokers, and a node
    that sees its own also sees the earlier ones.
    """
    own_id = BrokerId(node_id)
    others = [broker for broker in image.brokers.values() if broker.broker_id != own_id and not broker.fenced]
    if not others:
        return Need.NOBODY
    own = image.brokers.get(own_id)
    if own is None or not own.active:
        going = {int(broker.broker_id) for broker in image.brokers.values() if not broker.active} | {int(node_id)}
        if sum(voter not in going for voter in voters) > len(voters) // 2:
            return Need.NOBODY
    return Need.STOPPING_BROKERS if any(broker.in_controlled_shutdown for broker in others) else Need.SERVING_BROKERS
