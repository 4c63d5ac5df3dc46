"""DescribeClientQuotas (key 48), versions 0 and 1 (flexible): quotas of users, client ids and addresses (KIP-546)."""

from collections.abc import Sequence
from typing import Final

from ....cluster.security.acls import Operation, ResourceType
from ....cluster.security.quotas import CLIENT_ID, IP, USER, QuotaEntity
from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.describe_client_quotas import (
    DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
    EntityData,
    EntryData,
    RequestComponentData,
    ValueData,
)
from .shared.fields import error_message

EXACT: Final = 0
DEFAULT: Final = 1
ANY: Final = 2
_TYPES: Final = (USER, CLIENT_ID, IP)


def handle(request: DescribeClientQuotasRequest, context: RequestContext) -> DescribeClientQuotasResponse:
    """Answers from this broker's metadata."""
    if not context.allows(Operation.DESCRIBE_CONFIGS, ResourceType.CLUSTER):
        return _response(ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    problem = _problem(request.components)
    if problem is not None:
        return _response(*problem)
    entries = tuple(
        EntryData(
            entity=tuple(EntityData(entity_type=kind, entity_name=name) for kind, name in entity),
            values=tuple(ValueData(key=key, value=limit) for key, limit in limits.items()),
        )
        for entity, limits in context.broker.image().quotas.items()
        if _matches(entity, request.components, strict=request.strict)
    )
    return _response(ErrorCode.NONE, entries=entries)


def _problem(components: Sequence[RequestComponentData]) -> tuple[ErrorCode, str] | None:
    """Returns the error of a filter that makes no sense."""
    types = [component.entity_type for component in components]
    unknown = next((kind for kind in types if kind not in _TYPES), None)
    if unknown is not None:
        return ErrorCode.UNSUPPORTED_VERSION, f"quotas are for {', '.join(_TYPES)}, not for {unknown[:80]!r}"
    if len(set(types)) < len(types):
        return ErrorCode.INVALID_REQUEST, "a filter names each type of entity once"
    if IP in types and len(types) > 1:
        return ErrorCode.INVALID_REQUEST, "a filter for addresses cannot be combined with users or client ids"
    for component in components:
        if component.match_type not in (EXACT, DEFAULT, ANY):
            return ErrorCode.INVALID_REQUEST, f"match type {component.match_type} is unknown"
        if (component.match is not None) != (component.match_type == EXACT):
            return ErrorCode.INVALID_REQUEST, "a name belongs to the match type for exact names, and to no other"
    return None


def _matches(entity: QuotaEntity, components: Sequence[RequestComponentData], *, strict: bool) -> bool:
    names = dict(entity)
    if strict and len(names) != len(components):
        return False
    return all(
        component.entity_type in names
        and (component.match_type == ANY or names[component.entity_type] == component.match)
        for component in components
    )


def _response(error: ErrorCode, message: str = "", entries: tuple[EntryData, ...] = ()) -> DescribeClientQuotasResponse:
    return DescribeClientQuotasResponse(
        throttle_time=NO_THROTTLE,
        error_code=error,
        error_message=error_message(error, message),
        entries=None if error else entries,
    )
