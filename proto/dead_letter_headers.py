"""The headers that say where a dead letter comes from (KIP-1191). Their values are text.

This module also names the group that records which dead letters were sent back.
"""

from collections.abc import Iterable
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


def letter_headers(
    original: Iterable[tuple[str, bytes | None]],
    *,
    topic: str,
    partition: int,
    offset: int,
    group_id: str,
    delivery_count: int,
    reason: str,
    copy_missing: str = "",
) -> list[tuple[str, bytes | None]]:
    """Returns the headers of a dead letter: those of the original record, followed by the ones above."""
    facts = {
        TOPIC: topic,
        PARTITION: partition,
        OFFSET: offset,
        GROUP: group_id,
        DELIVERY_COUNT: delivery_count,
        MESSAGE: reason,
    }
    if copy_missing:
        facts[COPY_MISSING] = copy_missing
    # The record may be a dead letter itself, or a producer may have forged such headers.
    headers = [(name, value) for name, value in original if not name.startswith(PREFIX)]
    headers.extend((name, str(fact).encode(errors="replace")) for name, fact in facts.items())
    return headers
