"""Limits of what one command may ask for, so that no Raft entry, record batch or response outgrows a message."""

from typing import Final

from ...proto import identifiers

COMMAND_BYTES_MAX: Final = 4 * 1024 * 1024
"""Longer commands are rejected. The proposer should do that earlier, before they are in the Raft log."""
RECORDS_PER_COMMAND_MAX: Final = 10_000
"""Records that a user's command may produce (Kafka's MAX_RECORDS_PER_USER_OP). Fencing a broker has no limit."""
ENTRIES_PER_COMMAND_MAX: Final = identifiers.ENTRIES_PER_COMMAND_MAX
BROKERS_MAX: Final = 1_000
ENDPOINTS_PER_BROKER_MAX: Final = 16
NAME_LENGTH_MAX: Final = 255
"""The limit for hosts, racks and listener names."""

RESPONSES_MAX: Final = 10_000
"""Remembered responses, for commands that are sent again."""
RESPONSES_BYTES_MAX: Final = 16 * 1024 * 1024
REQUEST_ID_LENGTH_MAX: Final = 64

PRODUCER_ID_BLOCK_SIZE: Final = 1_000
"""KIP-730."""
