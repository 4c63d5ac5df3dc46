"""AlterConfigs (key 33), versions 0 to 2 (flexible): replaces all settings of a resource. Not for loggers.

A key that the request does not name is unset, unless it is one of Klamm's marks. The successor is
IncrementalAlterConfigs (KIP-339). The controllers hold the rules (`controller/decisions/configs.py`).
"""

from ....proto.command_pb2 import AlterableConfig, AlterConfigsResource
from ....proto.metadata_pb2 import ConfigResourceType
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.alter_configs import (
    AlterConfigsRequest,
    AlterConfigsResourceResponse,
    AlterConfigsResponse,
)
from .shared.config_changes import alter
from .shared.fields import error_message


async def handle(request: AlterConfigsRequest, context: RequestContext) -> AlterConfigsResponse:
    """Changes each resource completely or not at all. Responds once this broker has applied the changes."""
    resources = [
        AlterConfigsResource(
            resource_type=ConfigResourceType.ValueType(resource.resource_type),
            resource_name=resource.resource_name,
            configs=[AlterableConfig(name=config.name, value=config.value) for config in resource.configs],
            replace=True,
        )
        for resource in request.resources
    ]
    outcomes = await alter(context, resources, validate_only=request.validate_only)
    responses = tuple(
        AlterConfigsResourceResponse(
            error_code=error,
            error_message=error_message(error, message),
            resource_type=resource.resource_type,
            resource_name=resource.resource_name,
        )
        for resource, (error, message) in zip(resources, outcomes, strict=True)
    )
    return AlterConfigsResponse(throttle_time=NO_THROTTLE, responses=responses)
