"""Serves forwarded appends and reads from the partitions that this broker leads. It checks no permissions."""

from typing import Final

from ...node.process.time_slice import TimeSlice
from ...proto.errors import InvalidRecordError, OffsetOutOfRangeError, error_for
from ...proto.forwarding_pb2 import ForwardedRead, ForwardedRequest, ForwardedResponse
from ...proto.identifiers import USUAL_BATCH_BYTES_MAX, Offset, TopicPartition, optional_topic_id
from ...proto.records.aborted_batches import AbortedBatches
from ...proto.records.batch import RecordBatchHeader, batches
from ...proto.records.visibility import is_for_readers
from ...proto.records_pb2 import ReadRequest, ReadResponse
from ..bucket.downloading import Requester
from ..replication.partition_request import ACKS_ALL, Fetch, FetchOutcome, PartitionFetch, PartitionProduce
from ..replication.replica_manager import ReplicaManager
from .decoding import BatchCache, IndexedBatch
from .service import Held

RECORD_OVERHEAD_BYTES: Final = 40
"""What a record takes in a response besides its stored bytes and the name of its topic."""
_BYTES_AT_ONCE: Final = 4096
"""To look at the clock after each small record would cost as much as to decode it."""
_BYTES_PER_RECORD: Final = 1_024
"""How much of the log is read for each record that is asked for. The first batch is read in any case."""


class LeaderRequests:
    """One per broker. Its public methods are handlers of `ForwardingService`."""

    def __init__(self, replicas: ReplicaManager, cache: BatchCache) -> None:
        self._replicas = replicas
        self._cache = cache

    async def append(self, request: ForwardedRequest, _: Held) -> ForwardedResponse:
        """Responds when all in-sync replicas have the batch."""
        asked = request.append.partition
        appender = self._replicas.appender
        batch = PartitionProduce(
            asked.topic, optional_topic_id(asked.topic_id), asked.partition, None, request.append.batch
        )
        if (memory := appender.wait_for_capacity([batch])) is not None:
            await memory
        (outcome,) = await appender.produce([batch], ACKS_ALL, request.append.timeout_ms)
        if outcome.error:
            raise error_for(outcome.error, outcome.record_errors[0][1] if outcome.record_errors else outcome.message)
        if request.append.flush and (partition := self._replicas.partitions.get(asked.topic, asked.partition)):
            await partition.log.flush(is_awaited=True)
        return ForwardedResponse(base_offset=outcome.base_offset or 0)

    async def wait(self, request: ForwardedRequest, _: Held) -> ForwardedResponse:
        """Responds when there is something to read at the offset, or an error, or when the time is up."""
        asked = request.wait.request
        reader = self._replicas.reader
        fetch = _fetch_of(asked, asked.offset, 0, asked.max_wait_ms)
        outcomes = reader.read(fetch, requester=requester_of(request))
        if (waiting := reader.wait_for_records(fetch, outcomes)) is not None:
            await waiting
        return ForwardedResponse()

    async def read(self, request: ForwardedRequest, _: Held) -> ForwardedResponse:
        """Responds with what is there now. The first record is sent even if it is larger than `max_bytes`."""
        asked = request.read.request
        max_bytes = request.read.max_bytes
        offset = asked.offset if asked.offset >= 0 else await self._look_up(asked)
        fetch = _fetch_of(asked, offset, min(max_bytes, asked.max_records * _BYTES_PER_RECORD), 0)
        outcome = await self._fetch(fetch, requester_of(request))
        response = ForwardedResponse()
        response.read.next_offset = offset
        response.read.end_offset = (outcome.last_stable_offset if asked.read_committed else outcome.high_watermark) or 0
        page = _Page(request.read, response.read)
        large = self._replicas.large_responses
        if len(outcome.records) > USUAL_BATCH_BYTES_MAX:  # other reads begin while this one decodes
            large.hold(page, len(outcome.records), lambda: None)
        try:
            await self._decode(request.read, outcome, page)
        except InvalidRecordError:
            if not response.read.records:  # otherwise the next request begins there, and gets the error
                raise
        finally:
            large.release(page)
        response.too_large_bytes = page.too_large_bytes
        response.retry_offsets.extend(page.retry_offsets)
        return response

    async def _look_up(self, asked: ReadRequest) -> int:
        partition = TopicPartition(asked.topic, asked.partition)
        outcome = await self._replicas.list_offset(partition, asked.offset, None, asked.read_committed)
        if outcome.error:
            raise error_for(outcome.error, outcome.message)
        return outcome.offset or 0

    async def _fetch(self, fetch: Fetch, requester: Requester) -> FetchOutcome:
        reader = self._replicas.reader
        (outcome,) = reader.read(fetch, requester=requester)
        while (waiting := reader.wait_for_records(fetch, [outcome])) is not None:  # a confirmation, download or thread
            await waiting
            (outcome,) = reader.read(fetch, requester=requester)
            if not outcome.is_downloading and not outcome.deferred_bytes:
                break
        if outcome.error is OffsetOutOfRangeError.error_code:
            limits = f"it begins at {outcome.log_start_offset} and ends at {outcome.high_watermark}"
            raise OffsetOutOfRangeError(f"{outcome.message}: {limits}")
        if outcome.error:
            raise error_for(outcome.error, outcome.message)
        return outcome

    async def _decode(self, read: ForwardedRead, outcome: FetchOutcome, page: _Page) -> None:
        asked = read.request
        data = bytes(outcome.records)
        aborted = AbortedBatches((first, producer) for producer, first in outcome.aborted_transactions or ())
        for position, header in batches(data):
            is_aborted = aborted.include(data, position, header)
            if is_for_readers(header, is_aborted=is_aborted, with_retries=not read.hides_retries):
                batch = await self._cache.get(asked.topic, asked.partition, data, position, header)
                if batch.problem:
                    raise _undecodable(header.base_offset, header.last_offset, batch.problem)
                if not await page.add(batch, header):
                    return
            page.response.next_offset = max(page.response.next_offset, header.next_offset)
            await page.time_slice.pause()


