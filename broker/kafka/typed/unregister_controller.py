"""UnregisterController (key 94), version 0. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class UnregisterControllerRequest:
    __slots__ = ()

    controller_id: int


@dataclass(slots=True)
class UnregisterControllerResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    error_message: str | None
