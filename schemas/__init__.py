"""Avro, Protobuf and JSON Schema: checking, comparing, encoding and decoding, and the `Registry` of typed events."""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from .typed.registry import Registry

__all__ = ["Registry"]


def __getattr__(name: str) -> Any:
    # Sandboxes and commands import this package too, and should not pay for the SDK's modules.
    if name == "Registry":
        return import_module(".typed.registry", __name__).Registry
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
