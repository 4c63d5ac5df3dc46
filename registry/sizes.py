"""Estimates the memory that the parts of a registry take, for the setting `max.stored.bytes`. Pure.

The estimates depend only on the values, so all instances get the same total.
"""

from typing import Any, Final

from .records import Item, KeyType
from .version import Json, Version

STORED_BYTES_MAX: Final = 512 << 20
"""The default of the setting."""
DELETED_ID_BYTES: Final = 600
"""What a hard delete leaves behind. It is less than any version, so a delete always makes room."""
_ENTRY_BYTES: Final = 1500  # the objects of an entry, its places in the indexes, and the key of its record
_REFERENCE_BYTES: Final = 500
_ELEMENT_BYTES: Final = 100


def entry_size(name: str, value: Json | None = None) -> int:
    """Returns the size of a context, a mode, or a scope's settings."""
    return _ENTRY_BYTES + _text_size(name) + (_json_size(value) if value else 0)


def item_size(item: Item, value: Any) -> int:
    """Returns the size of an item with a value from `decode_value`."""
    match item.type:
        case KeyType.SCHEMA:
            return version_size(value)
        case KeyType.CONFIG:
            return entry_size(item.name, value)
        case KeyType.MODE:
            return entry_size(item.name)
        case KeyType.DELETED_IDS:
            return DELETED_ID_BYTES * len(value)
    return 0


def version_size(version: Version) -> int:
    """Returns the size of a version, which a soft delete does not change."""
    content = version.content
    size = entry_size(version.subject, content.metadata) + _text_size(content.text)
    for reference in content.references:
        size += _REFERENCE_BYTES + _text_size(reference.name) + _text_size(reference.subject)
    return size + _json_size(content.rule_set) if content.rule_set else size


def _text_size(text: str) -> int:
    """Estimates the memory of a text. One character outside ASCII can make Python use four bytes for each."""
    return len(text) if text.isascii() else 4 * len(text)


def _json_size(value: Any) -> int:
    size = 0
    pending = [value]
    while pending:
        element = pending.pop()
        size += _ELEMENT_BYTES
        if isinstance(element, str):
            size += _text_size(element)
        elif isinstance(element, dict):
            pending += (*element, *element.values())
        elif isinstance(element, list):
            pending += element
    return size
