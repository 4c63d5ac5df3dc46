"""Turns the objects that a test seeds into dicts, lists and single values. Pure.

pydantic is recognized by its methods, so it need not be installed.
"""

import base64
import dataclasses
from collections.abc import Mapping
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID


def is_model(value: Any) -> bool:
    """Returns True for an instance of a pydantic model."""
    return hasattr(type(value), "model_dump")


def is_message(value: Any) -> bool:
    """Returns True for a Protobuf message."""
    return hasattr(type(value), "SerializeToString")


def plain(value: Any, *, as_json: bool = False) -> Any:
    """Replaces dataclasses, Structs and pydantic models by dicts, and members of enums by their values, at every depth.

    With `as_json`, times become ISO 8601, bytes become Base64, and a Decimal or UUID becomes its text.
    """
    if is_model(value):
        value = value.model_dump(mode="json" if as_json else "python", by_alias=True)
    elif hasattr(type(value), "__struct_fields__"):
        import msgspec

        value = msgspec.to_builtins(value, builtin_types=(bytes, bytearray, date, datetime, time, Decimal, UUID))
    elif dataclasses.is_dataclass(value) and not isinstance(value, type):
        value = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    match value:
        case Enum():
            return plain(value.value, as_json=as_json)
        case Mapping():
            return {plain(key, as_json=as_json): plain(item, as_json=as_json) for key, item in value.items()}
        case list() | tuple():
            items = [plain(item, as_json=as_json) for item in value]
            return tuple(items) if isinstance(value, tuple) else items  # a tuple can name the branch of a union
        case date() | time() if as_json:
            return value.isoformat()
        case Decimal() | UUID() if as_json:
            return str(value)
        case bytes() | bytearray() if as_json:
            return base64.b64encode(value).decode()
    return value
