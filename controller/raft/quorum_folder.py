"""A controller's data folder: how a new, a member's and a wiped one are told apart, and how each is opened.

A wiped controller must not take part as if it knew the past: it could vote for a leader that lacks entries which it
once acked. So the folder has a marker file, `quorum.properties`. An operator or the launcher creates it; a controller
never does so at a start:

    state     written by                          what the controller may do
    (none)    nobody: new, or wiped               nothing; a non-voter until its folder is formatted or re-admitted
    new       `format_new`                        everything: it never voted or acked, so nothing was forgotten
    member    the first start of a new folder,    everything; journal and quorum-state must be there and intact
              or admission by the leader
    learner   `readmit`                           takes entries from the leader; votes and counts for a commit
                                                  only once it is admitted (learners.py), which makes it a member
    joining   `format_joining`                    takes entries from the leader; votes only where the log names it and
    joined    the first start of a joining one    its directory id as a voter (voters.py)

Moves: new -> member, learner -> member, joining -> joined. `readmit` takes a folder without a marker, or first moves
its files aside.
Every folder of a new quorum is formatted once, with the same quorum id, before the first start. Messages with another
quorum's id are rejected.

Once the log has voters, the list of them in the configuration does not count any more, and may change.

The marker also notes from which other controllers this one has ever received a message. They have taken part in the
quorum, so none of them can be new again (first_start.py).

A folder with anybody else's files is refused, and nothing in it changes.
"""

import logging
import re
import secrets
from base64 import urlsafe_b64encode
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from pathlib import Path
from typing import Final

from ...cluster.features import UNKNOWN_FORMAT
from ...node.process.folder_owner import MARK, META_PROPERTIES, QUORUM_PROPERTIES, describe_other_owner
from ...proto.identifiers import NodeId
from .checked_properties import decode_properties, encode_properties
from .contract import NO_OP, WAY_OUT, DataFolderError, FolderFormatError
from .durable_files import DiskFiles, DurableFiles, Lock, read_or_refuse, repair_file
from .journal import Journal
from .snapshot_store import SnapshotStore
from .vote_store import VoteStore
from .voters import DIRECTORY_ID_BYTES

logger = logging.getLogger(__name__)

MARKER: Final = QUORUM_PROPERTIES
_MARKER_VERSION: Final = "3"
FIRST_USERS: Final = ".first-users"
RECOVERED: Final = "recovered.snapshot"
"""Exists while `klamm recover` writes the folder, and then becomes its snapshot."""
_FILES: Final = (MARKER, VoteStore.FILE_NAME, Journal.FILE_NAME, SnapshotStore.FILE_NAME, RECOVERED)
_QUORUM_ID: Final = re.compile(r"[A-Za-z0-9._-]{1,64}")


class FolderState(Enum):
    """The state of a controller according to its folder."""

    NEW = "new"
    MEMBER = "member"
    LEARNER = "learner"
    JOINING = "joining"
    JOINED = "joined"


@dataclass(frozen=True, slots=True)
class QuorumProperties:
    """The content of the marker file. Node id and voters are set at the first start."""

    quorum_id: str
    state: FolderState
    learner_id: int = 0  # identifies the re-admission of a learner; otherwise 0
    node_id: NodeId | None = None
    voters: tuple[NodeId, ...] = ()
    heard: tuple[NodeId, ...] | None = None  # other controllers that have taken part; None: possibly all of them
    directory_id: bytes = b""  # of a controller that joined later
    follows_log: bool = False  # the log has voters, or had some


def format_new(
    data_folder: Path, quorum_id: str, *, first_users: bytes = b"", file_system: DurableFiles | None = None
) -> None:
    """Formats the folder of a controller in a brand-new quorum. Call it once for each of its controllers.

    `first_users` is kept in a file for the first active controller, see `controller/first_users.py`.

    :raises DataFolderError: the folder is formatted already, or holds files of a controller or of anybody else
    """
    disk = file_system or DiskFiles()
    _check_quorum_id(quorum_id)
    check_unformatted(data_folder, file_system=disk)
    lock = disk.lock(data_folder)
    try:
        if first_users or FIRST_USERS in disk.names(data_folder):  # one may be left of an attempt that was interrupted
            disk.replace(data_folder / FIRST_USERS, first_users)
        write_marker(disk, data_folder, QuorumProperties(quorum_id, FolderState.NEW, heard=()))
    finally:
        lock.release()


