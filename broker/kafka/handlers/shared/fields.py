"""Converts between the fields of Kafka's messages and our types: times, ids, and the values for "none". Pure."""

from datetime import timedelta
from uuid import UUID

from .....proto.errors import ErrorCode
from .....proto.identifiers import NONE_ID, LeaderEpoch, TopicId

_ONE_MS = timedelta(milliseconds=1)
_MESSAGE_LENGTH_MAX = 4000
"""Longer messages are truncated: one may quote a long name, and older versions encode at most 32,767 bytes."""


def milliseconds(time: timedelta) -> int:
    """Returns a request's time in milliseconds. Negative values are kept."""
    return time // _ONE_MS


def number(value: int | None) -> int:
    """Returns the value, or -1 for None."""
    return NONE_ID if value is None else value


def leader_epoch(value: int) -> LeaderEpoch | None:
    """Returns the epoch, or None if the client wants no check."""
    return None if value < 0 else LeaderEpoch(value)


def topic_id(value: UUID | None) -> TopicId | None:
    """Returns the topic id, or None if the request has none or the zero id."""
    return None if value is None or value.int == 0 else TopicId(int=value.int)


def error_message(error: ErrorCode, message: str = "") -> str | None:
    """Returns the message for an error: `message` if there is one, else the error's default text.

    None without an error.
    """
    if not error:
        return None
    message = message or error.message
    return message if len(message) <= _MESSAGE_LENGTH_MAX else message[:_MESSAGE_LENGTH_MAX] + "..."
