"""What the SDK needs from a schema registry."""

from __future__ import annotations

from typing import Final

from ...proto.errors import KafkaError, SchemaRegistryError, SchemaRegistryUnavailableError

SCHEMA_NOT_FOUND: Final = 40403
"""The one error code of a registry that is the fault of a record: it names a schema that does not exist."""


def registry_error(message: str, status: int) -> KafkaError:
    """Returns the error for a failed request. `status` is that of HTTP, or 0 if there was no usable response."""
    if status in (0, 408, 429) or status >= 500:
        return SchemaRegistryUnavailableError(message)
    return SchemaRegistryError(message)
