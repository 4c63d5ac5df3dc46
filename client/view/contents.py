"""The newest value of each key of a topic. Pure."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Any, Final

from ...proto.errors import BadRecordError

DELETED: Final = object()
"""Stands for a tombstone. None would not do, because a deserializer can return it."""

type Change = tuple[Any, Any]
"""A key with its value, with DELETED, or with the `BadRecordError` of a value that cannot be read."""
type Update = tuple[Any, Any, int, int]
"""A `Change`, followed by the partition and the offset of its record."""


class Contents:
    """One task changes it, while any thread can read it. Each read is a single operation of a dict."""

    def __init__(self) -> None:
        self.values: dict[Any, Any] = {}
        self.errors: dict[Any, BadRecordError] = {}
        # By partition, the offset of each key's record. A key keeps its place, so that both dicts share one object.
        self._offsets: defaultdict[int, dict[Any, int]] = defaultdict(dict)
        self._starts: dict[int, int] = {}

    def apply(self, updates: Iterable[Update]) -> None:
        """Makes the changes in order. A key that moves between the two dicts is never missing from both."""
        values, errors = self.values, self.errors
        for key, value, partition, offset in updates:
            offsets = self._offsets[partition]
            if key not in offsets and (key in values or key in errors):  # it has come from another partition
                for others in self._offsets.values():
                    others.pop(key, None)
            offsets[key] = offset
            if value is DELETED:
                values.pop(key, None)
                del offsets[key]
            elif type(value) is BadRecordError:
                errors[key] = value
                values.pop(key, None)
                continue
            else:
                values[key] = value
            if errors:
                errors.pop(key, None)

    def drop_below(self, starts: Mapping[int, int]) -> list[Change]:
        """Deletes the keys whose records lie before these offsets of their partitions, and returns these changes."""
        deletions: list[Update] = []
        for partition, start in starts.items():
            if start > self._starts.get(partition, 0):
                self._starts[partition] = start
                offsets = self._offsets[partition].items()
                deletions += [(key, DELETED, partition, offset) for key, offset in offsets if offset < start]
        self.apply(deletions)
        return [deletion[:2] for deletion in deletions]

    def changes_since(self, earlier: Contents) -> list[Change]:
        """Returns what differs from earlier contents, apart from the values that cannot be read."""
        gone = (earlier.values.keys() | earlier.errors.keys()) - self.values.keys() - self.errors.keys()
        changed = [(key, value) for key, value in self.values.items() if earlier.values.get(key, DELETED) != value]
        return [*((key, DELETED) for key in gone), *changed]