def requester_of(request: ForwardedRequest) -> Requester:
    """Returns the client for which another broker has sent a request."""
    named = request.requester
    return Requester(named.owner, named.user, named.client_id)


class _Page:
    """A response that is being filled."""

    def __init__(self, read: ForwardedRead, response: ReadResponse) -> None:
        self._asked = read.request
        self._bytes_left = read.max_bytes
        self._record_bytes_max = read.record_bytes_max
        self.too_large_bytes = 0
        self.retry_offsets: Final[list[int]] = []
        self.response: Final = response
        self.time_slice: Final = TimeSlice()

    async def add(self, batch: IndexedBatch, header: RecordBatchHeader) -> bool:
        """Adds the records from the next offset on. Returns False if some did not fit."""
        records = self.response.records
        topic = self._asked.topic
        partition = self._asked.partition
        records_max = self._asked.max_records
        overhead_bytes = len(topic) + RECORD_OVERHEAD_BYTES
        pause_at_bytes = self._bytes_left - _BYTES_AT_ONCE
        count = len(records)
        has_retries = header.has_retries
        for place in batch.places(self.response.next_offset, header.last_offset):
            size = batch.size_at(place)
            self._bytes_left -= size + overhead_bytes
            if count and (count >= records_max or self._bytes_left < 0):
                return False
            if not count and 0 < self._record_bytes_max < size:
                self.too_large_bytes = size
                return False
            record = records.add(topic=topic, partition=partition)
            try:
                batch.decode(place, record)
            except InvalidRecordError as error:
                del records[-1]
                raise _undecodable(batch.offset_at(place), batch.offset_at(place), str(error)) from error
            count += 1
            if has_retries:
                self.retry_offsets.append(record.offset)
            self.response.next_offset = record.offset + 1
            if self._bytes_left < pause_at_bytes:
                pause_at_bytes = self._bytes_left - _BYTES_AT_ONCE
                await self.time_slice.pause()
        return True


def _undecodable(first_offset: int, last_offset: int, problem: str) -> InvalidRecordError:
    return InvalidRecordError(
        f"offsets {first_offset} to {last_offset} cannot be decoded: {problem}; to skip them, read from offset "
        f"{last_offset + 1}"
    )


def _fetch_of(asked: ReadRequest, offset: int, max_bytes: int, max_wait_ms: int) -> Fetch:
    partition = PartitionFetch(asked.topic, None, asked.partition, None, Offset(offset), max_bytes)
    return Fetch([partition], max_wait_ms, 1, max_bytes, asked.read_committed)
