"""Structs, dataclasses and the other types of the standard library, through msgspec."""

from __future__ import annotations

from datetime import date, datetime, time
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

import msgspec

from .model import DataModel, without_none

_KEPT_CLASSES: Final = (bytes, bytearray, date, datetime, time, Decimal, UUID)


class MsgspecModel(DataModel):
    """msgspec checks no types when it writes, so every value is read back."""

    def __init__(self, annotation: Any) -> None:
        super().__init__(annotation)
        self._type = without_none(annotation)
        self.encode = msgspec.json.Encoder().encode
        self.decode = self.from_json = msgspec.json.Decoder(annotation).decode
        self.json_schema()  # refuses a class that msgspec does not know, for which every record would be bad

    def json_schema(self) -> dict[str, Any]:
        return msgspec.json.schema(self._type, schema_hook=_refuse)

    def to_python(self, value: Any) -> Any:
        return msgspec.to_builtins(value, builtin_types=_KEPT_CLASSES, str_keys=True)

    def from_python(self, content: Any) -> Any:
        return msgspec.convert(content, self._type, str_keys=True)


def _refuse(unknown: type) -> dict[str, Any]:
    raise TypeError(f"msgspec cannot read a {unknown.__name__}; make it a dataclass, or use a pydantic model")
