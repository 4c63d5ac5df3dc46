"""Publish: makes record batches of plain records, and appends them."""

import asyncio
import random
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from ...base.background import start_awaited
from ...cluster.image import TopicImage
from ...cluster.security.acls import Operation, ResourceType
from ...node.process.time_slice import TimeSlice
from ...proto.errors import (
    ErrorCode,
    InvalidRequestError,
    KafkaError,
    MessageSizeTooLargeError,
    RequestTimedOutError,
    TopicAuthorizationFailedError,
    UnknownTopicOrPartitionError,
    error_for,
)
from ...proto.identifiers import NONE_ID, TopicIdPartition
from ...proto.records.key_hash import partition_for_key
from ...proto.records_pb2 import NewRecord, Published, PublishRequest, PublishResponse
from ...transport.cancellation import end_tasks
from ..access.partitions import limit_wait
from ..peers.decoding import HEADERS_MAX
from ..peers.forwarder import Forwarder
from ..peers.routing import Retries
from .caller import Caller, check_topic_name

RECORDS_MAX: Final = 10_000
TIMEOUT_MS: Final = 30_000
HASHED_KEY_BYTES_MAX: Final = 64 * 1024
"""Hashing a key of this size blocks the event loop for some milliseconds."""
_BATCH_BYTES: Final = 1_000_000
"""Less than the default of max.message.bytes. For a topic with a lower limit it is halved until the batch fits."""
_PARTITIONS_AT_ONCE: Final = 64
_NAMED_PARTITIONS_MAX: Final = 10


def check_publish(caller: Caller, request: PublishRequest) -> None:
    """Checks a request to publish.

    :raises KafkaError: the request is not valid, or the client may not write to the topic now.
    """
    check_topic_name(request.topic)
    refusal = caller.view.partitions.produce_error(request.topic, None)
    if refusal is not None and refusal.error is ErrorCode.TOPIC_AUTHORIZATION_FAILED:
        raise TopicAuthorizationFailedError(
            caller.view.permissions.needs(Operation.WRITE, ResourceType.TOPIC, request.topic)
        )
    if refusal is not None:
        raise error_for(refusal.error, refusal.message)
    if not 0 < len(request.records) <= RECORDS_MAX:
        raise InvalidRequestError(f"the request has {len(request.records)} records; it must have 1 to {RECORDS_MAX}")
    if request.timeout_ms < 0:
        raise InvalidRequestError("timeout_ms must not be negative")


