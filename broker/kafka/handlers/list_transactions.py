"""ListTransactions (key 66), versions 0 to 2: the transactional ids that this broker coordinates (KIP-664).

1    filter by duration (KIP-994)
2    filter by a regular expression (KIP-1152)
"""

from ....node.process.time_slice import TimeSlice
from ....proto.errors import ErrorCode
from ....proto.kafka_types import NO_TAGS, WireWriter
from ...groups.modern.topic_regex import InvalidTopicRegexError, TopicRegex
from ...transactions.requests import TransactionFilter, TransactionList
from ..context import RequestContext
from ..typed.list_transactions import ListTransactionsRequest


async def handle(request: ListTransactionsRequest, context: RequestContext) -> bytes:
    """Lists the ids that pass all filters. An empty filter accepts all of them."""
    listed = await _list(request, context)
    result = WireWriter(flexible=True)
    time_slice = TimeSlice()
    result.int32(0)  # throttle time
    result.int16(listed.error)
    result.array(listed.unknown_states, result.string)
    result.count(len(listed.transactions))
    for transaction in listed.transactions:
        result.string(transaction.transactional_id)
        result.int64(transaction.producer_id)
        result.string(transaction.state)
        result.tags(NO_TAGS)
        await time_slice.pause()
    result.tags(NO_TAGS)
    return result.getvalue()


async def _list(request: ListTransactionsRequest, context: RequestContext) -> TransactionList:
    duration_ms = request.duration_filter
    pattern = request.transactional_id_pattern
    try:
        return await context.transactions.list(
            TransactionFilter(
                states=request.state_filters,
                producer_ids=frozenset(request.producer_id_filters),
                running_longer_than_ms=None if duration_ms < 0 else duration_ms,
                matching=TopicRegex(pattern).matching if pattern else None,
            )
        )
    except InvalidTopicRegexError:
        return TransactionList(ErrorCode.INVALID_REGULAR_EXPRESSION)
