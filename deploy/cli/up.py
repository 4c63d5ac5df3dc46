"""Decides what `klamm up` starts: a new cluster with the given options, or the existing one in the folder."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from itertools import combinations
from pathlib import Path
from typing import Final

import typer

from ...client.security import FILE_VARIABLE
from ..machine.client_settings import FILES, settings_path
from ..machine.errors import DeployError, PortInUseError
from ..machine.layout import ClusterLayout
from ..machine.node_process import ProcessState
from ..machine.ports import PortReservation
from ..machine.security_files import ADMIN, APP
from ..machine.standing_cluster import ClusterPlan, StandingCluster
from ..terminal.tables import shown_path

_DEFAULT: Final = ClusterPlan()


@dataclass(frozen=True, slots=True)
class Wishes:
    """The options of `klamm up`. None means that the option was not given."""

    brokers: int | None
    controllers: int | None
    broker_port: int | None
    controller_port: int | None
    kafka_port: int | None
    http_port: int | None
    combined: bool
    secure: bool = False

    def plan(self) -> ClusterPlan:
        """Returns the plan of a new cluster with these options."""
        return ClusterPlan(
            brokers=self.brokers or _DEFAULT.brokers,
            controllers=self.controllers or _DEFAULT.controllers,
            first_broker_port=self.broker_port or _DEFAULT.first_broker_port,
            first_controller_port=self.controller_port or _DEFAULT.first_controller_port,
            first_kafka_port=self.kafka_port or _DEFAULT.first_kafka_port,
            first_http_port=self.http_port,
            combined=self.combined,
            secure=self.secure,
        )


def check_ports(plan: ClusterPlan) -> None:
    """Checks that the ports of a new cluster are free, before they are stored in its configuration.

    :raises typer.BadParameter: two nodes would have the same port
    :raises DeployError: other programs use some of them, or they need root permissions
    """
    ports = _ports_by_option(plan)
    for one, other in combinations(ports, 2):
        if set(ports[one]) & set(ports[other]):
            # The defaults do not overlap, so the user chose at least one of the two.
            moved, kept = (other, one) if ports[one] == _ports_by_option(_DEFAULT).get(one) else (one, other)
            message = f"{_shown(ports[moved])} would overlap with {_shown(ports[kept])} of {kept}; choose another port"
            raise typer.BadParameter(message, param_hint=moved)
    taken = {option: error for option in ports if (error := _first_taken(plan.host, ports[option])) is not None}
    if taken:
        raise DeployError(f"{next(iter(taken.values()))}; choose other ports with {' and '.join(taken)}")


def existing_cluster(folder: Path, wishes: Wishes) -> StandingCluster:
    """Loads the cluster in this folder.

    :raises typer.BadParameter: it does not match the options
    """
    cluster = StandingCluster.load(folder)
    is_down = set(cluster.states().values()) == {ProcessState.DOWN}
    if not cluster.layout.kafka_bootstrap_servers and is_down:
        cluster = cluster.with_kafka_ports(wishes.kafka_port)
    if not cluster.layout.http_ports and is_down:
        cluster = cluster.with_metrics()
    if not cluster.layout.network.is_closed and is_down:
        cluster = cluster.with_sockets()
    layout = cluster.layout
    asked_and_there = (
        ("brokers", wishes.brokers, len(layout.brokers)),
        ("controllers", wishes.controllers, len(layout.controllers)),
        ("broker-port", wishes.broker_port, layout.brokers[0].port),
        ("controller-port", wishes.controller_port, layout.controllers[0].port),
        ("kafka-port", wishes.kafka_port, layout.brokers[0].kafka_port),
        ("http-port", wishes.http_port, layout.brokers[0].http_port),
    )
    for name, asked, there in asked_and_there:
        if asked is not None and asked != there:
            message = (
                f"the cluster in {folder} has {there}; delete it with `klamm clean`, or use --folder for another one"
            )
            raise typer.BadParameter(message, param_hint=f"--{name}")
    if wishes.combined and not layout.is_combined:
        message = (
            f"the cluster in {folder} runs brokers and controllers in separate processes; delete it with `klamm clean`"
        )
        raise typer.BadParameter(message, param_hint="--combined")
    if wishes.secure and not layout.is_secure:
        message = f"the cluster in {folder} was created without logins; delete it with `klamm clean`"
        raise typer.BadParameter(message, param_hint="--secure")
    return cluster


def print_logins(layout: ClusterLayout, folder_option: str) -> None:
    """Says how clients log in to a secure cluster."""
    print(f"Clients need TLS and a login. Settings for the user {APP}:")
    for client, name in FILES.items():
        print(f"  {name + ':':<23} {shown_path(settings_path(layout.folder, client))}")
    folder = shown_path(settings_path(layout.folder, "klamm", ADMIN).parent)
    print(f"Those for {ADMIN}, who may do everything, are in {folder}.")
    if folder_option:
        print(f"The user {APP} may do nothing yet. To give it rights with `klamm acls`, log in as {ADMIN}:")
        print(f"  export {FILE_VARIABLE}={shlex.quote(str(settings_path(layout.folder, 'klamm', ADMIN)))}")
        print(f"  export KLAMM_BOOTSTRAP_SERVERS={layout.bootstrap_servers}")
        return
    print(f"The klamm command logs in as {ADMIN} by itself. The user {APP} may do nothing yet.")
    print("For example, let it write to a topic:")
    print(f"  klamm acls add --allow-principal User:{APP} --producer --topic orders")


def _ports_by_option(plan: ClusterPlan) -> dict[str, range]:
    ports = {
        "--kafka-port": plan.kafka_ports,
        "--broker-port": plan.broker_ports,
        "--controller-port": plan.controller_ports,
    }
    if plan.first_http_port is not None:
        ports["--http-port"] = range(plan.first_http_port, plan.first_http_port + plan.process_count)
    return ports


def _first_taken(host: str, ports: range) -> PortInUseError | None:
    for port in ports:
        try:
            PortReservation(host, port).close()
        except PortInUseError as error:
            return error
    return None


def _shown(ports: range) -> str:
    return f"ports {ports[0]} to {ports[-1]}" if len(ports) > 1 else f"port {ports[0]}"
