"""The newest value of each key of a topic. Pure."""

from collections.abc import Iterable
from typing import Any, Final

from ...proto.errors import BadRecordError

DELETED: Final = object()
"""Stands for a tombstone. None would not do, because a deserializer can return it."""

type Change = tuple[Any, Any]
"""A key with its value, with DELETED, or with the `BadRecordError` of a value that cannot be read."""


class Contents:
    """One task changes it, while any thread can read it. Each read is a single operation of a dict."""

    def __init__(self) -> None:
        self.values: dict[Any, Any] = {}
        self.errors: dict[Any, BadRecordError] = {}

    def apply(self, changes: Iterable[Change]) -> None:
        """Makes the changes in order. A key that moves between the two dicts is never missing from both."""
        values, errors = self.values, self.errors
        for key, value in changes:
            if value is DELETED:
                values.pop(key, None)
            elif type(value) is BadRecordError:
                errors[key] = value
                values.pop(key, None)
                continue
            else:
                values[key] = value
            if errors:
                errors.pop(key, None)

    def changes_since(self, earlier: Contents) -> list[Change]:
        """Returns what differs from earlier contents, apart from the values that cannot be read."""
        gone = (earlier.values.keys() | earlier.errors.keys()) - self.values.keys() - self.errors.keys()
        changed = [(key, value) for key, value in self.values.items() if earlier.values.get(key, DELETED) != value]
        return [*((key, DELETED) for key in gone), *changed]
