"""Gives a user of a secure cluster the permissions that docs/reference/permissions.md lists for it."""

from pathlib import Path

from harness.samples import run_shell, sample
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.client_settings import settings_path


def grant_documented(cluster: LocalCluster, user: str) -> None:
    """Adds the user, with every permission that the page gives it and no other."""
    [commands] = [each for each in (sample("acls-streams"), sample("acls-connect")) if f"User:{user} " in each]
    environment = {
        "KLAMM_BOOTSTRAP_SERVERS": cluster.bootstrap_servers,
        "KLAMM_CLIENT_CONFIG": str(settings_path(cluster.data_folder, "klamm", "admin")),
    }
    run_shell(commands, cluster.data_folder, environment)
    cluster.add_user(user)  # comes last: it returns when every broker knows all of this


def client_file(cluster: LocalCluster, user: str, path: Path) -> Path:
    """Writes the settings with which a program in Java logs in. Returns the path."""
    settings = cluster.client_settings("java", user)
    path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()), encoding="utf-8")
    return path
