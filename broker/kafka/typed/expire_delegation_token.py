"""ExpireDelegationToken (key 40), versions 0 to 2. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import datetime, timedelta

from ....proto.errors import ErrorCode


class ExpireDelegationTokenRequest:
    __slots__ = ()

    hmac: bytes
    expiry_time_period: timedelta


@dataclass(slots=True)
class ExpireDelegationTokenResponse:
    error_code: ErrorCode
    expiry_timestamp: datetime
    throttle_time: timedelta
