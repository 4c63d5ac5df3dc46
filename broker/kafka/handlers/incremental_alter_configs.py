"""IncrementalAlterConfigs (key 44), versions 0 and 1 (flexible): changes single settings (KIP-339).

The broker changes log levels itself (`membership/config_changes.py`). For topics, brokers and groups, the
controllers hold the rules (`controller/decisions/configs.py`).
"""

from ....proto.command_pb2 import AlterableConfig, AlterConfigOperation, AlterConfigsResource
from ....proto.metadata_pb2 import ConfigResourceType
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.incremental_alter_configs import (
    AlterConfigsResourceResponse,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
)
from .shared.config_changes import alter
from .shared.fields import error_message


async def handle(request: IncrementalAlterConfigsRequest, context: RequestContext) -> IncrementalAlterConfigsResponse:
    """Changes each resource completely or not at all. Responds once this broker has applied the changes."""
    resources = [
        AlterConfigsResource(
            resource_type=ConfigResourceType.ValueType(resource.resource_type),
            resource_name=resource.resource_name,
            configs=[
                AlterableConfig(
                    name=config.name,
                    operation=AlterConfigOperation.ValueType(config.config_operation),
                    value=config.value,
                )
                for config in resource.configs
            ],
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
    return IncrementalAlterConfigsResponse(throttle_time=NO_THROTTLE, responses=responses)
