"""WriteTxnMarkers (key 27), versions 0 to 2. Written by `make messages`; do not edit."""

from dataclasses import dataclass

from ....proto.errors import ErrorCode


class WriteTxnMarkersRequest:
    __slots__ = ()

    markers: tuple[RequestWritableTxnMarker, ...]


class RequestWritableTxnMarker:
    __slots__ = ()

    producer_id: int
    producer_epoch: int
    transaction_result: bool
    topics: tuple[RequestWritableTxnMarkerTopic, ...]
    coordinator_epoch: int
    transaction_version: int = 0  # version 2


class RequestWritableTxnMarkerTopic:
    __slots__ = ()

    name: str
    partition_indexes: tuple[int, ...]


@dataclass(slots=True)
class WriteTxnMarkersResponse:
    markers: tuple[WritableTxnMarkerResult, ...]


@dataclass(slots=True)
class WritableTxnMarkerResult:
    producer_id: int
    topics: tuple[WritableTxnMarkerTopicResult, ...]


@dataclass(slots=True)
class WritableTxnMarkerTopicResult:
    name: str
    partitions: tuple[WritableTxnMarkerPartitionResult, ...]


@dataclass(slots=True)
class WritableTxnMarkerPartitionResult:
    partition_index: int
    error_code: ErrorCode
