"""DeleteAcls (key 31), versions 0 to 3 (2 is flexible): removes the entries that match filters.

See `describe_acls.py`.
"""

from collections.abc import Iterable

from ....proto.command_pb2 import Command, DeleteAclsCommand, DeletedAcls
from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.delete_acls import (
    DeleteAclsFilterResult,
    DeleteAclsMatchingAcl,
    DeleteAclsRequest,
    DeleteAclsResponse,
)
from .create_acls import TIMEOUT_MS
from .shared.acls import filter_message
from .shared.fields import error_message


async def handle(request: DeleteAclsRequest, context: RequestContext) -> DeleteAclsResponse:
    """Answers with the removed entries of each filter, once this broker's metadata have them no longer."""
    count = len(request.filters)
    command = DeleteAclsCommand(filters=map(filter_message, request.filters))
    response = await context.commands.submit(Command(delete_acls=command), TIMEOUT_MS)
    if response.error_code:
        return _response([_refused(ErrorCode.of(response.error_code), response.error_message)] * count)
    return _response(response.delete_acls.filters)


def _refused(error: ErrorCode, message: str = "") -> DeletedAcls:
    return DeletedAcls(error_code=error, error_message=message)


def _response(outcomes: Iterable[DeletedAcls]) -> DeleteAclsResponse:
    results = []
    for outcome in outcomes:
        error = ErrorCode.of(outcome.error_code)
        matching = tuple(
            DeleteAclsMatchingAcl(
                error_code=ErrorCode.NONE,
                error_message=None,
                resource_type=entry.resource_type,
                resource_name=entry.resource_name,
                pattern_type=entry.pattern_type,
                principal=entry.principal,
                host=entry.host,
                operation=entry.operation,
                permission_type=entry.permission,
            )
            for entry in outcome.entries
        )
        results.append(
            DeleteAclsFilterResult(
                error_code=error, error_message=error_message(error, outcome.error_message), matching_acls=matching
            )
        )
    return DeleteAclsResponse(throttle_time=NO_THROTTLE, filter_results=tuple(results))
