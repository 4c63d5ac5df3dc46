"""AlterClientQuotas (key 49), versions 0 to 1. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class AlterClientQuotasRequest:
    __slots__ = ()

    entries: tuple[RequestEntryData, ...]
    validate_only: bool


class RequestEntryData:
    __slots__ = ()

    entity: tuple[RequestEntityData, ...]
    ops: tuple[RequestOpData, ...]


class RequestOpData:
    __slots__ = ()

    key: str
    value: float
    remove: bool


class RequestEntityData:
    __slots__ = ()

    entity_type: str
    entity_name: str | None


@dataclass(slots=True)
class AlterClientQuotasResponse:
    throttle_time: timedelta
    entries: tuple[EntryData, ...]


@dataclass(slots=True)
class EntryData:
    error_code: ErrorCode
    error_message: str | None
    entity: tuple[EntityData, ...]


@dataclass(slots=True)
class EntityData:
    entity_type: str
    entity_name: str | None
