"""AddOffsetsToTxn (key 25), versions 0 to 4. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class AddOffsetsToTxnRequest:
    __slots__ = ()

    transactional_id: str
    producer_id: int
    producer_epoch: int
    group_id: str


@dataclass(slots=True)
class AddOffsetsToTxnResponse:
    throttle_time: timedelta
    error_code: ErrorCode
