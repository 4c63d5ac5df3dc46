"""Logs on a fake disk, ready to use."""

from uuid import UUID

from harness.fake_file_system import FakeFileSystem
from harness.record_batches import record_batch
from klamm.broker.log.checkpoints.last_run import LastRun
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import AppendedBatch, PartitionLog
from klamm.broker.log.producers.producer_state import ProducerStates
from klamm.broker.log.recovery.loader import LogPlace
from klamm.broker.log.recovery.open_log import create_log, load_log
from klamm.broker.log.segments.descriptor_pool import DescriptorPool
from klamm.proto.identifiers import LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition
from klamm.proto.records.batch import batches, check_batch
from klamm.proto.records.transaction_marker import TransactionMarker

TOPIC_ID = UUID(int=7)
DIRECTORY = "/data/topic-0"
PLACE = LogPlace(TopicPartition("topic", 0), TOPIC_ID, DIRECTORY)
NOW_MS = 1_000_000
SMALL = LogConfig(segment_bytes=400, index_interval_bytes=100, segment_index_bytes=4096)


def new_log(disk: FakeFileSystem, config: LogConfig = SMALL, *, pool: DescriptorPool | None = None) -> PartitionLog:
    """An empty log."""
    return create_log(disk, pool or DescriptorPool(100), PLACE, config, NOW_MS)


def reopened(
    disk: FakeFileSystem,
    config: LogConfig = SMALL,
    *,
    clean: bool = False,
    recovery_point: int = 0,
    log_start_offset: int | None = None,
    kept_power: bool = False,
) -> PartitionLog:
    """The log as the next process opens it."""
    return load_log(
        disk,
        DescriptorPool(100),
        PLACE,
        config,
        LastRun(
            clean, Offset(recovery_point), None if log_start_offset is None else Offset(log_start_offset), kept_power
        ),
        now_ms=NOW_MS,
    )


async def flush_if_due(log: PartitionLog) -> None:
    """Does what the log's directory would do in the background."""
    while log.unsynced.is_due:
        await log._syncer.sync_once(log.unsynced, log.unsynced.take_due_target(), is_awaited=log.unsynced.is_awaited)


def expire(states: ProducerStates, monotonic_ms: int, expiration_ms: int) -> int:
    """Does a check for idle producers at once, in memory only. Returns how many were forgotten."""
    producer_ids = list(states)
    states.begin_check(monotonic_ms, expiration_ms)
    if states.find_idle(producer_ids, monotonic_ms):
        states.forget_expired(producer_ids)
    return len(producer_ids) - len(states)


def append(log: PartitionLog, *values: bytes, epoch: int = 0, timestamp: int = 1_000, **batch: int) -> AppendedBatch:
    """Appends one batch as a leader would."""
    return log.append_as_leader(
        record_batch(values or (b"value",), timestamps=timestamp, **batch),
        leader_epoch=LeaderEpoch(epoch),
        now_ms=NOW_MS,
    )


def write(
    log: PartitionLog, producer_id: int, *values: bytes, sequence: int = 0, epoch: int = 0, leader_epoch: int = 0
) -> AppendedBatch:
    """Appends one batch of a transaction."""
    return append(
        log,
        *values,
        epoch=leader_epoch,
        producer_id=producer_id,
        producer_epoch=epoch,
        base_sequence=sequence,
        transactional=True,
    )


def end(
    log: PartitionLog,
    producer_id: int,
    *,
    commits: bool = True,
    epoch: int = 0,
    coordinator_epoch: int = 0,
    decision: int = 0,
    version: int = 1,
    leader_epoch: int = 0,
) -> AppendedBatch:
    """Appends the marker that ends a transaction."""
    marker = TransactionMarker(
        ProducerId(producer_id), ProducerEpoch(epoch), LeaderEpoch(coordinator_epoch), commits, decision
    )
    return log.append_marker(marker, version, leader_epoch=LeaderEpoch(leader_epoch), now_ms=NOW_MS)


def content(log: PartitionLog, offset: int | None = None, end: int | None = None) -> bytes:
    """All batches from the log start (or `offset`) to the log end (or `end`), read in small steps."""
    offset = log.log_start_offset if offset is None else offset
    end_offset = log.log_end_offset if end is None else Offset(end)
    parts = []
    while offset < end_offset:
        part = log.read(Offset(offset), max_bytes=300, end_offset=end_offset)
        if not part:
            break
        parts.append(part)
        offset = offsets(part)[-1][1]
    return b"".join(parts)


def offsets(data: bytes) -> list[tuple[int, int]]:
    """(base offset, next offset) of each batch. The CRCs are checked."""
    found = []
    for position, _ in batches(data):
        header = check_batch(data, position)
        found.append((header.base_offset, header.next_offset))
    return found


def is_complete_below(log: PartitionLog, offset: int) -> bool:
    """Returns False if records below `offset` may be missing because later ones have replaced them."""
    return offset >= log.compaction_marks.compacted_below
