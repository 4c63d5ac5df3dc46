"""InitProducerId (key 22), versions 0 to 5. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class InitProducerIdRequest:
    __slots__ = ()

    transactional_id: str | None
    transaction_timeout: timedelta
    producer_id: int = -1  # versions 3 to 5
    producer_epoch: int = -1  # versions 3 to 5


@dataclass(slots=True)
class InitProducerIdResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    producer_epoch: int
    producer_id: int = -1
