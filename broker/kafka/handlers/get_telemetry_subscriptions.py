"""GetTelemetrySubscriptions (key 71), version 0 (KIP-714): the broker subscribes to none of the clients' metrics."""

from datetime import timedelta
from uuid import uuid4

from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.get_telemetry_subscriptions import GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse
from .shared.client_telemetry import (
    COMPRESSION_TYPES,
    PUSH_INTERVAL_MS,
    SUBSCRIPTION_ID,
    TELEMETRY_BYTES_MAX,
    is_client_instance_id,
)


def handle(request: GetTelemetrySubscriptionsRequest, context: RequestContext) -> GetTelemetrySubscriptionsResponse:
    """Responds with an empty subscription, and gives the client an id if it has none."""
    known = request.client_instance_id
    client_instance_id = known if is_client_instance_id(known) else uuid4()
    return GetTelemetrySubscriptionsResponse(
        throttle_time=NO_THROTTLE,
        error_code=ErrorCode.NONE,
        client_instance_id=client_instance_id,
        subscription_id=SUBSCRIPTION_ID,
        accepted_compression_types=COMPRESSION_TYPES,
        push_interval=timedelta(milliseconds=PUSH_INTERVAL_MS),
        telemetry_max_bytes=TELEMETRY_BYTES_MAX,
        delta_temporality=True,
        requested_metrics=(),
    )
