"""DescribeCluster (key 60), versions 0 to 2. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class DescribeClusterRequest:
    __slots__ = ()

    include_cluster_authorized_operations: bool
    endpoint_type: int = 1  # versions 1 to 2
    include_fenced_brokers: bool = False  # version 2


@dataclass(slots=True)
class DescribeClusterResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    cluster_id: str
    brokers: tuple[DescribeClusterBroker, ...]
    error_message: str | None = None
    endpoint_type: int = 1  # versions 1 to 2
    controller_id: int = -1
    cluster_authorized_operations: int = -2147483648


@dataclass(slots=True)
class DescribeClusterBroker:
    broker_id: int
    host: str
    port: int
    is_fenced: bool  # version 2
    rack: str | None = None
