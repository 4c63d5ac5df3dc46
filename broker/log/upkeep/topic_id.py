"""Gives a log the topic id that it has lost (rule 40)."""

from ....proto.identifiers import TopicId
from ..formats.state_file import Doubt
from ..formats.text_files import PARTITION_METADATA, restore_topic_id
from ..partition_log import PartitionLog


def adopt_topic_id(log: PartitionLog, topic_id: TopicId, *, is_presumed: bool = False) -> None:
    """Sets the log's topic id to the one in the cluster's metadata.

    :raises KafkaStorageError: the disk failed.
    """
    storage = log.storage
    stored = log.state.stored
    doubt = max(stored.doubt, Doubt.PRESUMED_ID) if is_presumed else stored.doubt
    try:
        # The summaries have the old id, so recovery would assign their segments to another topic.
        for segment in log.segments:
            segment.remove_summary()
        storage.file_system.sync_folder(storage.directory)
        log.state.store(stored._replace(topic_id=topic_id, doubt=doubt))
        restore_topic_id(storage.file_system, storage.directory, topic_id)
    except OSError as error:
        raise log.lost_files.error("cannot write the topic id", error) from error
    log.summaries.write_missing()
    storage.note_rebuilt(f"{storage.directory}/{PARTITION_METADATA} is damaged", "the cluster's metadata")
