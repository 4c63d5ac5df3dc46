"""The headers that say where a dead letter comes from (KIP-1191). Their values are text.

This module also names the group that records which dead letters were sent back.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from ..base.url_logins import hide_logins

PREFIX: Final = "__dlq.errors."
TOPIC: Final = f"{PREFIX}topic"
PARTITION: Final = f"{PREFIX}partition"
OFFSET: Final = f"{PREFIX}offset"
GROUP: Final = f"{PREFIX}group"
DELIVERY_COUNT: Final = f"{PREFIX}delivery.count"
MESSAGE: Final = f"{PREFIX}message"
COPY_MISSING: Final = f"{PREFIX}copy.missing"
"""Klamm's own: why a dead letter that should be a copy is none."""
EARLIER_TOPICS: Final = f"{PREFIX}earlier.topics"
"""Klamm's own: where the record came from if it was a dead letter already, with commas. Their masks still apply."""

PROGRESS_PREFIX: Final = "klamm-sent-back."
"""With the name of a queue, this is the consumer group and the transactional id that send dead letters back."""

_REASON_LENGTH_MAX: Final = 1_000
_SEARCHED_LENGTH_MAX: Final = 20_000
"""A broker must not spend long on a huge text, but a login that begins in the reason may end far behind it."""


def dead_letter_reason(text: str) -> str:
    """Returns the part of an error's text that a dead letter may have: its beginning, without logins and queries."""
    return text and hide_logins(text[:_SEARCHED_LENGTH_MAX])[:_REASON_LENGTH_MAX]


def source_topics(headers: Iterable[tuple[str, bytes | None]]) -> list[str]:
    """Returns the topics that a dead letter has passed through, or none for any other record."""
    lists = (value.decode("ascii", "ignore") for name, value in headers if value and name in (TOPIC, EARLIER_TOPICS))
    return sorted({topic for listed in lists for topic in listed.split(",")})


def dead_letter_headers(
    original: Sequence[tuple[str, bytes | None]],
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
    if earlier := source_topics(original):
        facts[EARLIER_TOPICS] = ",".join(earlier)
    # The record may be a dead letter itself, or a producer may have forged such headers.
    headers = [(name, value) for name, value in original if not name.startswith(PREFIX)]
    headers.extend((name, str(fact).encode(errors="replace")) for name, fact in facts.items())
    return headers
