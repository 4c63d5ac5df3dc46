"""Restores ACLs, passwords and quotas, or tells which of them a cluster lacks.

A permission that is in the backup but not in the cluster may have been revoked on purpose, so `restore.py` decides
whether to restore it.
"""

from ...client.admin import AsyncAdmin
from ...client.admin.security import StoredCredential
from ...proto.access_control import AccessControlEntry
from ...proto.errors import ClusterAuthorizationFailedError, ErrorCode, KafkaConfigurationError, KafkaError
from .archive import Archive
from .manifest import Manifest
from .restored import Restored


async def has_acls(admin: AsyncAdmin) -> bool | None:
    """Returns True if the cluster has ACLs or hides them from this user, and None if it has no authorizer."""
    try:
        return bool(await admin.describe_acls())
    except ClusterAuthorizationFailedError:
        return True
    except KafkaError as error:
        if error.error_code is not ErrorCode.SECURITY_DISABLED:
            raise
        return None


async def restore_permissions(admin: AsyncAdmin, archive: Archive, manifest: Manifest, restored: Restored) -> None:
    """Brings back users and ACLs. ACLs are last: with them, the cluster no longer counts as empty."""
    await _restore_users(admin, manifest, _credentials(archive, restored), restored)
    missing = await _missing_acls(admin, manifest, restored)
    if missing:
        await admin.create_acls(missing, force=True)
        restored.acls = len(missing)
        restored.permissions_back += map(_acl_in_words, missing)


async def note_missing_permissions(admin: AsyncAdmin, manifest: Manifest, restored: Restored) -> None:
    """Notes the users and ACLs of the backup that the cluster lacks; all of them if the user may not see that."""
    try:
        users = set(manifest.users) - await _users(admin) if manifest.users else set()
        acls = await _missing_acls(admin, manifest, restored)
    except ClusterAuthorizationFailedError:
        users = set(manifest.users)
        acls = manifest.access_control_entries()
    restored.permissions_left_out = [*map(_user_in_words, sorted(users)), *map(_acl_in_words, acls)]


async def restore_quotas(admin: AsyncAdmin, manifest: Manifest, restored: Restored, *, replaces: bool) -> None:
    """Restores quotas. Users, client ids and addresses that already have quotas keep them, unless `replaces` is set."""
    quotas = manifest.client_quotas()
    if quotas and not replaces:
        there = {frozenset(quota.entity.items()) for quota in await admin.describe_client_quotas()}
        quotas = [quota for quota in quotas if frozenset(quota.entity.items()) not in there]
    if quotas:
        await admin.alter_client_quotas(quotas)
        restored.quotas = len(quotas)


async def _missing_acls(admin: AsyncAdmin, manifest: Manifest, restored: Restored) -> list[AccessControlEntry]:
    """Returns the saved ACLs that the cluster lacks.

    If it has no authorizer, the list is empty and `restored` gets a note.
    """
    try:
        there = set(await admin.describe_acls()) if manifest.acls else set()
    except KafkaError as error:
        if error.error_code is not ErrorCode.SECURITY_DISABLED:
            raise
        restored.acls_left_out = len(manifest.acls)
        return []
    return [entry for entry in manifest.access_control_entries() if entry not in there]


def _credentials(archive: Archive, restored: Restored) -> list[StoredCredential]:
    try:
        return archive.read_credentials()
    except KafkaConfigurationError as error:
        restored.left_out.append(f"the passwords: {error}")
        return []


async def _restore_users(
    admin: AsyncAdmin, manifest: Manifest, credentials: list[StoredCredential], restored: Restored
) -> None:
    """Restores passwords. A user who already has one keeps it: it may have been changed for a reason. Users who had no
    password at the last backup get none, because the saved credentials can be older than that backup.
    """
    there = await _users(admin)
    missing = [
        credential for credential in credentials if credential.user in manifest.users and credential.user not in there
    ]
    await admin.import_scram_credentials(missing)
    back = {credential.user for credential in missing}
    restored.passwords = len(back)
    restored.permissions_back += map(_user_in_words, sorted(back))
    restored.users = sorted(set(manifest.users) - there - back)


async def _users(admin: AsyncAdmin) -> set[str]:
    return {credential.user for credential in await admin.describe_user_scram_credentials()}


def _user_in_words(user: str) -> str:
    return f"user {user!r}"


def _acl_in_words(entry: AccessControlEntry) -> str:
    return f"ACL {str(entry)!r}"
