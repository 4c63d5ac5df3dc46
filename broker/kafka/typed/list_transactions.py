"""ListTransactions (key 66), versions 0 to 2. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class ListTransactionsRequest:
    __slots__ = ()

    state_filters: tuple[str, ...]
    producer_id_filters: tuple[int, ...]
    duration_filter: int = -1  # versions 1 to 2
    transactional_id_pattern: str | None = None  # version 2


@dataclass(slots=True)
class ListTransactionsResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    transaction_states: tuple[TransactionState, ...]
    unknown_state_filters: tuple[str, ...] = ()


@dataclass(slots=True)
class TransactionState:
    transactional_id: str
    producer_id: int
    transaction_state: str
