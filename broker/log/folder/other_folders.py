"""What the start of one log directory must know of the broker's other ones (rule 46).

A log's folder may have been moved from one to another, by an operator or just before a crash. Its line in the
checkpoints then counts where the folder is now: it says where the log starts, and how long it has to be.
"""

from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import fields
from typing import Any, NamedTuple

from ....node.process.file_system import FileSystem
from ....proto.identifiers import TopicPartition
from ..checkpoints.offset_checkpoints import CheckpointedOffsets, OffsetCheckpoints
from ..storage.rebuilt_files import RebuiltFiles
from .folder_scan import partition_folders


class FolderView(NamedTuple):
    """A directory before any log was loaded."""

    names: AbstractSet[TopicPartition]  # of the folders in it
    known: CheckpointedOffsets


def view_folder(file_system: FileSystem, folder: str) -> FolderView:
    """Reads what a folder holds, without changing anything.

    :raises OSError: the disk failed.
    """
    names = partition_folders(file_system, folder)
    return FolderView(names, OffsetCheckpoints(file_system, folder, RebuiltFiles()).read(clean=False))


def follow_moved_logs(
    known: CheckpointedOffsets, names: AbstractSet[TopicPartition], others: Sequence[FolderView]
) -> CheckpointedOffsets:
    """Returns the checkpoints of a directory that has the logs `names`: without the lines of logs that are in another
    one now, and with the lines of those that have come from there.
    """
    gone = {
        name
        for other in others
        for name in other.names - names
        if name not in known.facts or other.known.is_about(name, known.facts[name].topic_id)
    }
    unknown = names - known.facts.keys()
    # Only a line with a checksum has the topic id, which shows that it is about this log.
    come = {
        name: other.known for other in others for name in sorted(unknown - other.names) if name in other.known.facts
    }
    columns: dict[str, Mapping[TopicPartition, Any]] = {}
    for column in (field.name for field in fields(known)):
        own = {name: value for name, value in getattr(known, column).items() if name not in gone}
        columns[column] = own | {
            name: getattr(there, column)[name] for name, there in come.items() if name in getattr(there, column)
        }
    return CheckpointedOffsets(**columns)
