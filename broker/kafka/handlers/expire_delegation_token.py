"""ExpireDelegationToken (key 40), versions 0 to 2: always refused, see `shared/delegation_tokens.py`.

2    flexible
"""

from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.expire_delegation_token import ExpireDelegationTokenRequest, ExpireDelegationTokenResponse
from .shared.delegation_tokens import NO_TIME, token_error


def handle(request: ExpireDelegationTokenRequest, context: RequestContext) -> ExpireDelegationTokenResponse:
    """Responds with an error."""
    return ExpireDelegationTokenResponse(
        error_code=token_error(context.client), expiry_timestamp=NO_TIME, throttle_time=NO_THROTTLE
    )
