"""A controller that runs does not depend on its files, and writes them again when they are damaged (rule 25)."""

from collections.abc import Callable

import pytest
from harness.memory_disk import MemoryDisk
from klamm.controller.first_users import read_users
from klamm.controller.raft.contract import DataFolderError
from klamm.controller.raft.journal import Journal
from klamm.controller.raft.quorum_folder import FIRST_USERS, MARKER, readmit
from klamm.controller.raft.snapshot_store import Snapshot, SnapshotStore
from klamm.controller.raft.vote_store import VoteStore
from klamm.proto.raft_pb2 import NextNodeIndex
from simulator.worlds.quorum import FOLDER
from unit.controller.raft.raft_by_hand import Node

FILES = (MARKER, VoteStore.FILE_NAME, Journal.FILE_NAME, SnapshotStore.FILE_NAME)
DAMAGE: dict[str, Callable[[MemoryDisk, str], None]] = {
    "flipped": lambda disk, name: disk.flip_byte(FOLDER / name, 540 if name == Journal.FILE_NAME else 20),
    "missing": lambda disk, name: disk.overwrite(str(FOLDER / name), None),
    "empty": lambda disk, name: disk.overwrite(str(FOLDER / name), b""),
    "unreadable": lambda disk, name: disk.fail_sector(str(FOLDER / name), 0, 10),
}


def _leader_with_snapshot() -> Node:
    node = Node()
    node.lead()
    for number in range(5):
        node.core.propose(b"%d" % number, lambda _: None)
    node.core.step()
    node.ack(1)
    node.core._library.forceLogCompaction()
    node.core.step()
    node.core.step()
    assert node.folder.journal.first_index > 1
    return node


@pytest.mark.rules("25")
@pytest.mark.parametrize("damage", DAMAGE)
@pytest.mark.parametrize("name", FILES)
def test_a_running_controller_writes_a_damaged_file_again(name: str, damage: str) -> None:
    node = _leader_with_snapshot()
    assert node.core.repair_files() == []
    DAMAGE[damage](node.disk, name)
    assert node.core.repair_files() == [name]
    node.core.propose(b"later", lambda _: None)
    node.core.step()
    again = Node(disk=node.disk)
    assert (again.log, again.core.term, again.core.voted_for) == (node.log, node.core.term, 0)


@pytest.mark.rules("25")
@pytest.mark.parametrize("damage", DAMAGE)
@pytest.mark.parametrize("name", FILES)
def test_a_start_refuses_each_damaged_file_and_says_what_to_do(name: str, damage: str) -> None:
    node = _leader_with_snapshot()
    DAMAGE[damage](node.disk, name)
    with pytest.raises(DataFolderError, match=f"(?s){name}.*readmit.*klamm recover"):
        Node(disk=node.disk)


@pytest.mark.rules("25")
def test_a_damaged_snapshot_file_does_not_keep_the_leader_from_sending_it() -> None:
    node = _leader_with_snapshot()
    DAMAGE["flipped"](node.disk, SnapshotStore.FILE_NAME)
    sent = node.receive(2, next_node_index=NextNodeIndex(term=node.core.term, next_node_index=2, reset=True))
    (part,) = [message.install_snapshot for _, message in sent if message.HasField("install_snapshot")]
    assert Snapshot.decode(part.data) is not None
    assert node.core.is_file_check_due


@pytest.mark.rules("25")
def test_readmit_helps_with_a_damaged_file_of_first_users() -> None:
    disk = Node().disk
    disk.replace(FOLDER / FIRST_USERS, b"users=x\n")
    with pytest.raises(DataFolderError, match="readmit"):
        read_users(FOLDER, disk)
    readmit(FOLDER, "q", learner_id=1, set_aside=True, file_system=disk)
    assert read_users(FOLDER, disk) == ()


@pytest.mark.rules("43")
def test_a_follower_that_is_back_as_an_old_copy_does_not_count_for_what_it_has_lost() -> None:
    node = Node(nodes=5)
    node.lead()
    committed = node.core.commit_index
    node.core.propose(b"command", lambda _: None)
    node.core.step()
    node.ack(1)
    node.receive(1, next_node_index=NextNodeIndex(term=node.core.term, next_node_index=committed + 1, reset=True))
    node.ack(2)
    assert node.core.commit_index == committed