def format_joining(
    data_folder: Path,
    quorum_id: str,
    directory_id: bytes,
    *,
    set_aside: bool = False,
    file_system: DurableFiles | None = None,
) -> None:
    """Formats the folder of a controller that joins a running quorum. It follows the log, and votes once it is added.

    `directory_id` must be new random bytes. This is safe at any time, because the controller has no vote to lose.
    `set_aside` moves the files of a controller into a subfolder; without it, they are an error.

    :raises DataFolderError: the folder is formatted already, or holds files of a controller or of anybody else
    """
    disk = file_system or DiskFiles()
    _check_quorum_id(quorum_id)
    if len(directory_id) != DIRECTORY_ID_BYTES:
        raise ValueError(f"a directory id has {DIRECTORY_ID_BYTES} bytes")
    if not set_aside or not _held_files(disk, data_folder):
        check_unformatted(data_folder, file_system=disk)
    lock = disk.lock(data_folder)
    try:
        set_files_aside(disk, data_folder, directory_id.hex())
        write_marker(
            disk, data_folder, QuorumProperties(quorum_id, FolderState.JOINING, heard=(), directory_id=directory_id)
        )
        # For Kafka's tools, which look for the directory id there. In version 0 they need nothing else.
        shown = urlsafe_b64encode(directory_id).decode().rstrip("=")
        disk.replace(data_folder / META_PROPERTIES, f"{MARK}\nversion=0\ndirectory.id={shown}\n".encode())
    finally:
        lock.release()


def new_directory_id() -> bytes:
    """Returns a random directory id.

    Its text does not begin with a dash, so that it can be an argument of a command.
    """
    while True:
        directory_id = secrets.token_bytes(DIRECTORY_ID_BYTES)
        if not urlsafe_b64encode(directory_id).startswith(b"-"):
            return directory_id


def check_unformatted(data_folder: Path, *, file_system: DurableFiles | None = None) -> None:
    """Checks that a folder may be formatted.

    :raises DataFolderError: the folder is formatted already, or holds files of a controller or of anybody else
    """
    disk = file_system or DiskFiles()
    held = _held_files(disk, data_folder)
    if held:
        raise DataFolderError(
            f"{data_folder}: the folder already has {', '.join(held)}; formatting it would lose acknowledged data. To "
            "let a wiped or damaged controller join its quorum again, use readmit. If it never belonged to the running "
            "quorum, use join --set-aside"
        )
    _refuse_others(disk, data_folder)


def readmit(
    data_folder: Path,
    quorum_id: str,
    *,
    learner_id: int,
    set_aside: bool = False,
    file_system: DurableFiles | None = None,
) -> None:
    """Lets a wiped controller join its quorum again, empty: at its next start it learns from the leader, then votes.

    This is safe only while a majority of the quorum, not counting this controller, still has its data, so that no acked
    entry is lost. `learner_id` must be a new random number. `set_aside` moves existing files (a damaged journal, for
    example) into a subfolder; without it, they are an error.

    :raises DataFolderError: the folder holds a controller's files and `set_aside` is false, or anybody else's files
    """
    disk = file_system or DiskFiles()
    _check_quorum_id(quorum_id)
    if learner_id <= 0:
        raise ValueError("learner_id must be at least 1")
    check_is_controllers(disk, data_folder)
    lock = disk.lock(data_folder)
    try:
        held = _held_files(disk, data_folder)
        if held and not set_aside:
            raise DataFolderError(
                f"{data_folder}: the folder has {', '.join(held)}; a controller that has its files can simply be "
                "started. If they are damaged, use --set-aside, which moves them to a folder next to it"
            )
        set_files_aside(disk, data_folder, f"{learner_id:016x}")
        write_marker(disk, data_folder, QuorumProperties(quorum_id, FolderState.LEARNER, learner_id))
    finally:
        lock.release()


def joins_later(data_folder: Path, *, file_system: DurableFiles | None = None) -> bool:
    """Returns True if the folder was formatted to join a running quorum.

    :raises DataFolderError: it is damaged
    """
    properties = read_marker(file_system or DiskFiles(), data_folder)
    return properties is not None and bool(properties.directory_id)


