"""RenewDelegationToken (key 39), versions 0 to 2. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import datetime, timedelta

from ....proto.errors import ErrorCode


class RenewDelegationTokenRequest:
    __slots__ = ()

    hmac: bytes
    renew_period: timedelta


@dataclass(slots=True)
class RenewDelegationTokenResponse:
    error_code: ErrorCode
    expiry_timestamp: datetime
    throttle_time: timedelta
