"""ElectLeaders (key 43), versions 0 to 2. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class ElectLeadersRequest:
    __slots__ = ()

    election_type: int = 0  # versions 1 to 2
    topic_partitions: tuple[RequestTopicPartitions, ...] | None
    timeout: timedelta


class RequestTopicPartitions:
    __slots__ = ()

    topic: str
    partitions: tuple[int, ...]


@dataclass(slots=True)
class ElectLeadersResponse:
    throttle_time: timedelta
    error_code: ErrorCode  # versions 1 to 2
    replica_election_results: tuple[ReplicaElectionResult, ...]


@dataclass(slots=True)
class ReplicaElectionResult:
    topic: str
    partition_result: tuple[PartitionResult, ...]


@dataclass(slots=True)
class PartitionResult:
    partition_id: int
    error_code: ErrorCode
    error_message: str | None
