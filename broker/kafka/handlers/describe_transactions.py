"""DescribeTransactions (key 65), version 0: producer, state and partitions of transactional ids (KIP-664)."""

import struct
from typing import Final

from ....node.process.time_slice import TimeSlice
from ....proto.kafka_types import NO_TAGS, WireWriter
from ...transactions.requests import TransactionDescription
from ..context import RequestContext
from ..typed.describe_transactions import (
    DescribeTransactionsRequest,
)
from .shared.fields import number

_NUMBERS: Final = struct.Struct(">iqqh")  # time-out, start, producer id, producer epoch


async def handle(request: DescribeTransactionsRequest, context: RequestContext) -> bytes:
    """Answers each id separately, in the order of the request. An id that is named twice is described once."""
    described = await context.transactions.describe(tuple(dict.fromkeys(request.transactional_ids)))
    result = WireWriter(flexible=True)
    time_slice = TimeSlice()
    result.int32(0)  # throttle time
    result.count(len(described))
    for transaction in described:
        _write(result, transaction)
        await time_slice.pause()
    result.tags(NO_TAGS)
    return result.getvalue()


def _write(result: WireWriter, transaction: TransactionDescription) -> None:
    topics: dict[str, list[int]] = {}
    for topic, partition, _ in transaction.partitions:
        topics.setdefault(topic, []).append(partition)
    result.int16(transaction.error)
    result.string(transaction.transactional_id)
    result.string(transaction.state)
    producer = transaction.producer_id, transaction.producer_epoch
    result.pack(_NUMBERS, transaction.timeout_ms, number(transaction.started_ms), *producer)
    result.count(len(topics))
    for topic, partitions in topics.items():
        result.string(topic)
        result.int32_array(partitions)
        result.tags(NO_TAGS)
    result.tags(NO_TAGS)
