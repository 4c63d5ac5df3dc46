"""Who logs in to a secure cluster: each client library as a user with its own name, and the copiers as another one.

In a plain cluster nobody logs in, and everybody may do everything.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from pathlib import Path
from random import Random
from typing import Final

from campaigns.chaos.client_program import LIBRARIES
from campaigns.chaos.cluster import HostedCluster
from campaigns.chaos.connection import write_connection
from campaigns.chaos.copiers.programs import JAVA
from campaigns.chaos.copiers.topics import INPUT, OUTPUT

COPIER: Final = "copier"
SECURE_SHARE: Final = 0.5
"""Of all seeds."""
_EVERY: Final = "*"


def is_secure(seed: int) -> bool:
    """Whether the campaign of this seed has a secure cluster, unless something else is asked for."""
    return Random(f"{seed} security").random() < SECURE_SHARE


def create_users(cluster: HostedCluster, topics: Collection[str]) -> None:
    """Lets the workload use these topics, and the copiers theirs. Every broker knows it when this returns."""
    if cluster.certificates is None:
        return
    users = cluster.users
    for library in LIBRARIES:
        users.add(library, None)
        for topic in topics:
            users.allow(library, ("read", "write"), topic, None, None)
        users.allow(library, ("read",), None, _EVERY, None)
    users.add(COPIER, None)
    users.allow(COPIER, ("read",), INPUT, _EVERY, None)
    users.allow(COPIER, ("write",), OUTPUT, None, _EVERY)


def write_connections(cluster: HostedCluster, folder: Path, user: str | None = None) -> dict[str, Path]:
    """Files with what the client libraries need to connect, by library: each as its own user, or all as `user`."""
    folder.mkdir(parents=True, exist_ok=True)
    return {library: _write(cluster, folder, library, user or library) for library in _libraries(user)}


def _libraries(user: str | None) -> Iterable[str]:
    return LIBRARIES if user is None else (*LIBRARIES, JAVA)


def _write(cluster: HostedCluster, folder: Path, library: str, user: str) -> Path:
    path = folder / f"{library}-connection.json"
    write_connection(path, cluster.connection(library, user))
    return path
