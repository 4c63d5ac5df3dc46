"""Creates users with exactly the rights that the reference gives to a program."""

from __future__ import annotations

import re
import uuid
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from harness.repository import ROOT
from klamm.deploy.local import LocalCluster

_CLAUSE = re.compile(r"(.+) on (?:the|all) (topic|group|transactional id|cluster)s?(.*)")


class Right(NamedTuple):
    """One ACL, in the words of the guide."""

    operation: str
    kind: str
    name: str


def documented_rights(program: str) -> list[Right]:
    """Returns the rights in the row whose first cell, without its markup, is `program`."""
    page = (ROOT / "docs/reference/permissions.md").read_text(encoding="utf-8")
    without_links = re.sub(r"\[`?(.+?)`?\]\(.+?\)", r"\1", page)
    section = without_links.partition("## Permissions for each program")[2].partition("\n#")[0]
    [cell] = re.findall(rf"^\| {re.escape(program)} \| (.+) \|$", section, re.MULTILINE)
    rights = []
    for clause in cell.split("; "):
        match = _CLAUSE.fullmatch(clause)
        assert match, f"not a list of rights: {clause}"
        operations, kind, names = match.groups()
        for name in re.findall(r"`(.+?)`", names) or ["*"]:
            rights += [Right(operation, kind, name) for operation in re.split(", | and ", operations)]
    return rights


class User:
    """A new user with these rights and no others. `settings` are for the SDK, and `environment` is for commands."""

    def __init__(self, cluster: LocalCluster, folder: Path, rights: Iterable[Right]) -> None:
        self.name = f"user-{uuid.uuid4().hex[:8]}"
        self.password = cluster.add_user(self.name)
        for right in rights:
            operation = right.operation.replace("Configs", "_configs").lower()
            resource = {} if right.kind == "cluster" else {right.kind.replace(" ", "_"): right.name}
            cluster.allow(self.name, operation, **resource)
        self.settings = cluster.client_settings("klamm", self.name)
        login = {key: value for key, value in self.settings.items() if key != "bootstrap_servers"}
        self.file = _write(folder / f"{self.name}.properties", login)
        self.kafka_file = _write(folder / f"{self.name}-kafka.properties", cluster.client_settings("java", self.name))
        self.environment = {"KLAMM_CLIENT_CONFIG": str(self.file), "KLAMM_BOOTSTRAP_SERVERS": cluster.bootstrap_servers}


def _write(path: Path, properties: dict[str, str]) -> Path:
    path.write_text("".join(f"{key}={value}\n" for key, value in properties.items()), encoding="utf-8")
    return path
