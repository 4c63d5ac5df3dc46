"""Implements `klamm controller list`, `add` and `remove`."""

from __future__ import annotations

from ...client.structs import QuorumInfo, QuorumNodeInfo
from ...proto.errors import NodeNotReadyError
from ..terminal.output import connected_admin, print_json, print_table, say


def list_all(bootstrap_servers: str | None, as_json: bool) -> None:
    """Prints all controllers, as the active one sees them."""
    with connected_admin(bootstrap_servers) as admin:
        quorum = admin.describe_cluster().quorum
    if quorum is None:
        raise NodeNotReadyError("no controller answers")
    rows = [(node, _role(quorum, node)) for node in quorum.nodes]
    rows += [(node, "observer") for node in quorum.observers]
    if as_json:
        print_json(
            [
                {
                    "controller": node.controller_id,
                    "role": role,
                    "address": f"{node.host}:{node.port}",
                    "reachable": node.reachable,
                    "lag": node.lag,
                    "directory_id": None if node.directory_id is None else str(node.directory_id),
                }
                for node, role in rows
            ]
        )
        return
    print_table(
        ("controller", "role", "address", "lag"),
        [
            (
                node.controller_id,
                role if node.reachable else f"{role}, not reachable",
                f"{node.host}:{node.port}",
                "" if node.lag is None else node.lag,
            )
            for node, role in rows
        ],
    )


def add(bootstrap_servers: str | None, controller: int) -> None:
    """Returns once its vote is committed."""
    with connected_admin(bootstrap_servers) as admin:
        admin.add_controller(controller)
    say(f"controller-{controller} votes now.")


def remove(bootstrap_servers: str | None, controller: int) -> None:
    """Returns once the removal is committed."""
    with connected_admin(bootstrap_servers) as admin:
        admin.remove_controller(controller)
    say(f"controller-{controller} has no vote any more. You can stop it.")


def _role(quorum: QuorumInfo, node: QuorumNodeInfo) -> str:
    return "active" if node.controller_id == quorum.active_controller_id else "voter"
