"""The users of a secure cluster: one for each client library, named after it, and one for all copiers."""

from collections.abc import Collection, Iterable
from pathlib import Path
from typing import Final

from campaigns.clients.connection import write_connection
from campaigns.clients.copiers.programs import JAVA
from campaigns.clients.copiers.topics import INPUT, OUTPUT
from campaigns.clients.program import LIBRARIES
from campaigns.cluster.cluster import Cluster

COPIER: Final = "copier"
_EVERY: Final = "*"


def create_users(cluster: Cluster, topics: Collection[str]) -> None:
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


def write_connections(cluster: Cluster, folder: Path, user: str | None = None) -> dict[str, Path]:
    """Writes the connection file of each library, and returns the paths. Each logs in as its own user, or as `user`."""
    folder.mkdir(parents=True, exist_ok=True)
    return {library: _write(cluster, folder, library, user or library) for library in _libraries(user)}


def _libraries(user: str | None) -> Iterable[str]:
    return LIBRARIES if user is None else (*LIBRARIES, JAVA)


def _write(cluster: Cluster, folder: Path, library: str, user: str) -> Path:
    path = folder / f"{library}-connection.json"
    write_connection(path, cluster.connection(library, user))
    return path
