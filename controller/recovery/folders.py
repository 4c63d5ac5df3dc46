"""Reads what is left in the folders of controllers, and writes the recovered state into them.

A crash at any point leaves each folder as it was, recovered, or refusing to start. Old folders and recovered ones never
start side by side, and a second recovery reads the first one's state, so it can simply be run again:

    1. every folder gets the new snapshot under another name, which keeps its controller from starting
    2. in every folder the old files are set aside, and the new journal, vote and marker are written
    3. in every folder the snapshot gets its name
"""

from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

from ...proto.identifiers import NodeId
from ...proto.recovery_pb2 import ControllerSurvey
from ..decisions.journal_entry import replay_entry
from ..decisions.state import ControllerState
from ..raft.contract import NO_OP, REGULAR, WAY_OUT, DataFolderError, Entry, FolderFormatError
from ..raft.durable_files import DurableFiles, read_or_refuse
from ..raft.journal import Journal
from ..raft.journal_format import encode_file, scan_journal
from ..raft.quorum_folder import (
    RECOVERED,
    FolderState,
    QuorumProperties,
    check_is_controllers,
    read_marker,
    set_files_aside,
    write_marker,
)
from ..raft.snapshot_store import Snapshot, SnapshotStore
from ..raft.vote_store import VoteStore
from ..raft.voters import Voter, VoterSet
from .plan import RecoveryPlan


class ControllerFolder(NamedTuple):
    """The data folder of a controller, and what its configuration says."""

    disk: DurableFiles
    path: Path
    quorum_id: str
    voter: Voter  # with a directory id if it is none of the first voters
    first_voters: tuple[NodeId, ...]


def survey_controller(folder: ControllerFolder) -> ControllerSurvey:
    """Reads as much as is intact, and changes nothing. Entries count whether or not they are known to be committed.

    :raises DataFolderError: the folder is somebody else's
    :raises StateError: it was written by a version of Klamm that this one does not support
    """
    disk = folder.disk
    path = folder.path
    _check_owner(folder)
    survey = ControllerSurvey(controller_id=folder.voter.node_id)
    with suppress(DataFolderError):
        survey.term = VoteStore.open(disk, path).term
    snapshot = None
    entries = list[Entry]()
    damage = []
    is_interrupted = RECOVERED in disk.names(path)
    try:
        data = read_or_refuse(disk, path / (RECOVERED if is_interrupted else SnapshotStore.FILE_NAME))
        if data is not None and (snapshot := Snapshot.decode(data)) is None:
            damage.append("its snapshot is damaged")
        if not is_interrupted and (data := read_or_refuse(disk, path / Journal.FILE_NAME)) is not None:
            entries = scan_journal(data, path / Journal.FILE_NAME).entries
    except DataFolderError as error:
        damage.append(str(error).removesuffix(f". {WAY_OUT}"))
    state = ControllerState.empty() if snapshot is None else ControllerState.restore(snapshot.state)
    _, index, term = (NO_OP, 1, 0) if snapshot is None else snapshot.last
    if any(entry[1:] == (index, term) for entry in entries):
        for command, index, term in entries[index - entries[0][1] + 1 :]:  # noqa: B007, B020 - the last ones are kept
            if command.startswith(REGULAR) and (replayed := replay_entry(state, command[len(REGULAR) :])):
                state = replayed.applied.state
    elif entries and entries[-1][1] > index:
        damage.append("its journal does not go on from a snapshot")
    survey.last_index = index
    survey.last_term = term
    survey.term = max(survey.term, term)
    survey.state = state.snapshot() if state.image.cluster_id else b""
    survey.damage = "; ".join(damage)
    return survey


def write_recovered(
    plan: RecoveryPlan, folders: Sequence[ControllerFolder], name: str, quorum: Iterable[Voter] | None = None
) -> None:
    """Makes these controllers the whole quorum, with the planned state. Old files move to set-aside-`name`.

    With `quorum`, there are further controllers, whose folders get the same state on their own machines.

    :raises DataFolderError: one of the controllers is running; nothing was changed
    """
    voters = VoterSet.of(quorum or (folder.voter for folder in folders)).voters
    entries = [(NO_OP, plan.last_index - 1, plan.term), (NO_OP, plan.last_index, plan.term)]
    voter_set = VoterSet(voters, recovered_index=plan.last_index)
    snapshot = Snapshot(entries[0], entries[1], plan.state.snapshot(), voter_set.encode()).encode()
    with ExitStack() as locks:
        for folder in folders:
            locks.callback(folder.disk.lock(folder.path).release)
        for folder in folders:
            folder.disk.replace(folder.path / RECOVERED, snapshot)
        for disk, path, quorum_id, voter, first_voters in folders:
            set_files_aside(disk, path, name, but=RECOVERED)
            VoteStore.create(disk, path).store(plan.term, None)
            disk.replace(path / Journal.FILE_NAME, encode_file(entries)[0])
            state = FolderState.JOINED if voter.directory_id else FolderState.MEMBER
            marker = QuorumProperties(
                quorum_id, state, 0, voter.node_id, first_voters, directory_id=voter.directory_id, follows_log=True
            )
            write_marker(disk, path, marker)
        for folder in folders:
            folder.disk.move(folder.path / RECOVERED, folder.path / SnapshotStore.FILE_NAME)


def _check_owner(folder: ControllerFolder) -> None:
    check_is_controllers(folder.disk, folder.path)
    try:
        marker = read_marker(folder.disk, folder.path)
    except FolderFormatError:
        raise
    except DataFolderError:
        return
    if marker is not None and marker.node_id not in (None, folder.voter.node_id):
        raise DataFolderError(
            f"{folder.path}: this is the data folder of controller {marker.node_id}, not of controller "
            f"{folder.voter.node_id}; correct node.id or metadata.log.dir"
        )