class Publication:
    """One request that has passed `check_publish`."""

    def __init__(self, forwarder: Forwarder, caller: Caller, request: PublishRequest, now_ms: int) -> None:
        self._forwarder = forwarder
        self._caller = caller
        self._request = request
        self._now_ms = now_ms
        self._time = Retries(limit_wait(request.timeout_ms or TIMEOUT_MS))
        self._time_slice = TimeSlice(has_records=True)
        self._response = PublishResponse()

    async def publish(self) -> PublishResponse:
        """Writes the records. Those that were not written have an error.

        :raises KafkaError: no record was written.
        """
        name = self._request.topic
        if name not in self._forwarder.image().topics and await self._caller.view.commands.create_missing([name]):
            needs = self._caller.view.permissions.needs(Operation.CREATE, ResourceType.TOPIC, name)
            raise TopicAuthorizationFailedError(f"{needs}, which does not exist")
        topic = await self._forwarder.find_topic(name)
        check_publish(self._caller, self._request)  # again, because a new topic may turn out to be an inbox or a ladder
        partitions = iter((await self._assign(topic)).items())
        count = min(len(topic.partitions), len(self._request.records), _PARTITIONS_AT_ONCE)
        if count == 1:
            await self._append_each(topic, partitions)
            return self._response
        tasks = [start_awaited(self._append_each(topic, partitions)) for _ in range(count)]
        try:
            await asyncio.gather(*tasks)
        finally:
            await end_tasks(*tasks)
        return self._response

    async def _assign(self, topic: TopicImage) -> dict[int, list[int]]:
        """Returns the indexes of the records for each partition.

        Those without a key share one, and so keep their order.
        """
        count = len(topic.partitions)
        keyless = random.choice(
            [partition.partition for partition in topic.partitions if partition.leader is not None] or [0]
        )
        places = defaultdict(list)
        for place, record in enumerate(self._request.records):
            _check_record(place, record, topic)
            partition = keyless
            if record.HasField("partition"):
                partition = record.partition
            elif record.HasField("key"):
                partition = partition_for_key(record.key, count)
            places[partition].append(place)
            self._response.records.add(partition=partition, offset=NONE_ID)
            await self._time_slice.pause()
        return places

    async def _append_each(self, topic: TopicImage, partitions: Iterator[tuple[int, list[int]]]) -> None:
        for partition, places in partitions:
            await self._append(topic, partition, places)

    async def _append(self, topic: TopicImage, partition: int, places: Sequence[int]) -> None:
        """Appends one batch after another, and none after one that has failed, which would change their order."""
        size_bytes_max = _BATCH_BYTES
        name = TopicIdPartition(topic.topic_id, partition)
        while places and self._time.left_ms:
            batch, count = await self._build(places, size_bytes_max)
            try:
                offset = await self._forwarder.append(name, batch, self._time.left_ms)
            except KafkaError as error:
                if isinstance(error, MessageSizeTooLargeError) and count > 1:
                    size_bytes_max = len(batch) // 2
                    continue
                self._fail(places[:count], error.error_code, str(error))
                self._fail(places[count:], ErrorCode.OPERATION_NOT_ATTEMPTED, "an earlier record has failed")
                return
            for number, place in enumerate(places[:count]):
                self._response.records[place].offset = offset + number
            places = places[count:]
        self._fail(places, ErrorCode.OPERATION_NOT_ATTEMPTED, "the time was up before the record's turn")

    async def _build(self, places: Sequence[int], size_bytes_max: int) -> tuple[bytearray, int]:
        """Returns a batch with the first of these records, and how many it has."""
        from ...proto.records.codec import build_batch, new_builder  # slow, and most brokers never need it

        builder = new_builder(size_bytes_max)
        count = 0
        for place in places:
            record = self._request.records[place]
            key = record.key if record.HasField("key") else None
            value = record.value if record.HasField("value") else None
            timestamp_ms = record.timestamp_ms if record.HasField("timestamp_ms") else self._now_ms
            headers = [(header.key, header.value if header.HasField("value") else None) for header in record.headers]
            if builder.append(count, timestamp_ms, key, value, headers) is None:
                break
            count += 1
            await self._time_slice.pause()
        return build_batch(builder, 0), count

    def _fail(self, places: Sequence[int], error: ErrorCode, message: str) -> None:
        for place in places:
            result = self._response.records[place]
            result.error_code = error
            result.error_message = message


def _check_record(place: int, record: NewRecord, topic: TopicImage) -> None:
    if not 0 <= record.partition < len(topic.partitions):
        known = f"the topic {topic.name} has the partitions 0 to {len(topic.partitions) - 1}"
        raise UnknownTopicOrPartitionError(f"record {place} names partition {record.partition}, but {known}")
    if record.timestamp_ms < 0:
        raise InvalidRequestError(f"record {place} has a negative timestamp")
    if len(record.headers) > HEADERS_MAX:
        raise InvalidRequestError(f"record {place} has more than {HEADERS_MAX} headers")
    if not record.HasField("partition") and len(record.key) > HASHED_KEY_BYTES_MAX:
        raise InvalidRequestError(f"the key of record {place} is too long to hash; name its partition")


def failure_of(results: Sequence[Published]) -> KafkaError | None:
    """Returns one error for the whole request, which says what is known. None if all records were written."""
    failed = [(place, published) for place, published in enumerate(results) if published.error_code]
    if not failed:
        return None
    unknown = [
        (place, published) for place, published in failed if published.error_code == RequestTimedOutError.error_code
    ]
    place, first = (unknown or failed)[0]
    cause = f"record {place}, for partition {first.partition}: {first.error_message}"
    if len(failed) == len(results):
        return error_for(first.error_code, cause if unknown else f"no record was written; {cause}")
    partitions = [str(number) for number in sorted({published.partition for _, published in failed})]
    named = ", ".join(partitions[:_NAMED_PARTITIONS_MAX]) + (" ..." if partitions[_NAMED_PARTITIONS_MAX:] else "")
    written = f"{len(results) - len(failed)} of {len(results)} records were written"
    advice = "set allow_partial to get a result for each record"
    return error_for(first.error_code, f"{written}; the others are for the partitions {named}; {cause}; {advice}")
