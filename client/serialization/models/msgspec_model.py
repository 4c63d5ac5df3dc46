"""Structs, dataclasses and the other types of the standard library, through msgspec."""

from collections.abc import Iterator
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from functools import partial
from typing import Any, Final, get_origin, override
from uuid import UUID

import msgspec
from msgspec import inspect

from .model import DataModel, without_none
from .places import ClassShape, Every, Shape, places_of

_KEPT_CLASSES: Final = (bytes, bytearray, date, datetime, time, Decimal, UUID)
_SCALARS: Final[dict[type, type]] = {
    inspect.IntType: int,
    inspect.FloatType: float,
    inspect.DecimalType: Decimal,
    inspect.StrType: str,
    inspect.DateType: date,
    inspect.TimeType: time,
    inspect.DateTimeType: datetime,
    inspect.TimeDeltaType: timedelta,
}


class MsgspecModel(DataModel):
    """msgspec checks no types when it writes, so every value is read back."""

    def __init__(self, annotation: Any) -> None:
        super().__init__(annotation)
        self._type = without_none(annotation)
        self.encode = msgspec.json.Encoder().encode
        self.decode = self.from_json = msgspec.json.Decoder(annotation).decode
        self.json_schema()  # refuses a class that msgspec does not know, for which every record would be bad
        self.places = places_of(inspect.type_info(self._type), self.name, _shapes_of)

    @override
    def json_schema(self) -> dict[str, Any]:
        return msgspec.json.schema(self._type, schema_hook=_refuse)

    @override
    def to_python(self, value: Any) -> Any:
        return msgspec.to_builtins(value, builtin_types=_KEPT_CLASSES, str_keys=True)

    @override
    def from_python(self, content: Any) -> Any:
        return msgspec.convert(content, self._type, str_keys=True)


def _refuse(unknown: type) -> dict[str, Any]:
    raise TypeError(f"msgspec cannot read a {unknown.__name__}; make it a dataclass, or use a pydantic model")


def _shapes_of(kind: inspect.Type, is_discriminated: bool = False) -> Iterator[Shape]:
    match kind:
        case inspect.AnyType():
            yield Shape(is_any=True)
        case _ if type(kind) in _SCALARS:
            yield Shape(scalar=_SCALARS[type(kind)])
        case inspect.Metadata():
            yield from _shapes_of(kind.type, is_discriminated)
        case inspect.UnionType():
            structs = [member for member in kind.types if isinstance(member, inspect.StructType)]
            for member in kind.types:
                yield from _shapes_of(member, len(structs) > 1)
        case inspect.CollectionType():
            yield Shape(parts={Every.ITEM: kind.item_type})
        case inspect.TupleType():
            yield Shape(parts=dict(enumerate(kind.item_types)))
        case inspect.NamedTupleType():
            yield Shape(parts=dict(enumerate(field.type for field in kind.fields)))
        case inspect.DictType():
            yield Shape(parts={Every.VALUE: kind.value_type})
        case inspect.StructType() | inspect.DataclassType() | inspect.TypedDictType():
            yield ClassShape(
                cls=get_origin(kind.cls) or kind.cls,
                parts={field.encode_name: field.type for field in kind.fields},
                literals={kind.tag_field: [kind.tag]}
                if isinstance(kind, inspect.StructType) and kind.tag_field
                else {},
                is_discriminated=is_discriminated,
                build=partial(msgspec.convert, type=kind.cls, str_keys=True),
            )
