"""At which address a controller connects to the others."""

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path

from harness.fake_clock import FakeClock
from klamm.controller.raft.contract import RaftConfig
from klamm.controller.raft.node import RaftNode
from klamm.controller.raft.quorum_folder import format_new
from klamm.proto.identifiers import NodeId
from klamm.proto.raft_pb2 import Observe, RaftMessage, RequestVote, Voter
from simulator.worlds.quorum import LogMachine

CONFIGURED = {NodeId(number): (f"host-{number}", 9292) for number in range(3)}
DISK = b"d" * 16


class Transport:
    """Notes where it should connect."""

    def __init__(self) -> None:
        self.reached: dict[NodeId, tuple[str, int]] = {}
        self.deliver: Callable[[NodeId, RaftMessage], None] = lambda *_: None

    async def start(
        self, _: str, on_message: Callable[[NodeId, RaftMessage], None], __: Callable[[NodeId, bool], None]
    ) -> None:
        self.deliver = on_message

    def reach(self, addresses: Mapping[NodeId, tuple[str, int]]) -> None:
        self.reached = dict(addresses)

    async def stop(self) -> None: ...

    def send(self, node_id: NodeId, message: RaftMessage) -> None: ...

    def is_connected(self, _: NodeId) -> bool:
        return False


async def test_the_configuration_counts_for_the_first_controllers_and_their_own_word_for_later_ones(
    tmp_path: Path,
) -> None:
    transport = Transport()
    format_new(tmp_path, "q")
    node = RaftNode(
        node_id=NodeId(0),
        voters=CONFIGURED,
        data_folder=tmp_path,
        state_machine=LogMachine(),
        transport=transport,
        clock=FakeClock(now_ms=1_000),
        config=RaftConfig(),
        on_role_change=lambda *_: None,
    )
    await node.start()
    configured = {node_id: CONFIGURED[node_id] for node_id in (NodeId(1), NodeId(2))}
    assert transport.reached == configured
    # Many a machine calls itself localhost.
    own_word = Voter(controller_id=1, host="localhost", port=9292)
    request = RequestVote(term=1, last_log_index=1, pre_vote=True)
    transport.deliver(NodeId(1), RaftMessage(sender_id=1, request_vote=request, sender=own_word))
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert transport.reached == configured
    replacement = Voter(controller_id=2, directory_id=DISK, host="new-host", port=9292)
    transport.deliver(NodeId(2), RaftMessage(sender_id=2, observe=Observe(), sender=replacement))
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert transport.reached == configured | {NodeId(2): ("new-host", 9292)}
    await node.stop()
