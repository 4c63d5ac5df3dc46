"""DescribeTransactions (key 65), version 0. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import datetime, timedelta

from ....proto.errors import ErrorCode


class DescribeTransactionsRequest:
    __slots__ = ()

    transactional_ids: tuple[str, ...]


@dataclass(slots=True)
class DescribeTransactionsResponse:
    throttle_time: timedelta
    transaction_states: tuple[TransactionState, ...]


@dataclass(slots=True)
class TransactionState:
    error_code: ErrorCode
    transactional_id: str
    transaction_state: str
    transaction_timeout: timedelta
    transaction_start_time: datetime
    producer_id: int
    producer_epoch: int
    topics: tuple[TopicData, ...]


@dataclass(slots=True)
class TopicData:
    topic: str
    partitions: tuple[int, ...] = ()
