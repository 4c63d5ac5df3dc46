"""GetTelemetrySubscriptions (key 71), version 0. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class GetTelemetrySubscriptionsRequest:
    __slots__ = ()

    client_instance_id: UUID | None


@dataclass(slots=True)
class GetTelemetrySubscriptionsResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    client_instance_id: UUID | None
    subscription_id: int
    push_interval: timedelta
    telemetry_max_bytes: int
    delta_temporality: bool
    accepted_compression_types: tuple[int, ...] = ()
    requested_metrics: tuple[str, ...] = ()
