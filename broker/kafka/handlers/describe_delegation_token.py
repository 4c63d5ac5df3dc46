"""DescribeDelegationToken (key 41), versions 0 to 3: always refused, see `shared/delegation_tokens.py`.

2    flexible
3    who has asked for each token (KIP-373)
"""

from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.describe_delegation_token import (
    DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse,
)
from .shared.delegation_tokens import token_error


def handle(request: DescribeDelegationTokenRequest, context: RequestContext) -> DescribeDelegationTokenResponse:
    """Responds with an error."""
    return DescribeDelegationTokenResponse(error_code=token_error(context.client), tokens=(), throttle_time=NO_THROTTLE)