class QuorumFolder:
    """An open data folder, locked for this process."""

    def __init__(self, file_system: DurableFiles, folder: Path, lock: Lock, properties: QuorumProperties) -> None:
        self._file_system = file_system
        self._folder = folder
        self._lock = lock
        self.properties = properties
        self.journal: Journal

    @classmethod
    def open(
        cls,
        folder: Path,
        *,
        node_id: NodeId,
        voters: Collection[NodeId],
        file_system: DurableFiles | None = None,
    ) -> QuorumFolder | None:
        """Opens the folder according to its marker. Returns None if it is empty, because it may be new or wiped.

        :raises DataFolderError: damaged, of another controller or program, of a quorum with other voters, or in use
        """
        disk = file_system or DiskFiles()
        if _look(disk, folder, node_id, voters) is None:
            return None
        lock = disk.lock(folder)
        try:
            properties = _look(disk, folder, node_id, voters)  # again, because another process may have had the folder
            if properties is None:
                lock.release()
                return None
            opened = cls(disk, folder, lock, properties)
            opened._open_journal()
            if properties.directory_id:
                state = FolderState.JOINED
                first_voters = tuple[NodeId, ...]()
            else:
                state = FolderState.LEARNER if opened.is_learner else FolderState.MEMBER
                first_voters = properties.voters if properties.follows_log else tuple(sorted(voters))
            opened._write(replace(properties, state=state, node_id=node_id, voters=first_voters))
        except BaseException:
            lock.release()
            raise
        return opened

    @property
    def is_learner(self) -> bool:
        """True until the leader admits it as a voter."""
        return self.properties.state is FolderState.LEARNER

    @property
    def directory_id(self) -> bytes:
        """Distinguishes this disk from others that the controller has had; b"" for one of the first controllers."""
        return self.properties.directory_id

    def follow_log(self) -> None:
        """Notes that the log has voters. Returns once that is on disk."""
        self._write(replace(self.properties, follows_log=True))

    @property
    def participants(self) -> tuple[NodeId, ...]:
        """This controller, and all others that have taken part in the quorum, as far as this one knows."""
        own = self.properties.node_id
        heard = self.properties.heard
        return self.properties.voters if heard is None or own is None else (own, *heard)

    def note_heard(self, node_id: NodeId) -> None:
        """Notes that another controller takes part. Returns once that is on disk, before its message has any effect."""
        heard = self.properties.heard
        if heard is not None and node_id not in heard:
            self._write(replace(self.properties, heard=(*heard, node_id)))

    @property
    def folder(self) -> Path:
        """The path of the folder."""
        return self._folder

    @property
    def file_system(self) -> DurableFiles:
        """The file system of the folder."""
        return self._file_system

    def admit(self, directory_id: bytes = b"") -> None:
        """Makes a learner a member, in place of the lost disk with this id. Returns once that is on disk."""
        state = FolderState.JOINED if directory_id else FolderState.MEMBER
        self._write(replace(self.properties, state=state, learner_id=0, directory_id=directory_id))

    def repair(self) -> list[str]:
        """Writes the marker, the vote and the journal again where they are damaged. Returns the names of these."""
        is_repaired = repair_file(self._file_system, self._folder / MARKER, _encode_marker(self.properties))
        return [*([MARKER] if is_repaired else []), *self.journal.repair()]

    def close(self) -> None:
        """Closes and unlocks the folder."""
        try:
            self.journal.close()
        finally:
            self._lock.release()

    def _open_journal(self) -> None:
        fresh = Journal.FILE_NAME not in self._file_system.names(self._folder)
        if fresh and self.properties.state not in (FolderState.MEMBER, FolderState.JOINED):
            # quorum-state is written first, so it exists if there is a journal.
            votes = VoteStore.create(self._file_system, self._folder)
            self.journal = Journal.create(self._file_system, self._folder, votes, [(NO_OP, 1, 0)])
            return
        votes = VoteStore.open(self._file_system, self._folder)
        self.journal = Journal.open(self._file_system, self._folder, votes)
        if self.properties.state is FolderState.NEW and (votes.term or self.journal.last_index > 1):
            raise DataFolderError(
                f"{self._folder / MARKER}: this is marked as a new quorum, but {Journal.FILE_NAME} or "
                f"{VoteStore.FILE_NAME} has data of an older one; format an empty folder instead"
            )

    def _write(self, properties: QuorumProperties) -> None:
        if properties != self.properties:
            write_marker(self._file_system, self._folder, properties)
            self.properties = properties


class _Files:
    """Adapts `DurableFiles` to `describe_other_owner`."""

    def __init__(self, disk: DurableFiles) -> None:
        self._disk = disk

    def read(self, path: str) -> bytes | None:
        return self._disk.read(Path(path))

    def names(self, folder: str) -> Sequence[str] | None:
        try:
            return self._disk.names(Path(folder))
        except NotADirectoryError:
            return None


def _look(disk: DurableFiles, folder: Path, node_id: NodeId, voters: Collection[NodeId]) -> QuorumProperties | None:
    """Reads whose folder this is, and changes nothing. Returns None if it has no data."""
    if RECOVERED in disk.names(folder):
        raise DataFolderError(f"{folder}: `klamm recover` was interrupted here; run it again")
    properties = read_marker(disk, folder)
    if properties is not None:
        _check_owner(folder, properties, node_id, tuple(sorted(voters)))
        return properties
    held = _held_files(disk, folder)
    if held:
        raise DataFolderError(f"{folder / MARKER}: the file is missing, although {', '.join(held)} exists. {WAY_OUT}")
    _refuse_others(disk, folder)
    return None


