"""Constants of client telemetry (KIP-714). The broker requests no metrics, and keeps no state for clients. Pure."""

from typing import Final
from uuid import UUID

PUSH_INTERVAL_MS: Final = 300_000
"""How long a client waits before it asks again for a subscription (Kafka's interval.ms)."""
TELEMETRY_BYTES_MAX: Final = 1024 * 1024
COMPRESSION_TYPES: Final = (4, 3, 1, 2)
"""Accepted compression types, best first: zstd, lz4, gzip, snappy. Uncompressed metrics (0) are always accepted."""
# client case: telemetry-subscription-id
SUBSCRIPTION_ID: Final = 0
"""The id of every client's empty subscription. With any other id, librdkafka prints a line for each new client."""

_RESERVED_IDS_MAX: Final = 1
"""Kafka reserves the ids up to this one."""


def is_client_instance_id(client_instance_id: UUID | None) -> bool:
    """Returns False for null and for the ids that Kafka reserves."""
    return client_instance_id is not None and client_instance_id.int > _RESERVED_IDS_MAX
