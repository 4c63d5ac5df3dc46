"""CreateAcls (key 30), versions 0 to 3 (2 is flexible): adds access control entries. See `describe_acls.py`.

The controllers hold the rules (`controller/decisions/security.py`).
"""

from ....proto.command_pb2 import Command, CreateAclsCommand
from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.create_acls import AclCreationResult, CreateAclsRequest, CreateAclsResponse
from .shared.acls import entry_message
from .shared.fields import error_message

TIMEOUT_MS = 30_000
"""The request has no time-out of its own."""


async def handle(request: CreateAclsRequest, context: RequestContext) -> CreateAclsResponse:
    """Decides each entry by itself. Responds once this broker has them in its metadata."""
    count = len(request.creations)
    command = CreateAclsCommand(entries=map(entry_message, request.creations))
    response = await context.commands.submit(Command(create_acls=command), TIMEOUT_MS)
    if response.error_code:
        return _response([(ErrorCode.of(response.error_code), response.error_message)] * count)
    return _response([(ErrorCode.of(entry.error_code), entry.error_message) for entry in response.create_acls.entries])


def _response(outcomes: list[tuple[ErrorCode, str]]) -> CreateAclsResponse:
    return CreateAclsResponse(
        throttle_time=NO_THROTTLE,
        results=tuple(
            AclCreationResult(error_code=error, error_message=error_message(error, message))
            for error, message in outcomes
        ),
    )
