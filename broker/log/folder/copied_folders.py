"""Sets aside the folders of a log directory that somebody has copied or renamed (rule 40).

The batches in such a folder are intact, so no later check would notice, and the longest log would win the next
election. A folder that is the only one with its topic id, under another topic's name, is left to `replication/`, which
knows the cluster's metadata.
"""

import logging
from collections import defaultdict
from collections.abc import Iterable, Mapping
from uuid import uuid4

from ....node.process.file_system import FileSystem
from ....proto.identifiers import TopicId, TopicPartition
from ..checkpoints.offset_checkpoints import CheckpointedOffsets
from ..formats.folder_names import stray_name
from ..integrity.start_table import FolderFacts, Verdict, decide
from .folder_scan import FoundLog

logger = logging.getLogger(__name__)


def sort_out_folders(
    file_system: FileSystem, found_logs: Iterable[FoundLog], known: CheckpointedOffsets, topics: Mapping[TopicId, str]
) -> tuple[list[FoundLog], dict[TopicPartition, str]]:
    """Returns the logs to load, and for each folder that was set aside a clause that says why.

    `topics` has the names that the broker's checkpoints know.

    :raises OSError: the disk failed.
    """

    def standing(log: FoundLog) -> tuple[bool, bool, bool, bool]:
        name = log.topic_partition
        is_own = log.files.partition() == name.partition
        return is_own, known.is_about(name, log.topic_id), name in known.facts, name in known.recovery_points

    claims = defaultdict[tuple[TopicId, int], list[FoundLog]](list)
    for log in found_logs:
        claims[log.topic_id, log.files.partition()].append(log)
    kept = []
    lost = {}
    for (topic_id, partition), logs in claims.items():
        for log in logs:
            name = log.topic_partition
            rivals = [other for other in logs if other is not log and standing(other) >= standing(log)]
            facts = FolderFacts(names_other_partition=partition != name.partition, has_rival=bool(rivals))
            if decide(facts) is Verdict.TRUST:
                kept.append(log)
                continue
            owner = TopicPartition(topics.get(topic_id, name.topic), partition)
            other = rivals[0].topic_partition if owner == name else owner
            lost[name] = f"its folder had the log of {other}, and was set aside"
            folder = log.directory.rpartition("/")[0]
            aside = f"{folder}/{stray_name(owner, uuid4().hex)}"
            logger.error("foreign_folder_set_aside path=%s now=%s reason=%s", log.directory, aside, lost[name])
            file_system.replace(log.directory, aside)
            file_system.sync_folder(folder)
    return kept, lost
