"""The headers that say where a dead letter comes from (KIP-1191). Their values are text.

This module also names the group that records which dead letters were sent back.
"""

from typing import Final

PREFIX: Final = "__dlq.errors."
TOPIC: Final = f"{PREFIX}topic"
PARTITION: Final = f"{PREFIX}partition"
OFFSET: Final = f"{PREFIX}offset"
GROUP: Final = f"{PREFIX}group"
DELIVERY_COUNT: Final = f"{PREFIX}delivery.count"
MESSAGE: Final = f"{PREFIX}message"
COPY_MISSING: Final = f"{PREFIX}copy.missing"
"""Klamm's own: why a letter that should be a copy is none."""

PROGRESS_PREFIX: Final = "klamm-sent-back."
"""With the name of a queue, this is the consumer group and the transactional id that send dead letters back."""
