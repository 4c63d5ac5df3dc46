"""Reading damaged folders of controllers, and writing recovered ones."""

from itertools import count
from pathlib import Path
from random import Random

import pytest
from harness.memory_disk import DiskDiedError, MemoryDisk
from harness.metadata_cluster import cluster_of, entry_of
from klamm.controller.decisions.state import ControllerState
from klamm.controller.raft.contract import NO_OP, REGULAR, DataFolderError
from klamm.controller.raft.quorum_folder import QuorumFolder, format_new
from klamm.controller.raft.snapshot_store import Snapshot
from klamm.controller.raft.voters import Voter
from klamm.controller.recovery.folders import ControllerFolder, survey_controller, write_recovered
from klamm.controller.recovery.plan import OFFSET_MARGIN, plan_recovery
from klamm.proto.command_pb2 import Command, CreatableTopic, CreateTopicsCommand
from klamm.proto.identifiers import NodeId
from klamm.proto.recovery_pb2 import BrokerSurvey, Survey

VOTERS = (NodeId(1), NodeId(2))
STATE = cluster_of(1).state


def _open(folder: ControllerFolder) -> QuorumFolder | None:
    return QuorumFolder.open(folder.path, node_id=folder.voter.node_id, voters=VOTERS, file_system=folder.disk)


def _folder(disk: MemoryDisk, node_id: NodeId) -> ControllerFolder:
    """Its snapshot has a broker, and its journal a topic."""
    folder = ControllerFolder(disk, Path(f"/controller-{node_id}"), "q", Voter(node_id), VOTERS)
    format_new(folder.path, "q", file_system=disk)
    opened = _open(folder)
    assert opened is not None
    topic = CreatableTopic(name="orders", num_partitions=1, replication_factor=1, topic_id=b"t" * 16)
    command = Command(controller_epoch=1, create_topics=CreateTopicsCommand(topics=[topic]))
    entries = [(NO_OP, 7, 1), (NO_OP, 8, 1), (REGULAR + entry_of(STATE, command), 9, 1)]
    opened.journal.setCurrentTerm(3, None)
    opened.journal.replace_all(entries)
    disk.replace(folder.path / "metadata.snapshot", Snapshot(entries[0], entries[1], STATE.snapshot()).encode())
    return folder


def _recover(folders: list[ControllerFolder], name: str) -> None:
    broker = BrokerSurvey(broker_id=1, cluster_id=STATE.image.cluster_id or "", log_dir_id=bytes(16))
    write_recovered(plan_recovery(Survey(brokers=[broker], controllers=map(survey_controller, folders))), folders, name)


def _topics(folder: ControllerFolder) -> list[str]:
    return list(ControllerState.restore(survey_controller(folder).state).image.topics)


def test_what_is_intact_is_read() -> None:
    disk = MemoryDisk(Random(1))
    folder = _folder(disk, NodeId(1))
    survey = survey_controller(folder)
    assert (survey.last_index, survey.last_term, survey.term, survey.damage) == (9, 1, 3, "")
    assert _topics(folder) == ["orders"]
    disk.flip_byte(folder.path / "metadata.journal", 520)
    assert _topics(folder) == [] and "metadata.journal" in survey_controller(folder).damage
    disk.flip_byte(folder.path / "metadata.snapshot", 50)
    assert not survey_controller(folder).state


def test_the_folder_of_another_controller_is_refused() -> None:
    folder = _folder(MemoryDisk(Random(1)), NodeId(1))
    with pytest.raises(DataFolderError, match="of controller 1, not of controller 2"):
        survey_controller(folder._replace(voter=Voter(NodeId(2))))


class _DyingDisk(MemoryDisk):
    def move(self, source: Path, target: Path) -> None:
        if self.about_to_write():
            raise DiskDiedError
        super().move(source, target)


@pytest.mark.rules("43")
@pytest.mark.job("slow")
def test_a_recovery_that_is_interrupted_anywhere_can_be_repeated() -> None:
    for operations in count():
        disk = _DyingDisk(Random(operations))
        folders = [_folder(disk, node_id) for node_id in VOTERS]
        old_files = set(disk.contents().values())
        disk.crash_after = operations
        try:
            _recover(folders, "first")
            break
        except DiskDiedError:
            disk.kill()
        is_recovered = set()
        for folder in folders:
            try:
                opened = _open(folder)
            except DataFolderError as error:
                assert "run it again" in str(error)
            else:
                assert opened is not None
                is_recovered.add(opened.journal.last_index > OFFSET_MARGIN)
        assert len(is_recovered) < 2, "an old folder could start beside a recovered one"
        _recover(folders, "second")
        assert all(_open(folder) and _topics(folder) == ["orders"] for folder in folders)
        assert old_files <= set(disk.contents().values())
    assert operations > 15
