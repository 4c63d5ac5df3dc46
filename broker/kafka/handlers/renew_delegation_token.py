"""RenewDelegationToken (key 39), versions 0 to 2: always refused, see `shared/delegation_tokens.py`.

2    flexible
"""

from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.renew_delegation_token import RenewDelegationTokenRequest, RenewDelegationTokenResponse
from .shared.delegation_tokens import NO_TIME, token_error


def handle(request: RenewDelegationTokenRequest, context: RequestContext) -> RenewDelegationTokenResponse:
    """Responds with an error."""
    return RenewDelegationTokenResponse(
        error_code=token_error(context.client), expiry_timestamp=NO_TIME, throttle_time=NO_THROTTLE
    )
