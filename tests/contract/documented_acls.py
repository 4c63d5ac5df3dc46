"""Gives a user of a secure cluster the rights that docs/security/access.md lists for it: runs the commands of that
page.
"""

from __future__ import annotations

import shlex
from pathlib import Path

from harness.klamm_command import run_klamm
from harness.samples import sample
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.client_settings import settings_path


def grant_documented(cluster: LocalCluster, user: str) -> None:
    """Adds the user, with every right that the page gives it and no other."""
    lines = (sample("acls-streams") + sample("acls-connect")).replace("\\\n", " ").splitlines()
    commands = [shlex.split(line) for line in lines]
    granting = [words for words in commands if f"User:{user}" in words]
    assert granting, f"the page has no commands for {user}"
    environment = {
        "KLAMM_BOOTSTRAP_SERVERS": cluster.bootstrap_servers,
        "KLAMM_CLIENT_CONFIG": str(settings_path(cluster.data_folder, "klamm", "admin")),
    }
    for words in granting:
        done = run_klamm(*words[1:], environment=environment)
        assert done.returncode == 0, done.stdout + done.stderr
    cluster.add_user(user)  # comes last: it returns when every broker knows all of this


def client_file(cluster: LocalCluster, user: str, path: Path) -> Path:
    """Writes the settings with which a program in Java logs in. Returns the path."""
    settings = cluster.client_settings("java", user)
    path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()), encoding="utf-8")
    return path
