"""Where the records of a log lie: on which disk, in which segments, and in which leader epochs."""

from contextlib import suppress

from ....proto.identifiers import LeaderEpoch, Offset
from ..errors import CorruptFileError
from ..formats.epoch_cache import EpochEntry
from ..partition_log import PartitionLog
from ..segments.segment_age import SegmentAge
from ..segments.segment_search import locate
from ..storage.disk_gauge import DiskGauge


def gauge_of(log: PartitionLog) -> DiskGauge:
    """Returns the gauge of the directory that has the log now."""
    return log.disk


def epoch_entries(log: PartitionLog) -> tuple[EpochEntry, ...]:
    """Returns where each leader epoch begins."""
    return log.derived.epoch_cache.entries


def earliest_epoch(log: PartitionLog) -> LeaderEpoch | None:
    """Returns the oldest leader epoch that the log knows."""
    return log.derived.epoch_cache.earliest_epoch


def has_batches(log: PartitionLog) -> bool:
    """Returns True if any segment has a batch, even one below the log start."""
    return not log.segments.is_empty


def first_stored_offset(log: PartitionLog) -> Offset:
    """Returns where the first segment begins, which may be below the log start."""
    return log.segments.base_offset


def active_base_offset(log: PartitionLog) -> int:
    """Returns where the segment begins that takes the appends."""
    return log.segments.active.base_offset


def segment_end(log: PartitionLog, offset: int) -> int | None:
    """Returns where the segment with this offset ends, or None if that is the active one."""
    segment = log.segments.containing(offset)
    return None if segment is log.segments.active else log.segments.end_of(segment)


def segment_sizes(log: PartitionLog, offset: int) -> list[int]:
    """Returns the sizes of the segment with this offset, and of all later ones."""
    return [segment.size for segment in log.segments.from_offset(offset)]


def newest_timestamp_near(log: PartitionLog, offset: int) -> int:
    """Returns the largest timestamp in the segment with this offset; -1 if it has none."""
    return log.segments.containing(offset).largest[0]


def segment_ages(log: PartitionLog, offset: int = 0) -> list[SegmentAge]:
    """Describes the segment with this offset, and all later ones, as retention sees them."""
    segments = log.segments.from_offset(offset)
    ends = log.segments.ends(log.log_end_offset)[-len(segments) :]
    pairs = zip(segments, ends, strict=True)
    return [SegmentAge(end, segment.size, segment.largest[0], segment.modified_ms) for segment, end in pairs]


def estimated_bytes_from(log: PartitionLog, offset: int) -> int:
    """Returns the size of the batch with this offset and of all later ones. If that fails, its whole segment counts."""
    segments = log.segments.from_offset(offset)
    size_bytes = sum(segment.size for segment in segments)
    if offset >= log.segments.base_offset:
        with suppress(CorruptFileError, OSError):
            located = locate(segments[0], offset, log.has_gaps)
            size_bytes -= segments[0].size if located is None else located[0]
    return size_bytes
