"""Kafka's messages as kio defines them. Each version of a message is imported when it is first used.

Importing all of kio's schemas would take a second and megabytes of memory; a client uses about twenty of them. The
versions that kio lacks are in `derived_schemas.py`.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from datetime import timedelta
from functools import cache, partial
from types import ModuleType
from typing import Any, Final

from .decoder import Assign, decode
from .derived_schemas import DERIVED, derived_schema
from .encoder import Encode, entity_encoder
from .kio_import import import_kio

NO_THROTTLE: Final = timedelta(0)
"""The throttle_time that handlers write. `throttling.py` replaces it if the client has exceeded a quota."""

_NO_DEFAULT: Final[object] = dataclasses.MISSING
_new: Final[Callable[[type], object]] = object.__new__


@cache
def request_schema(name: str, version: int) -> ModuleType:
    """Returns kio's module for a request, such as ("list_offsets", 7)."""
    return _schema(name, version, "request")


@cache
def response_schema(name: str, version: int) -> ModuleType:
    """Returns kio's module for a response. It also has the classes of the response's nested parts."""
    return _schema(name, version, "response")


def _schema(name: str, version: int, side: str) -> ModuleType:
    if (name, version) in DERIVED:
        return derived_schema(name, version, side, class_name(name, side.capitalize()))
    return import_kio(f"kio.schema.{name}.v{version}.{side}")


def class_name(name: str, suffix: str) -> str:
    """Returns the name of kio's class for an API: ("list_offsets", "Request") gives "ListOffsetsRequest"."""
    return "".join(part.capitalize() for part in name.split("_")) + suffix


@cache
def request_class(name: str, version: int) -> type:
    """Returns kio's class for a request."""
    kind: type = getattr(request_schema(name, version), class_name(name, "Request"))
    return kind


@cache
def request_reader(name: str, version: int) -> Callable[..., tuple[Any, int]]:
    """Returns `decoder.decode` for one kind of request."""
    return partial(decode, request_class(name, version))


@cache
def response_writer(name: str, version: int) -> Encode:
    """Returns the function that encodes one kind of response."""
    return entity_encoder(getattr(response_schema(name, version), class_name(name, "Response")))


def encoded(part: Any) -> bytes:
    """Encodes one part of a response. Long responses are written part by part, so that other requests need not wait."""
    return entity_encoder(part.__class__)(part)


@cache
def _slots(kind: Any) -> list[tuple[str, Assign, Any]]:
    """Returns the name, the setter and the default of each field."""
    return [(field.name, getattr(kind, field.name).__set__, field.default) for field in dataclasses.fields(kind)]


def make(kind: type, /, **values: Any) -> Any:
    """Makes a message of kio's class `kind` from those `values` that its version has fields for.

    Handlers pass the same values for every version; those without a field in this one are ignored. None is written as
    null, so pass it only where the schema allows null.
    """
    message = _new(kind)
    for name, assign, default in _slots(kind):
        value = values.get(name, default)
        if value is _NO_DEFAULT:
            raise TypeError(f"{kind.__name__} needs a value for {name}")
        assign(message, value)
    return message


def get(message: Any, field: str, default: Any) -> Any:
    """Returns the value of a request's field, or `default` in versions that lack the field."""
    return getattr(message, field, default)