def check_is_controllers(disk: DurableFiles, folder: Path) -> None:
    """Checks that a folder does not belong to another program.

    :raises DataFolderError: the folder has no file of a controller, but anybody else's
    """
    if not _held_files(disk, folder):
        _refuse_others(disk, folder)


def _refuse_others(disk: DurableFiles, folder: Path) -> None:
    other = describe_other_owner(_Files(disk), str(folder))
    if other is not None:
        raise DataFolderError(
            f"{folder} {other}. Klamm has changed nothing there; set metadata.log.dir to a new directory"
        )


def set_files_aside(disk: DurableFiles, folder: Path, name: str, *, but: str = "") -> None:
    """Moves the files of a controller into the subfolder set-aside-`name`."""
    first_users = [FIRST_USERS] if FIRST_USERS in disk.names(folder) else []  # it may be the damaged one
    for held in (*first_users, *_held_files(disk, folder)):
        if held != but:
            disk.move(folder / held, folder / f"set-aside-{name}" / held)


def _held_files(disk: DurableFiles, folder: Path) -> list[str]:
    names = disk.names(folder)
    return [name for name in _FILES if name in names]


def _check_quorum_id(quorum_id: str) -> None:
    if not _QUORUM_ID.fullmatch(quorum_id):
        raise ValueError(f"quorum id {quorum_id!r}: must have 1 to 64 characters: letters, digits, '.', '_' and '-'")


def _check_owner(folder: Path, properties: QuorumProperties, node_id: NodeId, voters: tuple[NodeId, ...]) -> None:
    if properties.node_id is not None and properties.node_id != node_id:
        raise DataFolderError(
            f"{folder}: this is the data folder of controller {properties.node_id}, not of controller {node_id}"
        )
    if not voters and properties.state is FolderState.NEW:
        raise DataFolderError(
            f"{folder}: a controller of a new quorum needs controller.quorum.voters. To join a running one, format an "
            "empty folder with `klamm node format join --config FILE`"
        )
    if properties.node_id is None:
        return
    if properties.voters != voters and not properties.directory_id and not properties.follows_log:
        raise DataFolderError(
            f"{folder / MARKER}: the voters of this quorum are {list(properties.voters)}, but controller.quorum.voters "
            f"lists {list(voters)}. Correct the list; to change the quorum, use `klamm controller add` and `remove`"
        )


def write_marker(disk: DurableFiles, folder: Path, properties: QuorumProperties) -> None:
    """Returns once the marker is on disk."""
    disk.replace(folder / MARKER, _encode_marker(properties))


def _encode_marker(properties: QuorumProperties) -> bytes:
    lines = {
        "version": _MARKER_VERSION,
        "quorum.id": properties.quorum_id,
        "state": properties.state.value,
        "learner.id": str(properties.learner_id),
        "node.id": "" if properties.node_id is None else str(properties.node_id),
        "voters": _text(properties.voters),
    }
    if properties.heard is not None:
        lines["heard"] = _text(properties.heard)
    if properties.directory_id:
        lines["directory.id"] = properties.directory_id.hex()
    if properties.follows_log:
        lines["follows.log"] = "true"
    return encode_properties(lines)


def read_marker(disk: DurableFiles, folder: Path) -> QuorumProperties | None:
    """Returns None if there is none.

    :raises DataFolderError: it is damaged, or has another format
    """
    path = folder / MARKER
    data = read_or_refuse(disk, path)
    if data is None:
        return None
    lines = decode_properties(data, path, WAY_OUT)
    try:
        if lines["version"] != _MARKER_VERSION:
            raise FolderFormatError(f"{folder} {UNKNOWN_FORMAT}")
        return QuorumProperties(
            quorum_id=lines["quorum.id"],
            state=FolderState(lines["state"]),
            learner_id=int(lines["learner.id"]),
            node_id=NodeId(int(lines["node.id"])) if lines["node.id"] else None,
            voters=_ids(lines["voters"]),
            heard=_ids(lines["heard"]) if "heard" in lines else None,
            directory_id=bytes.fromhex(lines.get("directory.id", "")),
            follows_log="follows.log" in lines,
        )
    except (KeyError, ValueError) as error:
        raise DataFolderError(f"{path}: the file is not valid ({error!r}). {WAY_OUT}") from None


def _text(node_ids: Collection[NodeId]) -> str:
    return ",".join(map(str, node_ids))


def _ids(text: str) -> tuple[NodeId, ...]:
    return tuple(NodeId(int(node_id)) for node_id in text.split(",") if node_id)
