"""The ACLs that leave with a deleted user, so that neither a new user of that name nor a standby keeps its rights."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from ..client.structs import ConfigResource
from ..proto.access_control import (
    ANYTHING,
    AccessControlEntry,
    AccessControlFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from ..proto.errors import ClusterAuthorizationFailedError, KafkaError, SecurityDisabledError

if TYPE_CHECKING:
    from ..client.admin import Admin

OPENS_WITHOUT_ACLS: Final = "allow.everyone.if.no.acl.found"

STORED_ACLS_STAY: Final = (
    "The cluster checks no ACLs. If it has stored some for this user, remove them when it does again."
)


class UserAllows(NamedTuple):
    """The allows of one user. Its denies always stay."""

    removable: list[AccessControlEntry]
    kept: list[AccessControlEntry]
    """Without these, everybody could use their resources."""
    are_known: bool = True
    """False if the cluster checks no ACLs. It then neither shows nor removes those that it has stored."""

    def check_not_needed(self, user: str) -> None:
        """Checks that a user can still delete its own password after these ACLs are gone.

        :raises KafkaError: it may need one of them
        """
        for entry in self.removable:
            if entry.resource_type is ResourceType.CLUSTER and entry.operation in (Operation.ALTER, Operation.ALL):
                raise KafkaError(f"{user} would lose its own permission half-way; log in as another administrator")


def allows_leaving_with(admin: Admin, user: str, mechanism: str | None) -> UserAllows:
    """Returns the allows of a user if this is its last password. None stands for all of its passwords.

    Remove them before the password, so that a failed attempt can be repeated.
    """
    mechanisms = [known.mechanism for known in admin.describe_user_scram_credentials() if known.user == user]
    if mechanism is not None and mechanisms != [mechanism]:
        return UserAllows([], [])
    try:
        acls = admin.describe_acls()
    except SecurityDisabledError:
        return UserAllows([], [], are_known=False)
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


type _Pattern = tuple[ResourceType, PatternType, str]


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
