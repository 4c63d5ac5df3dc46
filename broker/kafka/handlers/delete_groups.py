"""DeleteGroups (key 42), versions 0 to 3: removes groups without members, and their offsets (KIP-229).

0    throttle time
2    flexible
3    error messages
"""

from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.delete_groups import DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse
from .shared.fields import error_message


async def handle(request: DeleteGroupsRequest, context: RequestContext) -> DeleteGroupsResponse:
    """Returns an error code for each group. A group that is named twice is answered once."""
    names = tuple(dict.fromkeys(request.groups_names))
    errors = await context.groups.delete_groups(names)
    return DeleteGroupsResponse(
        throttle_time=NO_THROTTLE,
        results=tuple(
            DeletableGroupResult(group_id=name, error_code=error, error_message=error_message(error))
            for name, error in zip(names, errors, strict=True)
        ),
    )
