"""AddPartitionsToTxn (key 24), versions 0 to 5. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class AddPartitionsToTxnRequest:
    __slots__ = ()

    transactions: tuple[RequestAddPartitionsToTxnTransaction, ...] = ()  # versions 4 to 5
    v3_and_below_transactional_id: str = ""  # versions 0 to 3
    v3_and_below_producer_id: int = 0  # versions 0 to 3
    v3_and_below_producer_epoch: int = 0  # versions 0 to 3
    v3_and_below_topics: tuple[RequestAddPartitionsToTxnTopic, ...] = ()  # versions 0 to 3


class RequestAddPartitionsToTxnTransaction:
    __slots__ = ()

    transactional_id: str
    producer_id: int
    producer_epoch: int
    verify_only: bool
    topics: tuple[RequestAddPartitionsToTxnTopic, ...]


class RequestAddPartitionsToTxnTopic:
    __slots__ = ()

    name: str
    partitions: tuple[int, ...]


@dataclass(slots=True)
class AddPartitionsToTxnResponse:
    throttle_time: timedelta
    error_code: ErrorCode  # versions 4 to 5
    results_by_transaction: tuple[AddPartitionsToTxnResult, ...]  # versions 4 to 5
    results_by_topic_v3_and_below: tuple[AddPartitionsToTxnTopicResult, ...] = ()  # versions 0 to 3


@dataclass(slots=True)
class AddPartitionsToTxnResult:
    transactional_id: str
    topic_results: tuple[AddPartitionsToTxnTopicResult, ...]


@dataclass(slots=True)
class AddPartitionsToTxnTopicResult:
    name: str
    results_by_partition: tuple[AddPartitionsToTxnPartitionResult, ...]


@dataclass(slots=True)
class AddPartitionsToTxnPartitionResult:
    partition_index: int
    partition_error_code: ErrorCode
