"""All access control entries of a cluster, and the one decision that brokers and controllers ask for.

The order is that of Kafka's StandardAuthorizer: any entry that denies wins, then any that allows; if no entry names the
resource at all, the default decides. Super users are not looked at here (`authorization.py`).
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Final, override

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

type _ByPrincipal = dict[str, list[AccessControlEntry]]


class _Index:
    """The entries of one resource type, by name and principal."""

    __slots__ = ("by_principal", "lengths", "literal", "prefixed")

    def __init__(self, entries: Sequence[AccessControlEntry]) -> None:
        self.by_principal = _grouped(entries, lambda entry: entry.principal)
        self.literal: dict[str, _ByPrincipal] = {}
        self.prefixed: dict[str, _ByPrincipal] = {}
        for entry in entries:
            by_name = self.literal if entry.pattern_type is PatternType.LITERAL else self.prefixed
            by_principal = by_name.setdefault(entry.name, {})
            by_principal.setdefault(entry.principal, []).append(entry)
        # A look-up costs one step for each length that a prefix has.
        self.lengths = sorted({len(name) for name in self.prefixed})

    def of(self, name: str) -> list[_ByPrincipal]:
        """Returns the entries of each pattern that applies to a resource."""
        patterns = [self.literal.get(name), self.literal.get(ANYTHING)]
        patterns += [self.prefixed.get(name[:length]) for length in self.lengths if length <= len(name)]
        return [pattern for pattern in patterns if pattern]


class AccessRules:
    """Immutable. Images of the metadata share it until an entry is added or removed, so what is remembered about its
    decisions is forgotten with it."""

    def __init__(self, entries: Iterable[AccessControlEntry] = ()) -> None:
        self.entries: Final = tuple(entries)

    @override
    def __eq__(self, other: object) -> bool:
        return isinstance(other, AccessRules) and self.entries == other.entries

    @override
    def __hash__(self) -> int:
        return hash(self.entries)

    @override
    def __repr__(self) -> str:
        return f"AccessRules({list(map(str, self.entries))})"

    @cached_property
    def _by_type(self) -> dict[ResourceType, _Index]:
        """The entries with their addresses in the form of `normal_host`. `entries` has them as they were written."""
        comparable = (
            entry if entry.host == ANYTHING else replace(entry, host=normal_host(entry.host)) for entry in self.entries
        )
        by_type = _grouped(comparable, lambda entry: entry.resource_type)
        return {resource_type: _Index(entries) for resource_type, entries in by_type.items()}

    @cached_property
    def _by_name(self) -> dict[str, list[AccessControlEntry]]:
        return _grouped(self.entries, lambda entry: entry.name)

    @cached_property
    def _by_principal(self) -> _ByPrincipal:
        return _grouped(self.entries, lambda entry: entry.principal)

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
        patterns = index.of(name)
        allowed = False
        for entry in _entries_for(patterns, principal, host):
            if entry.permission is Permission.DENY:
                if entry.operation in (operation, Operation.ALL):
                    return False
            elif entry.operation in allowing:
                allowed = True
        return allowed if patterns else without_entries

    def allows_only_by_wildcard(
        self, principal: str, host: str, operation: Operation, resource_type: ResourceType, name: str
    ) -> bool:
        """Returns True if some entries allow this, and each of them is for all resources of its type."""
        index = self._by_type.get(resource_type)
        if index is None:
            return False
        allowing = _INCLUDED.get(operation) or (operation, Operation.ALL)
        entries = _entries_for(index.of(name), principal, host)
        allowed = [entry for entry in entries if entry.permission is Permission.ALLOW and entry.operation in allowing]
        return bool(allowed) and all(map(_covers_all, allowed))

    def denies(self, principal: str, host: str, operation: Operation, resource_type: ResourceType, name: str) -> bool:
        """Returns True if an entry forbids this, which is more than that none allows it."""
        index = self._by_type.get(resource_type)
        return index is not None and any(
            entry.permission is Permission.DENY and entry.operation in (operation, Operation.ALL)
            for entry in _entries_for(index.of(name), principal, host)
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
        for entry in _entries_for([index.by_principal], principal, host):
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
        # Each of these holds all matches. A request can have thousands of filters, so only the shortest is searched.
        candidates: list[Sequence[AccessControlEntry]] = [self.entries]
        if chosen.principal is not None:
            candidates.append(self._by_principal.get(chosen.principal, ()))
        if chosen.name is not None and chosen.pattern_type is not PatternType.MATCH:
            candidates.append(self._by_name.get(chosen.name, ()))
        shortest = min(candidates, key=len)
        return (entry for entry in shortest if chosen.matches(entry))


def _grouped[K](
    entries: Iterable[AccessControlEntry], key: Callable[[AccessControlEntry], K]
) -> dict[K, list[AccessControlEntry]]:
    groups: dict[K, list[AccessControlEntry]] = {}
    for entry in entries:
        groups.setdefault(key(entry), []).append(entry)
    return groups


def _entries_for(patterns: Iterable[_ByPrincipal], principal: str, host: str) -> Iterator[AccessControlEntry]:
    """Yields the entries that apply to this principal on this host."""
    for by_principal in patterns:
        for entry in (*by_principal.get(principal, ()), *by_principal.get(EVERYBODY, ())):
            if entry.host in (ANYTHING, host) or ("/" in entry.host and is_in_network(host, entry.host)):
                yield entry


def _covers_all(entry: AccessControlEntry) -> bool:
    return entry.name == ANYTHING and entry.pattern_type is PatternType.LITERAL


def _covers(denial: AccessControlEntry, permission: AccessControlEntry) -> bool:
    """Returns True if the denial takes back everything that the permission gives."""
    if denial.pattern_type is PatternType.PREFIXED:
        return not _covers_all(permission) and permission.name.startswith(denial.name)
    return permission.pattern_type is PatternType.LITERAL and permission.name == denial.name
