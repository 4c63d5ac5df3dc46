"""Translates transaction errors into codes that the version of a request has."""

from typing import TYPE_CHECKING

from .....proto.errors import ErrorCode

if TYPE_CHECKING:
    from ...context import RequestContext


def known_error(error: ErrorCode, context: RequestContext, fenced_since: int) -> ErrorCode:
    """Returns the error as this version knows it.

    PRODUCER_FENCED is INVALID_PRODUCER_EPOCH in versions of an API before `fenced_since` (KIP-588).
    """
    if error is ErrorCode.PRODUCER_FENCED and context.api_version < fenced_since:
        return ErrorCode.INVALID_PRODUCER_EPOCH
    return error
