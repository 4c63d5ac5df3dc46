"""An order in each kind of model, and its Avro schema."""

from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from enum import StrEnum
from typing import Any
from uuid import UUID

import msgspec
import pydantic


class State(StrEnum):
    PAID = "paid"


@dataclass
class Line:
    item: str
    size: tuple[int, int]


class ModelOrder(pydantic.BaseModel):
    id: UUID
    at: datetime
    price: Decimal
    state: State
    lines: list[Line]
    note: str | None = None


class StructOrder(msgspec.Struct):
    id: UUID
    at: datetime
    price: Decimal
    state: State
    lines: list[Line]
    note: str | None = None


@dataclass
class DataclassOrder:
    id: UUID
    at: datetime
    price: Decimal
    state: State
    lines: list[Line]
    note: str | None = None


def avro_record(name: str, **types: Any) -> dict[str, Any]:
    """Returns the schema of a record whose fields have these types."""
    return {"type": "record", "name": name, "fields": [{"name": field, "type": kind} for field, kind in types.items()]}


def order_of(kind: Any) -> Any:
    """Returns the order of `AVRO_CONTENT` as one of `ORDER_TYPES`."""
    return kind(**AVRO_CONTENT | {"state": State.PAID, "lines": [Line("tea", (2, 3))]})


ORDER_TYPES = (ModelOrder, StructOrder, DataclassOrder)
AVRO_ORDER = avro_record(
    "Order",
    id={"type": "string", "logicalType": "uuid"},
    at={"type": "long", "logicalType": "timestamp-micros"},
    price={"type": "bytes", "logicalType": "decimal", "precision": 8, "scale": 2},
    state={"type": "enum", "name": "State", "symbols": ["paid"]},
    lines={"type": "array", "items": avro_record("Line", item="string", size={"type": "array", "items": "int"})},
    note=["null", "string"],
)
AVRO_CONTENT = {
    "id": UUID(int=7),
    "at": datetime(2026, 1, 31, 12, 0, 0, 123456, UTC),
    "price": Decimal("1.50"),
    "state": "paid",
    "lines": [{"item": "tea", "size": [2, 3]}],
    "note": None,
}
JSON_CONTENT = AVRO_CONTENT | {"id": str(UUID(int=7)), "at": "2026-01-31T12:00:00.123456Z", "price": "1.50"}
