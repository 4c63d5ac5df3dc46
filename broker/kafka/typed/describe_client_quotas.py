"""DescribeClientQuotas (key 48), versions 0 to 1. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class DescribeClientQuotasRequest:
    __slots__ = ()

    components: tuple[RequestComponentData, ...]
    strict: bool


class RequestComponentData:
    __slots__ = ()

    entity_type: str
    match_type: int
    match: str | None


@dataclass(slots=True)
class DescribeClientQuotasResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    error_message: str | None
    entries: tuple[EntryData, ...] | None


@dataclass(slots=True)
class EntryData:
    entity: tuple[EntityData, ...]
    values: tuple[ValueData, ...]


@dataclass(slots=True)
class ValueData:
    key: str
    value: float


@dataclass(slots=True)
class EntityData:
    entity_type: str
    entity_name: str | None
