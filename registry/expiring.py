"""A cache of limited size whose entries expire. Pure."""

from __future__ import annotations

from collections import OrderedDict
from typing import Generic, TypeVar

Key = TypeVar("Key")
Value = TypeVar("Value")


class Expiring(Generic[Key, Value]):
    """When it is full, the entry that was stored first makes room."""

    def __init__(self, entries_max: int) -> None:
        self._entries_max = entries_max
        self._entries: OrderedDict[Key, tuple[Value, float]] = OrderedDict()

    def get(self, key: Key, now_s: float) -> Value | None:
        found = self._entries.get(key)
        return found[0] if found is not None and now_s < found[1] else None

    def put(self, key: Key, value: Value, until_s: float) -> None:
        self._entries[key] = (value, until_s)
        self._entries.move_to_end(key)
        if len(self._entries) > self._entries_max:
            self._entries.popitem(last=False)

    def discard(self, key: Key) -> None:
        self._entries.pop(key, None)
