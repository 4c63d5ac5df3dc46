"""What brokers and clients agree on about delayed records (docs/use/delays.md). Pure.

Clients write a delayed record for the topic T to its inbox, `T.delayed`. Brokers keep it in the ladder, `T.ladder`, and
append it to T when it is due. The name of the header is that of KIP-1277.
"""

from datetime import timedelta
from typing import Final

from ..base.suggested_command import klamm_command
from .errors import KafkaError
from .records.scan import read_varint

INBOX_SUFFIX: Final = ".delayed"
LADDER_SUFFIX: Final = ".ladder"
SUFFIXES: Final = (INBOX_SUFFIX, LADDER_SUFFIX)
LEVELS: Final = 11
"""The partitions of a ladder."""
DELAY_MS_MAX: Final = 366 * 86_400_000
DELIVER_AFTER: Final = "deliverAfter"
"""The header with the time at which a record is due: milliseconds since 1970, as digits. The last one counts."""

BINDING: Final = "delay.topic.id"
"""The setting that makes a topic an inbox or a ladder. Its value is the id of T."""
REQUIRED_SETTINGS: Final = {
    "cleanup.policy": "delete",
    "retention.bytes": "-1",
    "retention.ms": "-1",
    "message.timestamp.type": "LogAppendTime",
}
SIZE_LIMITS: Final = ("max.message.bytes", "max.decompressed.message.bytes")
"""The settings that an inbox takes over from T."""
PAUSED: Final = "klamm.delays.paused"
"""The setting of T that keeps its delayed records where they are, so that a planned switch can copy them."""

WAITING_BYTES_LIMIT: Final = "delay.max.waiting.bytes"
DEFAULT_WAITING_BYTES_MAX: Final = 10 * 1024**3

_NAME: Final = DELIVER_AFTER.encode()
_DIGITS_MAX: Final = 19
_HEADERS_MAX: Final = 20_000
"""Reading more would block the event loop."""


def names_for_rules(topic: str) -> tuple[str, ...]:
    """Returns the names whose rules cover a topic, for programs that recognize an inbox or a ladder by its name."""
    return (topic, topic.rpartition(".")[0]) if topic.endswith(SUFFIXES) else (topic,)


def setup_advice(topic: str) -> str:
    """Returns the sentence for a user whose topic lacks a working inbox or ladder."""
    command = klamm_command("queues setup", "QUEUE", options=["--topic", topic])
    return f"Run `{command}`, or call Admin.ensure_delays({topic!r})"


def resume_command(topic: str) -> str:
    """Returns the command that ends the pause of a topic's delayed records."""
    return klamm_command("topics alter", topic, options=["--config", f"{PAUSED}=false"])


def delay_seconds(delay: float | timedelta | None) -> float:
    """Checks the argument `delay` of the SDK.

    :raises KafkaError: it is not valid
    """
    delay_s = delay.total_seconds() if isinstance(delay, timedelta) else delay
    if not (isinstance(delay_s, int | float) and delay_s >= 0):
        raise KafkaError(f"delay must be seconds or a timedelta, and not negative; it is {delay!r}")
    if delay_s > DELAY_MS_MAX / 1000:
        raise KafkaError(f"a record can be delayed by at most {timedelta(milliseconds=DELAY_MS_MAX).days} days")
    return delay_s


def find_deliver_after(records: bytes, start: int) -> tuple[int, int, bytes]:
    """Reads the record at `start` in the uncompressed records of a batch (see `records/scan.py`).

    Returns where its key begins, where the digits of its time begin, and these digits. They are empty if it has no
    valid header.
    """
    position = read_varint(records, read_varint(records, start)[1] + 1)[1]
    key_at = position = read_varint(records, position)[1]
    for _ in range(2):  # the key and the value
        length, position = read_varint(records, position)
        position += max(length, 0)
    digits_at = 0
    digits = b""
    try:
        count, position = read_varint(records, position)
        for _ in range(count if count <= _HEADERS_MAX else 0):
            length, name_at = read_varint(records, position)
            size, position = read_varint(records, name_at + length)
            if length == len(_NAME) and records.startswith(_NAME, name_at):
                digits_at = position
                digits = records[position : position + size] if 0 < size <= _DIGITS_MAX else b""
            position += max(size, 0)
    except IndexError:  # with record.validation.enable=false, a topic may have got broken headers before it was bound
        digits = b""
    return key_at, digits_at, digits if digits.isdigit() else b""
