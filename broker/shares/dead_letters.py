"""Builds dead letters (KIP-1191). Pure.

Its headers say which record a share group could not process, and why. Unlike in Kafka, a copy keeps the record's
headers, and a header says so if the record could not be copied.
"""

from typing import NamedTuple

from ...proto.dead_letter_headers import dead_letter_headers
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
    """Builds a dead letter.

    `copy` is the record, or the reason why it cannot be copied, or empty if the group wants no copies.
    """
    record = Record() if isinstance(copy, str) else copy
    headers = dead_letter_headers(
        [(header.key, header.value if header.HasField("value") else None) for header in record.headers],
        topic=origin.topic,
        partition=origin.partition,
        offset=offset,
        group_id=origin.group_id,
        delivery_count=delivery_count,
        reason=reason,
        copy_missing=copy if isinstance(copy, str) else "",
    )
    key = record.key if record.HasField("key") else None
    value = record.value if record.HasField("value") else None
    return DeadLetter(offset, key, value, headers)
