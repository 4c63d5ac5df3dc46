"""`klamm status`: the state of the cluster in this folder, or of any other one, as tables and as an exit code."""

import json
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from ..base.escaping import listed
from ..deploy.machine.errors import DeployError
from ..deploy.machine.local_status import REGISTRY_TIMEOUT_S
from ..deploy.machine.standing_cluster import StandingCluster, option_for
from ..operations.status.cluster_status import ClusterStatus, wait_until_healthy
from ..operations.status.problems import Finding
from ..proto.severity import Severity
from ..schemas.registry_client import RegistryClient
from .chosen_cluster import chosen_cluster
from .chosen_registry import known_registry
from .commands import name_cluster_in_suggestions
from .folder import NamedFolder
from .terminal.output import PROFILE, Json, Servers, client_errors, reachable_servers, say


def status(
    context: typer.Context,
    bootstrap_servers: Servers = None,
    wait: Annotated[bool, typer.Option("--wait", help="Wait until the cluster is healthy.")] = False,
    timeout: Annotated[
        float, typer.Option("--timeout", min=0, metavar="SECONDS", help="With --wait: give up after this time.")
    ] = 60,
    strict: Annotated[
        bool, typer.Option("--strict", help="Also fail if a note is a warning or is critical. Use this for monitoring.")
    ] = False,
    folder: NamedFolder = None,
    as_json: Json = False,
) -> None:
    """Show the state of controllers, brokers and topics. The exit code is 0 if the cluster is healthy, and
    otherwise 1.
    """
    chosen = chosen_cluster(bootstrap_servers, context.meta.get(PROFILE), folder)
    folder_option = "" if folder is None else option_for(folder)
    if folder is not None:  # most commands have no --folder
        servers = StandingCluster.load(folder).layout.bootstrap_servers
        name_cluster_in_suggestions(context, ["--bootstrap-servers", servers])
    if isinstance(chosen, Path):
        ask = _local(chosen)
    else:
        ask = _with_registry(_remote(chosen), known_registry(context, None, REGISTRY_TIMEOUT_S))
    with client_errors(suggests_status=False):
        cluster_status = wait_until_healthy(ask, timeout, _say_waiting) if wait else ask()
        _show(cluster_status, as_json, strict=strict, folder_option=folder_option)


def _local(folder: Path) -> Callable[[], ClusterStatus]:
    return lambda: StandingCluster.load(folder).status()


def _with_registry(ask: Callable[[], ClusterStatus], registry: RegistryClient | None) -> Callable[[], ClusterStatus]:
    if registry is None:
        return ask

    def ask_both() -> ClusterStatus:
        cluster_status = ask()
        health = registry.health()
        return replace(cluster_status, registry_problems=health.problems, registry_warnings=health.warnings)

    return ask_both


def _remote(bootstrap_servers: str) -> Callable[[], ClusterStatus]:
    from ..operations.status.remote import remote_status  # imported here, because it imports grpc

    servers: list[str | None] = []

    def ask() -> ClusterStatus:
        if not servers:
            servers.append(reachable_servers(bootstrap_servers))
        return remote_status(servers[0] or bootstrap_servers)

    return ask


def _say_waiting(problems: list[str]) -> None:
    say(f"Waiting: {', '.join(problem.rstrip('.') for problem in problems)}", sys.stderr)


def _show(cluster_status: ClusterStatus, as_json: bool, *, strict: bool, folder_option: str) -> None:
    """Prints the state. `folder_option` completes the command that it suggests for a stopped cluster.

    :raises DeployError: the cluster is not healthy, or `strict` is set and a note needs a person
    """
    from .terminal.tables import print_status

    if as_json:
        print(json.dumps(cluster_status.to_json(), indent=2))
    else:
        print_status(cluster_status)
    if len(cluster_status.nodes_down) == len(cluster_status.nodes):
        raise DeployError(f"the cluster is not running; start it with `klamm up{folder_option}`")
    if not cluster_status.healthy:
        raise DeployError(_listed("the cluster is not healthy:", cluster_status.faults))
    urgent = [notice for notice in cluster_status.notices if notice.severity is not Severity.INFO]
    if strict and urgent:
        raise DeployError(_listed("the cluster is healthy, but needs attention:", urgent))
    if not as_json:
        print("The cluster is healthy.")


def _listed(heading: str, findings: list[Finding]) -> str:
    """Returns one problem on the same line, and several on lines of their own."""
    lines = [finding.line for finding in findings]
    return f"{heading} {lines[0]}" if len(lines) == 1 else listed(heading, lines)
