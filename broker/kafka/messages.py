"""Connects the typed messages in `typed/`, which handlers use, with the layout of each version on the wire.

The layouts are kio's classes, and `derived_schemas.py` adds the versions that kio lacks. A decoded request has the
fields of its version, and inherits the defaults of all others from its typed class. A typed response has the fields of
all versions, and the encoder of a version reads only those that it needs.

Each version is imported when it is first used. Importing all of them would take a second and megabytes of memory, and
a client uses about twenty.
"""

import importlib
from collections.abc import Callable
from datetime import timedelta
from functools import cache, partial
from types import ModuleType
from typing import Any, Final

from .decoder import decode
from .derived_schemas import DERIVED, derived_schema
from .encoder import Encode, entity_encoder
from .kio_import import import_kio
from .table import APIS

NO_THROTTLE: Final = timedelta(0)
"""The throttle_time that handlers write. `throttling.py` replaces it if the client has exceeded a quota."""

TYPED_APIS: Final = {api.name: api for api in APIS.values() if not api.by_hand}
"""The APIs that have a module in `typed/`, by name."""


@cache
def request_schema(name: str, version: int) -> ModuleType:
    """Returns the module with the classes of a request in one version, such as ("list_offsets", 7)."""
    if name not in TYPED_APIS:
        return import_kio(f"kio.schema.{name}.v{version}.request")
    typed = importlib.import_module(f".typed.{name}", __package__)

    def base_of(part_name: str) -> type:
        base: type = getattr(typed, typed_request_name(part_name))
        return base

    return derived_schema(name, version, "request", class_name(name, "Request"), base_of)


@cache
def response_schema(name: str, version: int) -> ModuleType:
    """Returns the module with the classes of a response in one version."""
    if (name, version) in DERIVED:
        return derived_schema(name, version, "response", class_name(name, "Response"))
    return import_kio(f"kio.schema.{name}.v{version}.response")


def class_name(name: str, suffix: str) -> str:
    """Returns the name of a message's class: ("list_offsets", "Request") gives "ListOffsetsRequest"."""
    return "".join(part.capitalize() for part in name.split("_")) + suffix


def typed_request_name(part_name: str) -> str:
    """Returns the name in `typed/` for a request or one of its parts.

    It always contains "Request", because Kafka gives some parts of a request and of its response the same name.
    """
    return part_name if "Request" in part_name else f"Request{part_name}"


@cache
def request_class(name: str, version: int) -> type:
    """Returns the class of a request in one version."""
    kind: type = getattr(request_schema(name, version), class_name(name, "Request"))
    return kind


@cache
def response_class(name: str, version: int) -> type:
    """Returns the class of a response in one version."""
    kind: type = getattr(response_schema(name, version), class_name(name, "Response"))
    return kind


@cache
def request_reader(name: str, version: int) -> Callable[..., tuple[Any, int]]:
    """Returns `decoder.decode` for one kind of request."""
    return partial(decode, request_class(name, version))


def response_writer(name: str, version: int) -> Encode:
    """Returns the function that encodes one kind of response."""
    return entity_encoder(response_class(name, version))


def encoded(part: object, version: int) -> bytes:
    """Encodes a typed response, or one of its parts, in this version of its API.

    Long responses are written part by part, so that other requests need not wait.
    """
    kind: Any = type(part)
    return _part_encoder(kind, version)(part)


@cache
def _part_encoder(kind: Any, version: int) -> Encode:
    name = kind.__module__.rpartition(".")[2]
    return entity_encoder(getattr(response_schema(name, version), kind.__name__))
