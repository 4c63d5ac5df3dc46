"""IncrementalAlterConfigs (key 44), versions 0 and 1 (flexible): changes single settings (KIP-339).

The broker changes log levels itself (`membership/config_changes.py`). For topics, brokers and groups, the
controllers hold the rules (`controller/decisions/configs.py`).
"""

from __future__ import annotations

from typing import Any

from ....proto.command_pb2 import AlterableConfig, AlterConfigsResource
from ..context import RequestContext
from ..messages import NO_THROTTLE
from .shared.config_changes import alter


async def handle(request: Any, context: RequestContext) -> Any:
    """Changes each resource completely or not at all. Responds once this broker has applied the changes."""
    resources = [
        AlterConfigsResource(
            resource_type=resource.resource_type,
            resource_name=resource.resource_name,
            configs=[
                AlterableConfig(name=config.name, operation=config.config_operation, value=config.value)
                for config in resource.configs
            ],
        )
        for resource in request.resources
    ]
    responses = await alter(context, resources, validate_only=request.validate_only)
    return context.schema.IncrementalAlterConfigsResponse(throttle_time=NO_THROTTLE, responses=responses)
