"""Builds dead letters (KIP-1191). Pure.

Its headers say which record a share group could not process, and why. Unlike in Kafka, a copy keeps the record's
headers, and a header says so if the record could not be copied.
"""

from __future__ import annotations

from typing import NamedTuple

from ...proto import dead_letter_headers as names
from ...proto.records_pb2 import Record


class Origin(NamedTuple):
    """The share partition whose records become dead letters."""

    group_id: str
    topic: str
    partition: int


class DeadLetter(NamedTuple):
    offset: int  # of the original record
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]


def dead_letter(origin: Origin, offset: int, delivery_count: int, reason: str, copy: Record | str = "") -> DeadLetter:
    """`copy` is the record, or the reason why it cannot be copied, or empty if the group wants no copies."""
    facts = {
        names.TOPIC: origin.topic,
        names.PARTITION: origin.partition,
        names.OFFSET: offset,
        names.GROUP: origin.group_id,
        names.DELIVERY_COUNT: delivery_count,
        names.MESSAGE: reason,
    }
    if copy and isinstance(copy, str):
        facts[names.COPY_MISSING] = copy
    headers: list[tuple[str, bytes | None]] = [
        (name, str(fact).encode(errors="replace")) for name, fact in facts.items()
    ]
    if isinstance(copy, str):
        return DeadLetter(offset, None, None, headers)
    # The record may be a dead letter itself, or a producer may have forged such headers.
    own = [
        (header.key, header.value if header.HasField("value") else None)
        for header in copy.headers
        if not header.key.startswith(names.PREFIX)
    ]
    key, value = (copy.key if copy.HasField("key") else None), (copy.value if copy.HasField("value") else None)
    return DeadLetter(offset, key, value, own + headers)
