"""An active controller whose own node is in maintenance hands over; every other one stays."""

import asyncio
from collections.abc import Collection

from klamm.cluster.image import MetadataImage
from klamm.controller.hand_over import leave_during_maintenance, nodes_to_avoid
from klamm.controller.metadata_log import MetadataLog
from klamm.controller.state_machine import MetadataStateMachine
from klamm.proto.identifiers import NodeId
from klamm.proto.metadata_pb2 import ControllerChangeRecord, MetadataRecord, RegisterBrokerRecord


def image(active: int, *in_maintenance: int) -> MetadataImage:
    records = [MetadataRecord(controller_change=ControllerChangeRecord(controller_id=active, controller_epoch=1))]
    for number in (1, 2, 3):
        broker = RegisterBrokerRecord(
            broker_id=number, incarnation_id=bytes(16), broker_epoch=number, in_maintenance=number in in_maintenance
        )
        records.append(MetadataRecord(register_broker=broker))
    return MetadataImage.empty().replay(records, len(records))


def test_only_the_active_controller_of_a_node_in_maintenance_leaves() -> None:
    one = NodeId(1)
    assert nodes_to_avoid(image(1, 1, 3), one) == {1, 3}
    assert not nodes_to_avoid(image(1, 2), one)
    assert not nodes_to_avoid(image(2, 1), one)
    assert not nodes_to_avoid(image(4, 1), NodeId(4))  # no broker has its number
    assert not nodes_to_avoid(MetadataImage.empty(), one)


class Machine(MetadataStateMachine):
    """Its image is what the test says."""

    now = image(1)

    @property
    def image(self) -> MetadataImage:
        return self.now


async def test_it_hands_over_as_soon_as_the_maintenance_begins() -> None:
    class Raft:
        def __init__(self) -> None:
            self.asked: asyncio.Future[Collection[NodeId]] = asyncio.Future()

        def hand_over(self, avoid: Collection[NodeId]) -> NodeId | None:
            self.asked.set_result(avoid)
            return None

    raft, machine = Raft(), Machine(MetadataLog())
    task = asyncio.create_task(leave_during_maintenance(NodeId(1), raft, machine))
    await asyncio.sleep(0)
    assert not raft.asked.done()
    machine.now = image(1, 1)
    machine.log.wake()
    assert await raft.asked == {1}
    task.cancel()
