"""PushTelemetry (key 72), version 0 (KIP-714): checks the request and discards its metrics, which nobody requested."""

from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.push_telemetry import PushTelemetryRequest, PushTelemetryResponse
from .shared.client_telemetry import COMPRESSION_TYPES, SUBSCRIPTION_ID, TELEMETRY_BYTES_MAX, is_client_instance_id


def handle(request: PushTelemetryRequest, context: RequestContext) -> PushTelemetryResponse:
    """Checks in the same order as Apache Kafka."""
    if not is_client_instance_id(request.client_instance_id):
        error = ErrorCode.INVALID_REQUEST
    elif request.subscription_id != SUBSCRIPTION_ID:
        error = ErrorCode.UNKNOWN_SUBSCRIPTION_ID
    elif request.compression_type not in (0, *COMPRESSION_TYPES):
        error = ErrorCode.UNSUPPORTED_COMPRESSION_TYPE
    elif len(request.metrics) > TELEMETRY_BYTES_MAX:
        error = ErrorCode.TELEMETRY_TOO_LARGE
    else:
        error = ErrorCode.NONE
    return PushTelemetryResponse(throttle_time=NO_THROTTLE, error_code=error)
