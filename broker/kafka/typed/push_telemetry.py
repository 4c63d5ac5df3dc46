"""PushTelemetry (key 72), version 0. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class PushTelemetryRequest:
    __slots__ = ()

    client_instance_id: UUID | None
    subscription_id: int
    terminating: bool
    compression_type: int
    metrics: bytes


@dataclass(slots=True)
class PushTelemetryResponse:
    throttle_time: timedelta
    error_code: ErrorCode
