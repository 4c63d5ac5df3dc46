"""What the SDK needs from a schema registry. `klamm.schemas.Registry` provides it."""

import os
from collections.abc import Callable, Mapping
from typing import Any, Protocol, runtime_checkable

from ...proto.errors import KafkaError, SchemaRegistryError, SchemaRegistryUnavailableError
from .conversion import Conversion, Part
from .models.model import Model

SchemaSource = str | Mapping[str, Any] | list[Any] | os.PathLike[str]


@runtime_checkable
class SchemaRegistry(Protocol):
    """A client calls these methods when it is created. They check their arguments, and send no request."""

    def writer(self, model: Model, part: Part, schema: SchemaSource | None) -> Callable[[str], Callable[[Any], bytes]]:
        """Returns a function that finds or registers the schema of a topic, and returns the encoder for it."""

    def text_writer(self, model: Model, part: Part) -> Callable[[str], Callable[[Any], bytes]]:
        """Returns a function that checks the rules of a topic's subject, and returns an encoder without a schema."""

    def rule_check(self, part: Part) -> Callable[[str], str]:
        """Returns a function that says why the rules of a topic's subject forbid writing now, or returns ""."""

    def reader(self, model: Model, part: Part, schema: SchemaSource | None) -> Conversion:
        """Returns a conversion that reads each record with the schema that it names."""


def registry_error(message: str, status: int) -> KafkaError:
    """Returns the error for a failed request. `status` is that of HTTP, or 0 if there was no usable response."""
    if status in (0, 408, 429) or status >= 500:
        return SchemaRegistryUnavailableError(message)
    return SchemaRegistryError(message)
