"""Copies ACLs and quotas. Passwords cannot be copied, because Kafka does not reveal them."""

from __future__ import annotations

from collections.abc import Mapping, Set
from typing import NamedTuple

from ..client.admin.security import ClientQuota
from ..proto.access_control import AccessControlEntry, AccessControlFilter
from ..proto.errors import ClusterAuthorizationFailedError, KafkaConfigurationError, SecurityDisabledError
from .survey import Migration


class QuotaDifference(NamedTuple):
    """A quota of the source, and the limits that Klamm has for the same clients, if any."""

    quota: ClientQuota
    our_limits: Mapping[str, float | None] | None


def acls_of(migration: Migration) -> tuple[set[AccessControlEntry], set[AccessControlEntry]]:
    """Returns the ACLs of the source, and those of Klamm. Both are empty if the source has none.

    :raises KafkaConfigurationError: they cannot be copied, so that the records would not be protected as before
    """
    if not migration.with_rights:
        return set(), set()
    try:
        theirs = migration.source.patiently(migration.source.acls)
    except SecurityDisabledError:
        theirs = set()
    except ClusterAuthorizationFailedError as error:
        raise KafkaConfigurationError(f"to read the ACLs, {error}. Grant that, or use --without-rights") from None
    if not theirs:
        return set(), set()
    try:
        return theirs, set(migration.target.admin.describe_acls())
    except SecurityDisabledError:
        raise KafkaConfigurationError(
            "the source has ACLs, but Klamm checks none, so everybody could read the copies. Set "
            "authorizer.class.name for all its nodes, or use --without-rights"
        ) from None


def copy_acls(migration: Migration, before: Set[AccessControlEntry]) -> set[AccessControlEntry]:
    """Follows what has changed since the source had the ACLs `before`, and returns those that it has now."""
    theirs, ours = acls_of(migration)
    admin = migration.target.admin
    admin.create_acls(theirs - ours - before)  # first, because a new one may deny what a revoked one did
    if revoked := before - theirs:
        admin.delete_acls(map(AccessControlFilter.exactly, revoked))
    return theirs


def differing_quotas(migration: Migration) -> list[QuotaDifference]:
    """Returns the quotas of the source that Klamm lacks, or has with other limits."""
    if not migration.with_rights:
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
