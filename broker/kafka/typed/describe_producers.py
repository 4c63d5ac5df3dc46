"""DescribeProducers (key 61), version 0. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class DescribeProducersRequest:
    __slots__ = ()

    topics: tuple[TopicRequest, ...]


class TopicRequest:
    __slots__ = ()

    name: str
    partition_indexes: tuple[int, ...]


@dataclass(slots=True)
class DescribeProducersResponse:
    throttle_time: timedelta
    topics: tuple[TopicResponse, ...]


@dataclass(slots=True)
class TopicResponse:
    name: str
    partitions: tuple[PartitionResponse, ...]


@dataclass(slots=True)
class PartitionResponse:
    partition_index: int
    error_code: ErrorCode
    active_producers: tuple[ProducerState, ...]
    error_message: str | None = None


@dataclass(slots=True)
class ProducerState:
    producer_id: int
    producer_epoch: int
    coordinator_epoch: int
    last_sequence: int = -1
    last_timestamp: int = -1
    current_txn_start_offset: int = -1
