"""DescribeAcls (key 29), versions 0 to 3: the access control entries that match a filter.

    1    names may be prefixes (KIP-290); version 0 sees and changes only entries with literal names
    2    flexible
    3    users as resources (KIP-373)

Without an authorizer the answer is SECURITY_DISABLED, from which tools learn at their start that there are no ACLs.
"""

from ....cluster.security.acls import AccessControlEntry, AccessControlFilter, Operation, PatternType, ResourceType
from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.describe_acls import AclDescription, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse
from .shared.acls import filter_message
from .shared.fields import error_message


def handle(request: DescribeAclsRequest, context: RequestContext) -> DescribeAclsResponse:
    """Answers from this broker's metadata."""
    if not context.broker.authorizer.enabled:
        return _response(ErrorCode.SECURITY_DISABLED)
    if not context.allows(Operation.DESCRIBE, ResourceType.CLUSTER):
        return _response(ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    try:
        wanted = AccessControlFilter.from_message(filter_message(request))
    except ValueError as error:
        return _response(ErrorCode.INVALID_REQUEST, str(error))
    by_resource: dict[tuple[ResourceType, str, PatternType], list[AccessControlEntry]] = {}
    for entry in context.broker.image().access_rules.matching(wanted):
        by_resource.setdefault((entry.resource_type, entry.name, entry.pattern_type), []).append(entry)
    resources = tuple(
        DescribeAclsResource(
            resource_type=resource_type,
            resource_name=name,
            pattern_type=pattern_type,
            acls=tuple(
                AclDescription(
                    principal=entry.principal,
                    host=entry.host,
                    operation=entry.operation,
                    permission_type=entry.permission,
                )
                for entry in entries
            ),
        )
        for (resource_type, name, pattern_type), entries in by_resource.items()
    )
    return _response(ErrorCode.NONE, resources=resources)


def _response(
    error: ErrorCode, message: str = "", resources: tuple[DescribeAclsResource, ...] = ()
) -> DescribeAclsResponse:
    return DescribeAclsResponse(
        throttle_time=NO_THROTTLE, error_code=error, error_message=error_message(error, message), resources=resources
    )
