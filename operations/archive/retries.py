"""Keeps the retries of jobs apart from other records, in a backup and after a restore.

Only `RETRY_FLAG` on its batch makes a record a retry. Without it, consumers and other queues would get a new event.
"""

from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Final, NamedTuple

from ...client.admin import AsyncAdmin
from ...client.network.single_fetch import fetch_batches
from ...client.structs import ConsumerRecord, TopicInfo
from ...proto.errors import OffsetOutOfRangeError
from ...proto.identifiers import TopicPartition
from ...proto.records.batch import HEADER_SIZE, RETRY_FLAG, batches, parse_header, signed_batch
from ...proto.records.codec import DecodedRecord

_ATTEMPTS_HEADER: Final = "__delay.attempts"
"""The last header but one of every retry. Users forward headers, so other records can have it too."""
_FETCH_BYTES: Final = 4 << 20


class RetryRecord(ConsumerRecord):
    """A record from a batch with `RETRY_FLAG`."""

    __slots__ = ()


class Run(NamedTuple):
    """The records of one batch of a backup."""

    records: list[DecodedRecord]
    are_retries: bool


def with_retry_flag(batch: bytearray) -> bytearray:
    header = parse_header(batch)
    flagged = replace(header, attributes=header.attributes | RETRY_FLAG)
    return bytearray(signed_batch(flagged, bytes(batch[HEADER_SIZE:])))


async def with_retries_marked(
    admin: AsyncAdmin, topic: TopicInfo, records: AsyncIterator[ConsumerRecord]
) -> AsyncIterator[ConsumerRecord]:
    """Yields the records of a consumer, and each retry as a `RetryRecord`.

    A consumer does not show the flags of batches, so this reads those batches again that may have retries.
    """
    known: dict[int, tuple[int, set[int]]] = {}  # the last result of `_retries_from`, by partition
    async for record in records:
        headers = record.headers
        if len(headers) < 2 or headers[-2][0] != _ATTEMPTS_HEADER:
            yield record
            continue
        end, retries = known.get(record.partition, (0, set()))
        if record.offset >= end:
            _, retries = known[record.partition] = await _retries_from(admin, topic, record)
        yield RetryRecord(*record) if record.offset in retries else record


async def _retries_from(admin: AsyncAdmin, topic: TopicInfo, first: ConsumerRecord) -> tuple[int, set[int]]:
    """Returns how far one fetch from this record on reaches, and the offsets of the retries in it."""
    partition = TopicPartition(topic.name, first.partition)
    timeout_ms = admin._config.request_timeout_ms
    try:
        data = await fetch_batches(admin._client(), partition, topic.topic_id, first.offset, _FETCH_BYTES, timeout_ms)
    except OffsetOutOfRangeError:  # it has just been deleted. In doubt, a record must not be hidden
        return first.offset + 1, set()
    headers = [header for _, header in batches(data)]
    flagged = (header for header in headers if header.attributes & RETRY_FLAG)
    retries = {offset for header in flagged for offset in range(header.base_offset, header.next_offset)}
    return headers[-1].next_offset, retries
