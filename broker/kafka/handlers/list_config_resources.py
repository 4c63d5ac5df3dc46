"""ListConfigResources (key 74), versions 0 and 1: the names of all resources that have settings.

    0    only client metrics (KIP-714)
    1    any type (KIP-1142)

Only topics and brokers are listed, because loggers, client metrics and groups have no settings of their own here.
"""

from __future__ import annotations

from typing import Any, Final

from ....cluster.security.acls import Operation, ResourceType
from ....proto.errors import ErrorCode
from ....proto.metadata_pb2 import CONFIG_RESOURCE_BROKER, CONFIG_RESOURCE_TOPIC
from ..context import RequestContext
from ..messages import NO_THROTTLE, make
from .shared.topic_view import alive_brokers

_BROKER_LOGGER: Final = 8
_CLIENT_METRICS: Final = 16
_GROUP: Final = 32
_TYPES: Final = frozenset({CONFIG_RESOURCE_TOPIC, CONFIG_RESOURCE_BROKER, _BROKER_LOGGER, _CLIENT_METRICS, _GROUP})


def handle(request: Any, context: RequestContext) -> Any:
    """Lists the resources of the requested types, or of all types. An unknown type gets UNSUPPORTED_VERSION."""
    wanted = frozenset({_CLIENT_METRICS} if context.api_version == 0 else request.resource_types or _TYPES)
    image = context.broker.image()
    names = {
        CONFIG_RESOURCE_BROKER: [str(broker_id) for broker_id in alive_brokers(image, context.listener)],
        CONFIG_RESOURCE_TOPIC: sorted(image.topics),
    }
    error = ErrorCode.NONE if wanted <= _TYPES else ErrorCode.UNSUPPORTED_VERSION
    if not context.allows(Operation.DESCRIBE_CONFIGS, ResourceType.CLUSTER):
        error = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    return context.schema.ListConfigResourcesResponse(
        throttle_time=NO_THROTTLE,
        error_code=error,
        config_resources=tuple(
            make(context.schema.ConfigResource, resource_name=name, resource_type=kind)
            for kind in names
            if not error and kind in wanted
            for name in names[kind]
        ),
    )
