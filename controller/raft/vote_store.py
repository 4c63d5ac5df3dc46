"""The term of this node and its vote in that term, which Raft must never forget.

The file has Kafka's name, `quorum-state`. It is replaced as a whole and synced before any message that depends on it is
sent. A torn or missing file stops the node, because a node that forgot its vote may vote twice.
"""

from pathlib import Path

from ...proto.identifiers import NodeId
from .checked_properties import decode_properties, encode_properties
from .contract import WAY_OUT, DataFolderError
from .durable_files import DurableFiles, read_or_refuse, repair_file


class VoteStore:
    """Term and vote, on disk."""

    FILE_NAME = "quorum-state"

    def __init__(self, file_system: DurableFiles, path: Path, term: int, voted_for: NodeId | None) -> None:
        self._file_system = file_system
        self._path = path
        self.term = term
        self.voted_for = voted_for

    @classmethod
    def create(cls, file_system: DurableFiles, folder: Path) -> VoteStore:
        """Creates the file of a new node: term 0, no vote."""
        store = cls(file_system, folder / cls.FILE_NAME, 0, None)
        store.store(0, None)
        return store

    @classmethod
    def open(cls, file_system: DurableFiles, folder: Path) -> VoteStore:
        """Reads the file.

        :raises DataFolderError: it is missing, torn or corrupt
        """
        path = folder / cls.FILE_NAME
        data = read_or_refuse(file_system, path)
        if data is None:
            raise DataFolderError(
                f"{path}: the file is missing; without it, this controller could vote twice. {WAY_OUT}"
            )
        properties = decode_properties(data, path, WAY_OUT)
        try:
            voted_for = properties["voted.for"]
            return cls(file_system, path, int(properties["term"]), NodeId(int(voted_for)) if voted_for else None)
        except (KeyError, ValueError) as error:
            raise DataFolderError(f"{path}: the file is not valid ({error!r}). {WAY_OUT}") from None

    def store(self, term: int, voted_for: NodeId | None) -> None:
        """Returns once the term and the vote are on disk."""
        properties = _properties(term, voted_for)
        self._file_system.replace(self._path, encode_properties(properties))
        self.term = term
        self.voted_for = voted_for

    def repair(self) -> bool:
        """Writes the file again if it is damaged or missing. Returns True if it was."""
        return repair_file(self._file_system, self._path, encode_properties(_properties(self.term, self.voted_for)))


def _properties(term: int, voted_for: NodeId | None) -> dict[str, str]:
    return {"version": "1", "term": str(term), "voted.for": "" if voted_for is None else str(voted_for)}
