"""Counts the entries of a protobuf message in its bytes, all lists together, as `WireReader` does for Kafka's. Pure.

Counting after the parser would be too late: it makes an object of 60 bytes and more from an entry of two.
"""

from functools import cache
from typing import Any, Final, NamedTuple

from google.protobuf.descriptor import FieldDescriptor

_VARINT = 0
_FIXED_64 = 1
_DELIMITED = 2
_FIXED_32 = 5
_VARINT_BITS_MAX: Final = 70
_FIELDS_PER_ENTRY: Final = 8
"""Other fields cost time here, too, and a message may repeat them at will."""
_CONTINUED: Final = bytes(range(0x80, 0x100))
"""The bytes of a varint that are not its last."""
_NOT_PACKED: Final = frozenset({FieldDescriptor.TYPE_MESSAGE, FieldDescriptor.TYPE_STRING, FieldDescriptor.TYPE_BYTES})


class _Field(NamedTuple):
    is_list: bool
    is_packed: bool = False  # a list of numbers, which can share one length
    inner: Any = None  # the descriptor of a message that has lists of its own


_PLAIN: Final = _Field(is_list=False)


def has_lists(kind: Any) -> bool:
    """Returns True if a message with this descriptor can have entries."""
    return bool(_fields_with_entries(kind))


def has_more_entries(data: bytes, kind: Any, entries_max: int) -> bool:
    """Returns True if the message with the descriptor `kind` has more than `entries_max` entries, or cannot be counted.

    The time that it takes grows with `entries_max`, not with the message.
    """
    if len(data) <= entries_max:
        return False
    try:
        return _has_more(data, kind, entries_max)
    except IndexError, ValueError:
        return True


def _has_more(data: bytes, kind: Any, entries_left: int) -> bool:
    """Returns True if the message has more than `entries_left` entries.

    :raises IndexError, ValueError: the bytes are no message
    """
    fields_left = _FIELDS_PER_ENTRY * entries_left
    position = 0
    open_messages = [(_fields_with_entries(kind), len(data))]
    while open_messages and min(entries_left, fields_left) >= 0:
        fields, message_end = open_messages[-1]
        if position >= message_end:
            open_messages.pop()
            continue
        key, position = _varint(data, position)
        field = fields.get(key >> 3, _PLAIN)
        wire_type = key & 7
        start, position = _value(data, position, wire_type)
        fields_left -= 1
        if field.is_packed and wire_type == _DELIMITED:
            counted = data[start : min(position, start + 10 * (entries_left + 1))]
            entries_left -= max(1, len(counted.translate(None, _CONTINUED)))
        else:
            entries_left -= field.is_list
        if field.inner is not None and wire_type == _DELIMITED:
            open_messages.append((_fields_with_entries(field.inner), position))
            position = start
    return bool(open_messages)


def _value(data: bytes, position: int, wire_type: int) -> tuple[int, int]:
    """Returns where the value of a field begins and ends."""
    if wire_type == _DELIMITED:
        size, start = _varint(data, position)
        return start, start + size
    if wire_type == _VARINT:
        return position, _varint(data, position)[1]
    if wire_type in (_FIXED_32, _FIXED_64):
        return position, position + (4 if wire_type == _FIXED_32 else 8)
    raise ValueError("proto3 has no groups")


def _varint(data: bytes, position: int) -> tuple[int, int]:
    """Returns the number, and the position behind it."""
    value = 0
    for shift in range(0, _VARINT_BITS_MAX, 7):
        byte = data[position]
        position += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value, position
    raise ValueError("the varint has no end")


@cache
def _fields_with_entries(kind: Any) -> dict[int, _Field]:
    """Returns the fields that are lists or contain some, by number. No request contains its own kind."""
    fields = {}
    for field in kind.fields:
        is_list = field.is_repeated
        inner = field.message_type if field.message_type is not None and has_lists(field.message_type) else None
        if is_list or inner is not None:
            fields[field.number] = _Field(is_list, is_list and field.type not in _NOT_PACKED, inner)
    return fields
