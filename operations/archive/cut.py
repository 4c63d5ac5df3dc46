"""The cut up to which a backup copies: the ends of all partitions and the offsets of all groups at one moment.

No transaction is half committed at that moment (rule B14), but some are open. Records that were committed after the
first record of an open transaction belong to the cut too. A consumer would wait for that transaction before it returns
them, so `committed_records` reads them instead.
"""

from collections import defaultdict, deque
from collections.abc import AsyncIterator, Callable, Iterable
from typing import Final, NamedTuple

from ...client.admin import AsyncAdmin
from ...client.network.single_fetch import fetch_batches
from ...client.structs import EARLIEST, ConsumerRecord, TopicInfo
from ...proto.cuts_pb2 import TakeCutRequest, TakeCutResponse
from ...proto.errors import OffsetOutOfRangeError
from ...proto.identifiers import NONE_ID, TopicPartition
from ...proto.records.batch import RecordBatchHeader, batches, check_stored_batch
from ...proto.records.codec import read_batch
from ...proto.records.transaction_marker import read_marker
from ...proto.records.visibility import is_for_readers
from .archive import consumer_record

_FETCH_BYTES: Final = 4 << 20


class LogCut(NamedTuple):
    """The part of one partition that a backup copies."""

    start: int
    stable: int
    """The first offset of the oldest transaction that was open, or else the end of the cut."""
    commits_end: int
    """A transaction counts only if its marker is before this offset."""
    end: int
    """The same, unless records outside of transactions are copied beyond the cut."""

    def since(self, offset: int) -> LogCut:
        """Returns what is left if the records before this offset are deleted."""
        start = min(offset, self.end)
        return self._replace(start=start, stable=max(start, self.stable))


Logs = dict[TopicPartition, LogCut]
"""Only the partitions that can be read."""


class Commits(NamedTuple):
    """What consumer groups have committed, as `Manifest.groups` and `Manifest.offset_metadata` hold it."""

    offsets: dict[str, list[tuple[str, int, int]]]
    metadata: dict[str, list[tuple[str, int, str]]]


async def take_cut(admin: AsyncAdmin) -> TakeCutResponse:
    """Asks the brokers for a cut.

    :raises KafkaError: they cannot take one now, or the user lacks Describe on the cluster
    """
    cut: TakeCutResponse = await admin._call("TakeCut", TakeCutRequest(), None)
    return cut


def logs_in(cut: TakeCutResponse, topics: Iterable[TopicInfo]) -> dict[str, Logs]:
    """Returns the cut of each topic. A partition that was created after it counts as empty."""
    noted = {(log.topic_id, log.partition): log for log in cut.partitions}
    by_topic: dict[str, Logs] = {}
    for topic in topics:
        logs = by_topic[topic.name] = {}
        for info in topic.partitions:
            partition = TopicPartition(topic.name, info.partition)
            log = noted.get((topic.topic_id.bytes, info.partition))
            if log is None:
                logs[partition] = LogCut(0, 0, 0, 0)
            elif log.end_offset != NONE_ID and info.leader is not None:
                logs[partition] = LogCut(log.start_offset, log.stable_offset, log.end_offset, log.end_offset)
    return by_topic


def commits_in(cut: TakeCutResponse, topics: Iterable[TopicInfo]) -> Commits:
    """Returns what consumer groups had committed in these topics."""
    names = {topic.topic_id.bytes: topic.name for topic in topics}
    commits = Commits({}, {})
    for group in cut.groups:
        rows = [row for row in group.offsets if row.topic_id in names]
        if rows:
            commits.offsets[group.group_id] = [(names[row.topic_id], row.partition, row.offset) for row in rows]
            commits.metadata[group.group_id] = [
                (names[row.topic_id], row.partition, row.metadata) for row in rows if row.metadata
            ]
    return commits


async def committed_records(
    admin: AsyncAdmin,
    topic: TopicInfo,
    partition: TopicPartition,
    wanted: range,
    log: LogCut,
    on_missed: Callable[[int], None],
) -> AsyncIterator[ConsumerRecord]:
    """Yields the records in `wanted` that were committed at the cut, without waiting for any transaction.

    :param on_missed: gets the number of offsets that were deleted before they could be read
    :raises KafkaError: the leader does not send them
    """
    if not wanted:
        return
    markers: defaultdict[int, deque[tuple[int, bool]]] = defaultdict(deque)  # offset and outcome, by producer id
    async for header, data in _batches(admin, topic, partition, range(wanted.start, log.commits_end), lambda _: None):
        if (marker := read_marker(data, header)) is not None:
            markers[marker.producer_id].append((header.base_offset, marker.commits))

    def is_committed(header: RecordBatchHeader) -> bool:
        later = markers[header.producer_id]
        while later and later[0][0] < header.base_offset:
            later.popleft()
        return bool(later) and later[0][1]

    async for header, data in _batches(admin, topic, partition, wanted, on_missed):
        if is_for_readers(header, with_retries=True) and (not header.is_transactional or is_committed(header)):
            for record in read_batch(data):
                if record.offset in wanted:
                    yield consumer_record(partition, header, record)


async def _batches(
    admin: AsyncAdmin, topic: TopicInfo, partition: TopicPartition, wanted: range, on_missed: Callable[[int], None]
) -> AsyncIterator[tuple[RecordBatchHeader, bytes]]:
    """Yields all batches that have offsets in `wanted`, also markers and those of open transactions."""
    offset = wanted.start
    while offset < wanted.stop:
        try:
            data = await _fetch(admin, topic, partition, offset)
        except OffsetOutOfRangeError:
            earliest = (await admin.list_offsets({partition: EARLIEST}))[partition]
            if earliest is None or earliest.offset <= offset:
                raise  # the log was truncated, which the next backup notices
            on_missed(min(earliest.offset, wanted.stop) - offset)
            offset = earliest.offset
            continue
        for position, header in batches(data):
            if header.base_offset < wanted.stop:
                check_stored_batch(data, position)
                yield header, data[position : position + header.size_bytes]
            offset = header.next_offset


async def _fetch(admin: AsyncAdmin, topic: TopicInfo, partition: TopicPartition, offset: int) -> bytes:
    """Returns at least one batch. The offset must be before the end of the log."""
    timeout_ms = admin._config.request_timeout_ms
    return await fetch_batches(admin._client(), partition, topic.topic_id, offset, _FETCH_BYTES, timeout_ms)
