"""Finds the first record that waits for a group. The group's coordinator asks, and the partition's leader searches.

A lag alone does not show that anything waits: consumers commit the offset after their last record, so transaction
markers and aborted records behind it remain as a lag for ever.
"""

import logging
from collections import defaultdict
from collections.abc import Iterable
from typing import Final, NamedTuple

from ...base.background import run_together
from ...node.process.time_slice import TimeSlice
from ...proto.errors import KafkaError
from ...proto.forwarding_pb2 import ForwardedRequest, ForwardedResponse, RecordSearch, RecordSearches
from ...proto.identifiers import BrokerId, Offset
from ...proto.records.aborted_batches import AbortedBatches
from ...proto.records.batch import batches
from ...proto.records.visibility import is_for_readers
from ..log.errors import LargeBatchError
from ..log.partition_log import PartitionLog
from ..peers.links import Links, ask
from ..peers.service import Held
from ..replication.partitions import Partitions

logger = logging.getLogger(__name__)

LOG_END: Final = -1
"""A search that begins at this offset finds no record, and ends where the log ends now."""
STABLE_END: Final = -2
"""Like `LOG_END`, but the search ends at the last stable offset, beyond which `read_committed` cannot read."""
_FIRST_READ_BYTES: Final = 4 * 1024
"""Usually the first batch decides."""
_SECOND_READ_BYTES: Final = 256 * 1024
_SEARCHES_PER_REQUEST: Final = 500
_TIMEOUT_MS: Final = 10_000


class Place(NamedTuple):
    """Where a search begins, or where it has ended."""

    topic: str
    partition: int
    offset: int
    is_record: bool = False  # a record is known to wait here
    hides_retries: bool = False  # at the beginning of a search: only a queue waits for retries


class WaitingRecords:
    """Both sides of the search. Lives on the broker's event loop."""

    def __init__(self, partitions: Partitions, links: Links) -> None:
        self._partitions = partitions
        self._links = links

    async def search(self, starts: Iterable[Place]) -> dict[Place, Place]:
        """Returns where each search has ended. Those whose leaders give no answer are left out."""
        by_leader: dict[BrokerId, list[Place]] = defaultdict(list)
        time_slice = TimeSlice()
        for start in starts:
            topic = self._partitions.image.topics.get(start.topic)
            if topic is not None and start.partition < len(topic.partitions):
                leader = topic.partitions[start.partition].leader
                if leader is not None:
                    by_leader[leader].append(start)
            await time_slice.pause()

        ends: dict[Place, Place] = {}
        await run_together(*(self._ask(leader, places, ends) for leader, places in by_leader.items()))
        return ends

    async def handle(self, request: ForwardedRequest, _: Held) -> ForwardedResponse:
        """Serves the searches of a coordinator."""
        response = ForwardedResponse()
        time_slice = TimeSlice()
        for start in request.record_searches.searches:
            response.record_searches.searches.append(self._search_here(start))
            await time_slice.pause()
        return response

    async def _ask(self, leader: BrokerId, starts: list[Place], ends: dict[Place, Place]) -> None:
        time_slice = TimeSlice()
        for index in range(0, len(starts), _SEARCHES_PER_REQUEST):
            some = starts[index : index + _SEARCHES_PER_REQUEST]
            searches = RecordSearches(searches=[RecordSearch(**start._asdict()) for start in some])
            try:
                response = await ask(self._links.to(leader), ForwardedRequest(record_searches=searches), _TIMEOUT_MS)
            except KafkaError as error:
                logger.debug("record_search_failed leader=%d error=%s", leader, error)
                return
            for start, end in zip(some, response.record_searches.searches, strict=False):
                if end.offset >= 0:
                    ends[start] = Place(start.topic, start.partition, end.offset, end.is_record)
            await time_slice.pause()

    def _search_here(self, start: RecordSearch) -> RecordSearch:
        partition = self._partitions.get(start.topic, start.partition)
        if partition is None or partition.leader is None or partition.failure is not None:
            return RecordSearch(offset=-1)
        if start.offset == LOG_END:
            return RecordSearch(offset=partition.high_watermark)
        if start.offset == STABLE_END:
            return RecordSearch(offset=partition.last_stable_offset)
        offset = max(start.offset, partition.start_offset)
        is_still_there = start.is_record and offset == start.offset
        is_in_bucket = offset < partition.log.log_start_offset  # it is not worth a download
        if is_still_there or is_in_bucket:
            return RecordSearch(offset=offset, is_record=True)
        # Whatever lies behind an open transaction may still be aborted, and `transaction_watch.py` covers that wait.
        end_offset = partition.last_stable_offset
        offset, is_record = first_record(partition.log, offset, end_offset, with_retries=not start.hides_retries)
        return RecordSearch(offset=offset, is_record=is_record)


def first_record(log: PartitionLog, offset: int, end_offset: Offset, *, with_retries: bool = False) -> tuple[int, bool]:
    """Skips what is not for readers. Returns the offset reached, and whether a record is there.

    It reads only a limited amount, so a long run of those takes several calls.
    """
    for max_bytes in (_FIRST_READ_BYTES, _SECOND_READ_BYTES):
        if offset >= end_offset:
            break
        try:
            data = bytes(log.view(Offset(offset), max_bytes=max_bytes, end_offset=end_offset, large_bytes_max=0))
            headers = list(batches(data))
            if not headers:
                break
            transactions = log.aborted_transactions(Offset(offset), Offset(headers[-1][1].next_offset))
        except KafkaError, LargeBatchError:
            return offset, True  # consumers wait at damaged records too
        aborted = AbortedBatches((transaction.first_offset, transaction.producer_id) for transaction in transactions)
        for position, header in headers:
            if is_for_readers(header, is_aborted=aborted.include(data, position, header), with_retries=with_retries):
                return max(offset, header.base_offset), True
            offset = header.next_offset
    return offset, False
