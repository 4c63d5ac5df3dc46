"""CreateDelegationToken (key 38), versions 0 to 3: always refused, see `shared/delegation_tokens.py`.

2    flexible
3    tokens for another user (KIP-373)
"""

from ....cluster.security.acls import USER_PREFIX, Operation, ResourceType
from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.create_delegation_token import (
    CreateDelegationTokenRequest,
    CreateDelegationTokenResponse,
)
from .shared.delegation_tokens import NO_TIME, token_error


def handle(request: CreateDelegationTokenRequest, context: RequestContext) -> CreateDelegationTokenResponse:
    """Responds with an error, and names the owner and the requester, as Kafka does."""
    requester_type, _, requester_name = context.client.principal.partition(":")
    owner_type = request.owner_principal_type or ""
    owner_name = request.owner_principal_name
    if not owner_name:
        owner_type, owner_name = requester_type, requester_name
    return CreateDelegationTokenResponse(
        error_code=_error(request, f"{owner_type}:{owner_name}", context),
        principal_type=owner_type,
        principal_name=owner_name,
        token_requester_principal_type=requester_type,
        token_requester_principal_name=requester_name,
        issue_timestamp=NO_TIME,
        expiry_timestamp=NO_TIME,
        max_timestamp=NO_TIME,
        token_id="",
        hmac=b"",
        throttle_time=NO_THROTTLE,
    )


def _error(request: CreateDelegationTokenRequest, owner: str, context: RequestContext) -> ErrorCode:
    """Returns the error. Kafka's brokers check the request before its controllers say that tokens are switched off."""
    error = token_error(context.client)
    if error is ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED:
        return error
    if owner != context.client.principal and not context.allows(Operation.CREATE_TOKENS, ResourceType.USER, owner):
        return ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED
    if any(f"{renewer.principal_type}:" != USER_PREFIX for renewer in request.renewers):
        return ErrorCode.INVALID_PRINCIPAL_TYPE
    return error
