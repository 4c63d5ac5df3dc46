"""The ACLs that leave with a deleted user, so that neither a new user of that name nor a standby keeps its rights."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from ...proto.access_control import (
    ANYTHING,
    AccessControlEntry,
    AccessControlFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from ...proto.errors import ClusterAuthorizationFailedError, SecurityDisabledError
from ..structs import ConfigResource

if TYPE_CHECKING:
    from ..admin import Admin

OPENS_WITHOUT_ACLS: Final = "allow.everyone.if.no.acl.found"


class UserAllows(NamedTuple):
    """The allows of one user. Its denies always stay."""

    removable: list[AccessControlEntry]
    kept: list[AccessControlEntry]
    """Without these, everybody could use their resources."""

    @property
    def include_administration(self) -> bool:
        """True if the user may need one of the removable ACLs to delete a password."""
        return any(
            entry.resource_type is ResourceType.CLUSTER and entry.operation in (Operation.ALTER, Operation.ALL)
            for entry in self.removable
        )


def allows_of(admin: Admin, user: str) -> UserAllows:
    """Returns the allows of a user. Remove them before its last password, so that a failed attempt can be repeated."""
    try:
        acls = admin.describe_acls()
    except SecurityDisabledError:
        return UserAllows([], [])
    allows = split_allows(acls, user)
    if allows.kept and not _may_open_without_acls(admin):
        return UserAllows(allows.removable + allows.kept, [])
    return allows


def remove_allows(admin: Admin, allows: UserAllows) -> None:
    """Removes those that are removable."""
    if allows.removable:
        admin.delete_acls([AccessControlFilter.exactly(entry) for entry in allows.removable])


def split_allows(acls: Sequence[AccessControlEntry], user: str) -> UserAllows:
    """Returns the allows of a user, in a cluster that opens each resource without an ACL to everybody."""
    own = dict.fromkeys(
        entry for entry in acls if entry.principal == f"User:{user}" and entry.permission is Permission.ALLOW
    )
    patterns_of_others = {_pattern(entry) for entry in acls if entry not in own}
    # A wider pattern of the user counts too, because it either stays or lies within one that does.
    all_patterns = set(map(_pattern, acls))
    allows = UserAllows([], [])
    for entry in own:
        is_covered = _pattern(entry) in patterns_of_others or not all_patterns.isdisjoint(_wider_patterns(entry))
        (allows.removable if is_covered else allows.kept).append(entry)
    return allows


_Pattern = tuple[ResourceType, PatternType, str]


def _pattern(entry: AccessControlEntry) -> _Pattern:
    return entry.resource_type, entry.pattern_type, entry.name


def _wider_patterns(entry: AccessControlEntry) -> set[_Pattern]:
    everything = (entry.resource_type, PatternType.LITERAL, ANYTHING)
    if _pattern(entry) == everything:
        return set()
    prefixes = {(entry.resource_type, PatternType.PREFIXED, entry.name[: end + 1]) for end in range(len(entry.name))}
    return (prefixes | {everything}) - {_pattern(entry)}


def _may_open_without_acls(admin: Admin) -> bool:
    """Returns False only if all running brokers say that they close a resource without ACLs."""
    running = [broker.broker_id for broker in admin.describe_cluster().brokers if not broker.fenced]
    try:
        described = admin.describe_configs(
            ConfigResource("BROKER", str(broker_id), {OPENS_WITHOUT_ACLS: None}) for broker_id in running
        )
    except ClusterAuthorizationFailedError:
        return True
    return {entry.value for entries in described.values() for entry in entries} != {"false"}
