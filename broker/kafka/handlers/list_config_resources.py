"""ListConfigResources (key 74), versions 0 and 1: the names of all resources that have settings.

0    only subscriptions to client metrics (KIP-714), of which Klamm has none
1    any type (KIP-1142)
"""

from ....cluster.records import CONFIG_RESOURCE_CLIENT_METRICS
from ....cluster.security.acls import Operation, ResourceType
from ....proto.errors import ErrorCode
from ...settings.config_description import RESOURCE_TYPES
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.list_config_resources import ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse
from .shared.topic_view import alive_brokers


def handle(request: ListConfigResourcesRequest, context: RequestContext) -> ListConfigResourcesResponse:
    """Lists the resources of the requested types, or of all types. An unknown type gets UNSUPPORTED_VERSION."""
    wanted = frozenset(
        {CONFIG_RESOURCE_CLIENT_METRICS} if context.api_version == 0 else request.resource_types or RESOURCE_TYPES
    )
    image = context.broker.image()
    error = ErrorCode.NONE if wanted.issubset(RESOURCE_TYPES) else ErrorCode.UNSUPPORTED_VERSION
    if not context.allows(Operation.DESCRIBE_CONFIGS, ResourceType.CLUSTER):
        error = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    return ListConfigResourcesResponse(
        throttle_time=NO_THROTTLE,
        error_code=error,
        config_resources=tuple(
            ConfigResource(resource_name=name, resource_type=kind)
            for kind in RESOURCE_TYPES
            if not error and kind in wanted
            for name in context.broker.admin.configs.names(image, kind, alive_brokers(image, context.listener))
        ),
    )
