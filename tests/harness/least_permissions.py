"""Creates users with exactly the permissions that the reference gives to a program."""

import re
import uuid
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from harness.repository import ROOT
from klamm.deploy.local import LocalCluster

_CLAUSE = re.compile(r"(.+) on (?:the|all) (topic|group|transactional id|cluster)s?(.*)")


class RequiredPermission(NamedTuple):
    """One ACL, in the words of the guide."""

    operation: str
    kind: str
    name: str


def documented_permissions(program: str) -> list[RequiredPermission]:
    """Returns the permissions in the row whose first cell, without its markup, is `program`."""
    page = (ROOT / "docs/reference/permissions.md").read_text(encoding="utf-8")
    without_links = re.sub(r"\[`?(.+?)`?\]\(.+?\)", r"\1", page)
    section = without_links.partition("## Permissions for each program")[2].partition("\n#")[0]
    [cell] = re.findall(rf"^\| {re.escape(program)} \| (.+) \|$", section, re.MULTILINE)
    permissions = []
    for clause in cell.split("; "):
        match = _CLAUSE.fullmatch(clause)
        assert match, f"not a list of permissions: {clause}"
        operations, kind, names = match.groups()
        for name in re.findall(r"`(.+?)`", names) or ["*"]:
            permissions += [RequiredPermission(operation, kind, name) for operation in re.split(", | and ", operations)]
    return permissions


class User:
    """A new user with only these permissions. `settings` are for the SDK, and `environment` is for commands."""

    def __init__(self, cluster: LocalCluster, folder: Path, permissions: Iterable[RequiredPermission]) -> None:
        self.name = f"user-{uuid.uuid4().hex[:8]}"
        self.password = cluster.add_user(self.name)
        for permission in permissions:
            operation = permission.operation.replace("Configs", "_configs").lower()
            resource = {} if permission.kind == "cluster" else {permission.kind.replace(" ", "_"): permission.name}
            cluster.allow(self.name, operation, **resource)
        self.settings = cluster.client_settings("klamm", self.name)
        login = {key: value for key, value in self.settings.items() if key != "bootstrap_servers"}
        self.file = _write(folder / f"{self.name}.properties", login)
        self.kafka_file = _write(folder / f"{self.name}-kafka.properties", cluster.client_settings("java", self.name))
        self.environment = {"KLAMM_CLIENT_CONFIG": str(self.file), "KLAMM_BOOTSTRAP_SERVERS": cluster.bootstrap_servers}


def _write(path: Path, properties: dict[str, str]) -> Path:
    path.write_text("".join(f"{key}={value}\n" for key, value in properties.items()), encoding="utf-8")
    return path
