"""ListGroups (key 16), versions 0 to 5: the groups that this broker coordinates.

1    throttle time
3    flexible
4    filter by state, and the state of each (KIP-518)
5    filter by type, and the type of each (KIP-848)
"""

from collections.abc import Iterable
from enum import Enum
from typing import Final

from ...groups import group_request
from ...groups.group_request import GroupState, GroupType
from ..context import RequestContext
from ..typed.list_groups import ListedGroup, ListGroupsRequest
from .shared.groups_response import encode_each

_THROTTLE_VERSION: Final = 1
_FLEXIBLE: Final = 3


async def handle(request: ListGroupsRequest, context: RequestContext) -> bytes:
    """Lists the groups that pass the filters. An empty filter accepts all groups; one with only unknown names, none."""
    states = _words(request.states_filter, GroupState)
    types = _words(request.types_filter, GroupType)
    error, groups = await context.groups.list_groups(states, types)
    return await encode_each(
        groups,
        _group,
        version=context.api_version,
        flexible=context.api_version >= _FLEXIBLE,
        has_throttle_time=context.api_version >= _THROTTLE_VERSION,
        error=error,
    )


def _group(group: group_request.ListedGroup) -> ListedGroup:
    return ListedGroup(
        group_id=group.group_id,
        protocol_type=group.protocol_type,
        group_state=group.state.value,
        group_type=group.type.value,
    )


def _words(asked: Iterable[str], known: type[Enum]) -> tuple[str, ...]:
    """Returns the names in `asked`, spelled as in `known`.

    Their case does not matter, and unknown names stay unchanged.
    """
    spelled = {str(word.value).lower(): str(word.value) for word in known}
    return tuple(dict.fromkeys(spelled.get(word.strip().lower(), word) for word in asked))
