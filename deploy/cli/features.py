"""Implements `klamm features ...`."""

from __future__ import annotations

from ...client.structs import UpgradeType
from ..terminal.output import connected_admin, print_json, print_table, say


def describe(bootstrap_servers: str | None, as_json: bool) -> None:
    """Prints the finalized level and the newest one."""
    with connected_admin(bootstrap_servers) as admin:
        cluster = admin.describe_cluster()
    now, newest = cluster.metadata_version, cluster.metadata_version_max
    if as_json:
        print_json([{"feature": "metadata.version", "finalized": now, "newest": newest}])
        return
    print_table(("feature", "finalized", "newest"), [("metadata.version", now, newest)])
    if now < newest:
        say("After all nodes have the new version of Klamm, and it works well, run: klamm features upgrade")


def upgrade(bootstrap_servers: str | None, metadata_version: int | None, dry_run: bool) -> None:
    """Raises the finalized level, by default to the newest one that the broker knows."""
    with connected_admin(bootstrap_servers) as admin:
        wanted = admin.describe_cluster().metadata_version_max if metadata_version is None else metadata_version
        admin.update_features(wanted, validate_only=dry_run)
    say(f"metadata.version can be raised to {wanted}." if dry_run else f"metadata.version is {wanted} now.")


def downgrade(bootstrap_servers: str | None, metadata_version: int, unsafe: bool, dry_run: bool) -> None:
    """Lowers the finalized level if the controllers agree."""
    kind = UpgradeType.UNSAFE_DOWNGRADE if unsafe else UpgradeType.SAFE_DOWNGRADE
    with connected_admin(bootstrap_servers) as admin:
        admin.update_features(metadata_version, validate_only=dry_run, upgrade_type=kind)
    is_now = f"metadata.version is {metadata_version} now."
    say(f"metadata.version can be lowered to {metadata_version}." if dry_run else is_now)
