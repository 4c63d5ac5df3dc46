"""Alters settings for both AlterConfigs and IncrementalAlterConfigs."""

from collections.abc import Sequence
from typing import Final

from .....proto.command_pb2 import AlterConfigsResource, Command, IncrementalAlterConfigsCommand
from .....proto.errors import ErrorCode
from ...context import RequestContext

TIMEOUT_MS: Final = 30_000
"""The requests have no time-out of their own."""


async def alter(
    context: RequestContext, resources: Sequence[AlterConfigsResource], *, validate_only: bool
) -> list[tuple[ErrorCode, str]]:
    """Submits the changes, and returns an error and its message for each resource."""
    if not resources:
        return []
    command = IncrementalAlterConfigsCommand(resources=resources, validate_only=validate_only)
    response = await context.commands.submit(Command(incremental_alter_configs=command), TIMEOUT_MS)
    if response.error_code:
        return [(ErrorCode.of(response.error_code), response.error_message)] * len(resources)
    decided = response.incremental_alter_configs.resources
    return [(ErrorCode.of(outcome.error_code), outcome.error_message) for outcome in decided]
