"""EndTxn (key 26), versions 0 to 5. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class EndTxnRequest:
    __slots__ = ()

    transactional_id: str
    producer_id: int
    producer_epoch: int
    committed: bool


@dataclass(slots=True)
class EndTxnResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    producer_id: int = -1  # version 5
    producer_epoch: int = -1  # version 5
