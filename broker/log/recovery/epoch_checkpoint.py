"""Reads a log's `leader-epoch-checkpoint` at a start, and makes it match the batches that recovery has kept."""

import logging
from collections.abc import Callable, Iterable, Sequence

from ....node.process.file_system import is_out_of_space
from ....proto.identifiers import Offset
from ..checkpoints.last_run import LastRun
from ..errors import CorruptFileError
from ..formats.epoch_cache import EpochCache
from ..formats.text_files import LEADER_EPOCH_CHECKPOINT, read_epochs, write_epochs
from ..segments.segment import Segment
from ..segments.segment_scan import IntactBatch, SegmentScan
from ..storage.log_storage import LogStorage
from .epoch_recovery import EpochRun, EpochVerdict, epochs_of

logger = logging.getLogger(__name__)


class EpochCheckpoint:
    """The file of one log during one start. All methods raise OSError if the disk fails."""

    def __init__(self, storage: LogStorage, last_run: LastRun) -> None:
        self._storage = storage
        self._last_run = last_run
        self._path = f"{storage.directory}/{LEADER_EPOCH_CHECKPOINT}"
        self._damage: CorruptFileError | None = None
        try:
            self.on_disk = tuple(read_epochs(storage.file_system, self._path) or ())
        except CorruptFileError as error:
            self.on_disk = ()
            self._damage = error
        self.cache = EpochCache(self.on_disk) if self.on_disk else None  # an empty file says nothing about the batches
        self.is_owed = False
        """True if the file differs from the result of `settle`, so that the next append must write it."""

    def settle(
        self, verdict: EpochVerdict, start: Offset, end: Offset, below: Callable[[int], EpochCache], *, is_synced: bool
    ) -> EpochCache:
        """Returns the epochs of a log from `start` to `end`. `below` returns those of the batches below an offset.

        If all records were deleted, the last epoch stays, as it does while the log is open. It tells a new leader
        whether this replica ends with the leader's history (rule 12).
        """
        cache = verdict.cache
        known = verdict.cache.entries
        if not known or start < known[0].start_offset:  # the log start was not in a checkpoint yet
            cache = below(known[0].start_offset if known else end)
            for entry in known:
                cache.assign(*entry)
        last = cache.latest_epoch
        noted = self._last_run.latest_epoch
        if start == end and noted is not None and noted.start_offset == end and (last is None or is_synced):
            last = noted.epoch  # no batch shows it
        cache.truncate_from_end(end)
        cache.truncate_from_start(start)
        if start == end > 0 and cache.latest_epoch is None and last is not None:
            cache.assign(last, end)
        entries = cache.entries
        had_power = self._last_run.clean or self._last_run.kept_power
        if self._damage is not None or (verdict.is_rebuilt and entries and had_power):
            self._storage.note_rebuilt(self._damage or f"{self._path} is missing or does not fit the batches")
        if is_synced and entries and entries == self.on_disk[:-1]:
            # A leader had not appended in its last epoch. The last broker to stop leads everything in that way, and a
            # sync for each log would take most of its start. Another start would remove that epoch again.
            self.is_owed = True
        elif entries != self.on_disk or self._damage is not None:
            try:
                write_epochs(self._storage.file_system, self._path, entries)
            except OSError as error:
                if not is_out_of_space(error):
                    raise
                logger.warning("epoch_checkpoint_left_for_later path=%s error=%s", self._path, error)
                self.is_owed = True
        return cache


def epochs_below(runs: Sequence[EpochRun], unread: Iterable[Segment], has_gaps: bool, limit: int) -> EpochCache:
    """Returns the epochs of the batches that begin below `limit`. A summary lacks those below the log start of its
    time, so their headers are read from the `unread` segments.
    """
    known = [run for run in runs if run.base_offset < limit]
    known_from = min(known[0].after if known else limit, limit)
    earlier: list[EpochRun] = []
    for segment in (segment for segment in unread if segment.base_offset < known_from):
        after = segment.base_offset
        scan = SegmentScan(segment.pread, segment.size, base_offset=after, end_offset=None, gaps=has_gaps)
        for header in (scanned.header for scanned in scan.run() if isinstance(scanned, IntactBatch)):
            if header.base_offset >= known_from:
                break
            if not earlier or header.partition_leader_epoch != earlier[-1].epoch:
                earlier.append(EpochRun(header.partition_leader_epoch, after, header.base_offset, header.next_offset))
            after = header.next_offset
            earlier[-1].extend_to(after)
    return epochs_of(earlier + known)
