"""DescribeCluster (key 60), versions 0 to 2.

1    endpoint type (KIP-919): brokers or controllers; only controllers answer for controllers
2    fenced brokers (KIP-1073)
"""

from typing import Final

from ....cluster.security.acls import ResourceType
from ....proto.errors import ErrorCode
from ....proto.identifiers import NONE_ID
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.describe_cluster import DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse
from .shared.authorized_operations import NOT_ASKED, operations_of
from .shared.topic_view import alive_brokers, controller_id, endpoint_of

_BROKERS: Final = 1
_CONTROLLERS: Final = 2


def handle(request: DescribeClusterRequest, context: RequestContext) -> DescribeClusterResponse:
    """Describes the brokers in this broker's current metadata image."""
    endpoint_type = request.endpoint_type
    if endpoint_type != _BROKERS:
        return _refused(endpoint_type)
    image = context.broker.image()
    alive = alive_brokers(image, context.listener)
    shown = dict(alive)
    if request.include_fenced_brokers:
        for broker_id, broker in image.brokers.items():
            endpoint = endpoint_of(broker, context.listener)
            if endpoint is not None:
                shown[broker_id] = endpoint
    asked = request.include_cluster_authorized_operations
    return DescribeClusterResponse(
        throttle_time=NO_THROTTLE,
        error_code=ErrorCode.NONE,
        error_message=None,
        endpoint_type=_BROKERS,
        cluster_id=image.cluster_id or "",
        controller_id=controller_id(context.broker.broker_id, alive),
        brokers=tuple(
            DescribeClusterBroker(
                broker_id=broker_id,
                is_fenced=broker_id not in alive,
                host=endpoint.host,
                port=endpoint.port,
                rack=image.brokers[broker_id].rack,
            )
            for broker_id, endpoint in sorted(shown.items())
        ),
        cluster_authorized_operations=operations_of(context.permissions, ResourceType.CLUSTER) if asked else NOT_ASKED,
    )


def _refused(endpoint_type: int) -> DescribeClusterResponse:
    if endpoint_type == _CONTROLLERS:
        error, message = ErrorCode.MISMATCHED_ENDPOINT_TYPE, "The request was sent to an endpoint of type BROKER"
    else:
        error, message = ErrorCode.UNSUPPORTED_ENDPOINT_TYPE, f"Unsupported endpoint type {endpoint_type}"
    return DescribeClusterResponse(
        throttle_time=NO_THROTTLE,
        error_code=error,
        error_message=message,
        cluster_id="",
        controller_id=NONE_ID,
        brokers=(),
    )
