"""Creates a log, or opens one that is on the disk."""

from collections.abc import Callable

from ....node.process.file_system import FileSystem
from ....proto.identifiers import Offset
from ..checkpoints.last_run import LastRun
from ..formats.epoch_cache import EpochCache
from ..formats.state_file import StoredState
from ..formats.text_files import write_topic_id
from ..log_config import LogConfig
from ..log_parts import LogParts
from ..log_start import LogStart
from ..partition_log import PartitionLog
from ..producers.aborted_transactions import AbortedTransactions
from ..producers.producer_snapshots import ProducerSnapshots
from ..producers.producer_state import ProducerStates
from ..segments.descriptor_pool import DescriptorPool
from ..segments.segment import Segment
from ..segments.segment_list import SegmentList
from ..storage.log_state import LogState
from ..storage.log_storage import LogStorage
from ..storage.rebuilt_files import RebuiltFiles
from .loader import LogLoader, LogPlace, Tail
from .log_files import LogFiles


def create_log(
    file_system: FileSystem,
    pool: DescriptorPool,
    place: LogPlace,
    config: LogConfig,
    now_ms: int,
    rebuilt: RebuiltFiles | None = None,
) -> PartitionLog:
    """Creates an empty log. It does not wait for the disk: the first flush syncs the topic id and the state file.

    :raises OSError: the disk failed.
    """
    file_system.make_folder(place.directory)
    write_topic_id(file_system, place.directory, place.topic_id)
    storage = LogStorage(place.topic_partition, place.directory, file_system, pool, rebuilt)
    # The generation begins at the time, so that files of an earlier log of this partition count as old ones.
    state = LogState(storage, StoredState(place.topic_id, place.topic_partition.partition, generation=now_ms))
    state.write(state.stored)
    segment = Segment(file_system, pool, place.directory, 0, config, now_ms)
    segment.create()
    end = Offset(0)
    rows = SegmentList([segment], end)
    snapshots = ProducerSnapshots(file_system, place.directory, [], storage.note_rebuilt)
    aborted = AbortedTransactions(file_system, place.directory, lambda _: (), storage.note_rebuilt)
    parts = LogParts(rows, EpochCache(), ProducerStates(), snapshots, aborted, LogStart(state), end, state)
    return PartitionLog(storage, config, parts)


def load_log(
    file_system: FileSystem,
    pool: DescriptorPool,
    place: LogPlace,
    config: LogConfig,
    last_run: LastRun,
    *,
    now_ms: int,
    rebuilt: RebuiltFiles | None = None,
    set_aside: Callable[[LogPlace, Tail], None] | None = None,
    files: LogFiles | None = None,
) -> PartitionLog:
    """Opens the log in `place.directory`. `set_aside` is called before records are truncated.

    :raises OSError: the disk failed.
    """
    storage = LogStorage(place.topic_partition, place.directory, file_system, pool, rebuilt)
    files = files or LogFiles(file_system, place.directory, place.topic_partition)
    loader = LogLoader(storage, place, config, last_run, now_ms, set_aside, files)
    parts = loader.load()
    if last_run.sync_may_have_failed and not loader.rewrite_tail(parts):
        files = LogFiles(file_system, place.directory, place.topic_partition)
        last_run = last_run._replace(sync_may_have_failed=False)
        shortening = parts.shortening
        parts = LogLoader(storage, place, config, last_run, now_ms, set_aside, files).load()
        parts = parts._replace(shortening=parts.shortening or shortening)
    log = PartitionLog(storage, config, parts)
    log.damage.load(parts.damage)
    for segment in parts.segments:  # an open log knows its files by their first batches
        segment.learn_first_batch()
    log.summaries.write_missing()
    log.summaries.count_unsummarized()
    log.summaries.write_active_if_due(log.derived.producers)  # or a kill soon after means reading them again
    for segment in parts.segments:
        segment.unload_indexes()  # there may be thousands of unused logs
        segment.adopt(pool)
    return log
