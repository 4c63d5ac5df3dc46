"""All access control entries of a cluster, and the one decision that brokers and controllers ask for.

The order is that of Kafka's StandardAuthorizer: any entry that denies wins, then any that allows; if no entry names the
resource at all, the default decides. Super users are not looked at here (`authorization.py`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import cached_property
from typing import Final

from .acls import (
    ANYTHING,
    EVERYBODY,
    AccessControlEntry,
    AccessControlFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
    is_in_network,
    normal_host,
)

_INCLUDED: Final = {
    Operation.DESCRIBE: frozenset(
        {Operation.DESCRIBE, Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER, Operation.ALL}
    ),
    Operation.DESCRIBE_CONFIGS: frozenset({Operation.DESCRIBE_CONFIGS, Operation.ALTER_CONFIGS, Operation.ALL}),
}
"""A principal that is allowed one of the operations on the right may also do the one on the left. Denials include
nothing.
"""


class _Index:
    """The entries of one resource type by name."""

    __slots__ = ("lengths", "literal", "prefixed")

    def __init__(self) -> None:
        self.literal: dict[str, list[AccessControlEntry]] = {}
        self.prefixed: dict[str, list[AccessControlEntry]] = {}
        self.lengths: tuple[int, ...] = ()  # of the prefixes, so that a look-up costs one step for each length

    def of(self, name: str) -> Iterator[AccessControlEntry]:
        """Yields the entries that apply to a resource."""
        yield from self.literal.get(name, ())
        if name != ANYTHING:
            yield from self.literal.get(ANYTHING, ())
        for length in self.lengths:
            if length > len(name):
                break
            yield from self.prefixed.get(name[:length], ())


class AccessRules:
    """Immutable. Images of the metadata share it until an entry is added or removed, so what is remembered about its
    decisions is forgotten with it."""

    def __init__(self, entries: Iterable[AccessControlEntry] = ()) -> None:
        self.entries: Final = tuple(entries)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, AccessRules) and self.entries == other.entries

    def __hash__(self) -> int:
        return hash(self.entries)

    def __repr__(self) -> str:
        return f"AccessRules({list(map(str, self.entries))})"

    @cached_property
    def _comparable(self) -> tuple[AccessControlEntry, ...]:
        """The entries with their addresses in the form of `normal_host`. `entries` has them as they were written."""
        return tuple(
            entry if entry.host == ANYTHING else replace(entry, host=normal_host(entry.host)) for entry in self.entries
        )

    @cached_property
    def _by_type(self) -> dict[ResourceType, _Index]:
        indexes: dict[ResourceType, _Index] = {}
        for entry in self._comparable:
            index = indexes.setdefault(entry.resource_type, _Index())
            by_name = index.literal if entry.pattern_type is PatternType.LITERAL else index.prefixed
            by_name.setdefault(entry.name, []).append(entry)
        for index in indexes.values():
            index.lengths = tuple(sorted({len(name) for name in index.prefixed}))
        return indexes

    def allows(
        self,
        principal: str,
        host: str,
        operation: Operation,
        resource_type: ResourceType,
        name: str,
        *,
        without_entries: bool = False,
    ) -> bool:
        """Returns whether `principal` may do this.

        :param host: in the form of `normal_host`
        :param without_entries: the answer if no entry of anybody names the resource (allow.everyone.if.no.acl.found)
        """
        index = self._by_type.get(resource_type)
        if index is None:
            return without_entries
        allowing = _INCLUDED.get(operation) or (operation, Operation.ALL)
        allowed = has_entries = False
        for entry in index.of(name):
            has_entries = True
            if not _is_for(entry, principal, host):
                continue
            if entry.permission is Permission.DENY:
                if entry.operation in (operation, Operation.ALL):
                    return False
            elif entry.operation in allowing:
                allowed = True
        return allowed if has_entries else without_entries

    def denies(self, principal: str, host: str, operation: Operation, resource_type: ResourceType, name: str) -> bool:
        """Returns True if an entry forbids this, which is more than that none allows it."""
        index = self._by_type.get(resource_type)
        return index is not None and any(
            entry.permission is Permission.DENY
            and entry.operation in (operation, Operation.ALL)
            and _is_for(entry, principal, host)
            for entry in index.of(name)
        )

    def allows_any(
        self, principal: str, host: str, operation: Operation, resource_type: ResourceType, *, without_entries: bool
    ) -> bool:
        """Returns whether there can be a resource of this type with which `principal` may do this (KIP-679)."""
        index = self._by_type.get(resource_type)
        if index is None:
            return without_entries
        allowing = _INCLUDED.get(operation) or (operation, Operation.ALL)
        denied = []
        allowed = []
        for entry in self._comparable:
            if entry.resource_type is not resource_type:
                continue
            if not _is_for(entry, principal, host):
                continue
            if entry.permission is Permission.DENY:
                if entry.operation in (operation, Operation.ALL):
                    denied.append(entry)
            elif entry.operation in allowing:
                allowed.append(entry)
        if any(_covers_all(entry) for entry in denied):
            return False
        return without_entries or any(not any(_covers(no, yes) for no in denied) for yes in allowed)

    def matching(self, chosen: AccessControlFilter) -> Iterator[AccessControlEntry]:
        """Yields the entries that a filter means, in the order in which they were added."""
        return (entry for entry in self.entries if chosen.matches(entry))


def _is_for(entry: AccessControlEntry, principal: str, host: str) -> bool:
    if entry.principal not in (principal, EVERYBODY):
        return False
    return entry.host in (ANYTHING, host) or ("/" in entry.host and is_in_network(host, entry.host))


def _covers_all(denial: AccessControlEntry) -> bool:
    return denial.name == ANYTHING and denial.pattern_type is PatternType.LITERAL


def _covers(denial: AccessControlEntry, permission: AccessControlEntry) -> bool:
    """Returns True if the denial takes back everything that the permission gives."""
    if denial.pattern_type is PatternType.PREFIXED:
        return not _covers_all(permission) and permission.name.startswith(denial.name)
    return permission.pattern_type is PatternType.LITERAL and permission.name == denial.name
