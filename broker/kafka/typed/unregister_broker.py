"""UnregisterBroker (key 64), version 0. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class UnregisterBrokerRequest:
    __slots__ = ()

    broker_id: int


@dataclass(slots=True)
class UnregisterBrokerResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    error_message: str | None
