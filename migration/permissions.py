"""Follows ACLs and quotas. Passwords cannot be copied, because Kafka does not reveal them.

After a promotion, operators lock the programs out of the source. That must not lock them out of Klamm too.
"""

from collections.abc import Collection, Iterable, Mapping, Set
from typing import NamedTuple

from ..client.admin.security import ClientQuota
from ..proto.access_control import (
    ANYTHING,
    EVERYBODY,
    AccessControlEntry,
    AccessControlFilter,
    PatternType,
    Permission,
    ResourceType,
)
from ..proto.errors import ClusterAuthorizationFailedError, KafkaConfigurationError, SecurityDisabledError
from .ledger import Ledger
from .survey import Migration

type _Acls = Set[AccessControlEntry]
type _Entity = tuple[tuple[str, str | None], ...]


class QuotaDifference(NamedTuple):
    """A quota of the source, and the limits that Klamm has for the same clients, if any."""

    quota: ClientQuota
    our_limits: Mapping[str, float | None] | None


def acls_of(migration: Migration) -> tuple[set[AccessControlEntry], set[AccessControlEntry]]:
    """Returns the ACLs of the source, and those of Klamm. Both are empty if the source checks none.

    :raises KafkaConfigurationError: they cannot be copied, so that the records would not be protected as before
    """
    if not migration.with_permissions:
        return set(), set()
    try:
        theirs = migration.source.patiently(migration.source.acls)
    except SecurityDisabledError:
        return set(), set()
    except ClusterAuthorizationFailedError as error:
        raise KafkaConfigurationError(f"to read the ACLs, {error}. Grant that, or use --without-permissions") from None
    try:
        return theirs, set(migration.target.admin.describe_acls())
    except SecurityDisabledError:
        if not theirs:
            return set(), set()
        raise KafkaConfigurationError(
            "the source has ACLs, but Klamm checks none, so everybody could read the copies. Set "
            "authorizer.class.name for all its nodes, or use --without-permissions"
        ) from None


def follow_acls(migration: Migration, ledger: Ledger) -> list[str]:
    """Creates and deletes ACLs as the source has, and returns warnings about those that it leaves alone."""
    theirs, ours = acls_of(migration)
    before = dict.fromkeys(ours, True)
    changes, kept = ledger.compare("ACLs", dict.fromkeys(theirs, True), before)
    promoted = migration.target.promoted_topics() if changes else set()
    frozen = {acl for acl in changes if is_frozen(acl, promoted, is_new=acl in theirs)}
    frozen |= _unsafe_without(frozen, changes.keys(), theirs)
    followed = changes.keys() - frozen

    admin = migration.target.admin
    # The new ones come first, because one may deny what a revoked one did.
    admin.create_acls(followed & theirs, force=True)
    if revoked := followed - theirs:
        admin.delete_acls(map(AccessControlFilter.exactly, revoked))
    ledger.record("ACLs", {acl: changes[acl] for acl in followed}, before)
    warnings = [f"This ACL was deleted on Klamm, and is not copied again: {acl}." for acl in kept]
    warnings += [f"This ACL has changed at the source, but not on Klamm after a promotion: {acl}." for acl in frozen]
    return sorted(warnings)


def is_frozen(acl: AccessControlEntry, promoted: Collection[str], *, is_new: bool) -> bool:
    """Returns True if creating or deleting the ACL could affect the programs of promoted topics. Pure.

    Nobody knows which groups and transactional ids those programs use, so such permissions are only granted.
    """
    if acl.resource_type is ResourceType.TOPIC:
        return any(AccessControlFilter(pattern_type=PatternType.MATCH, name=topic).matches(acl) for topic in promoted)
    return bool(promoted) and not (is_new and acl.permission is Permission.ALLOW)


def _unsafe_without(frozen: _Acls, changed: _Acls, theirs: _Acls) -> set[AccessControlEntry]:
    """Returns the changes that could let somebody in whom the source keeps out with one of the frozen changes."""
    widening = {acl for acl in changed if (acl.permission is Permission.ALLOW) == (acl in theirs)}
    unsafe = set()
    for restriction in frozen - widening:
        for acl in widening:
            if Permission.DENY in (acl.permission, restriction.permission) and _may_overlap(acl, restriction):
                unsafe.add(acl)
    return unsafe


def _may_overlap(first: AccessControlEntry, second: AccessControlEntry) -> bool:
    """Returns True if both ACLs can apply to the same user and resource."""

    def covers(acl: AccessControlEntry, name: str) -> bool:
        return name.startswith(acl.name) if acl.pattern_type is PatternType.PREFIXED else acl.name in (name, ANYTHING)

    shares_user = first.principal == second.principal or EVERYBODY in (first.principal, second.principal)
    shares_name = covers(first, second.name) or covers(second, first.name)
    return first.resource_type is second.resource_type and shares_user and shares_name


def follow_quotas(migration: Migration, ledger: Ledger) -> list[str]:
    """Sets and removes limits as the source has, and returns warnings about those that it leaves alone."""
    if not migration.with_permissions:
        return []
    admin = migration.target.admin
    theirs = _limits(migration.source.patiently(migration.source.quotas))
    ours = _limits(admin.describe_client_quotas())
    changes, kept = ledger.compare("quotas", theirs, ours)
    warnings = [f"{dict(entity)} keeps its {name}, which was changed on Klamm." for entity, name in kept]
    if changes and migration.target.promoted_topics():
        return [*warnings, "Quotas have changed at the source, but are not followed after a promotion."]
    admin.alter_client_quotas([ClientQuota(dict(entity), {name: limit}) for (entity, name), limit in changes.items()])
    ledger.record("quotas", changes, ours)
    return warnings


def _limits(quotas: Iterable[ClientQuota]) -> dict[tuple[_Entity, str], float | None]:
    """Returns each limit by its clients and its name."""
    return {
        (tuple(sorted(quota.entity.items())), name): limit for quota in quotas for name, limit in quota.limits.items()
    }


def differing_quotas(migration: Migration) -> list[QuotaDifference]:
    """Returns the quotas of the source that Klamm lacks, or has with other limits."""
    if not migration.with_permissions:
        return []
    theirs = migration.source.patiently(migration.source.quotas)
    if not theirs:
        return []
    ours = migration.target.admin.describe_client_quotas()
    our_limits = {frozenset(quota.entity.items()): quota.limits for quota in ours}
    differing = [quota for quota in theirs if quota not in ours]
    return [QuotaDifference(quota, our_limits.get(frozenset(quota.entity.items()))) for quota in differing]


def missing_quotas(migration: Migration) -> list[ClientQuota]:
    """Returns the quotas of those users, client ids and addresses that have none on Klamm."""
    return [difference.quota for difference in differing_quotas(migration) if difference.our_limits is None]
