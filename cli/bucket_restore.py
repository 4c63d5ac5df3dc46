"""`klamm restore` with the URL of a bucket. Another process does the work (deploy/node/restore.py)."""

from __future__ import annotations

import subprocess
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path

import typer

from ..deploy.machine.errors import DeployError, check_operating_system
from ..deploy.machine.layout import check_new_folder
from ..deploy.machine.ports import PortReservation
from ..deploy.machine.removal import check_no_nodes, remove
from ..deploy.machine.restoring import prepare_restore, restore_command
from ..deploy.machine.security_files import first_user_options
from ..deploy.machine.standing_cluster import ClusterPlan, StandingCluster, exists, lock
from .folder import option_for
from .terminal.output import fail, say
from .up import UpOptions, check_ports, existing_cluster, read_bucket, read_settings


def run_restore(url: str, options: list[str]) -> None:
    """Exits with its code if it fails."""
    check_operating_system()
    if code := subprocess.run(restore_command(url, options), check=False).returncode:
        raise typer.Exit(2 if code == 2 else 1)


def restore_local(
    url: str, options: list[str], folder: Path, *, brokers: int | None, secure: bool, settings: list[str] | None
) -> None:
    """Restores into the cluster of this folder, whose data must be gone, or into a new one. Does not start it."""
    check_operating_system()
    if brokers is not None and not 1 <= brokers <= 100:
        fail("--brokers must be 1 to 100", code=2)
    wanted = UpOptions(brokers, None, None, None, None, None, False, secure)
    wanted = replace(wanted, settings=read_settings(settings), bucket=read_bucket(url))
    if is_new := not exists(folder):
        check_new_folder(folder)
        check_no_nodes(folder)
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    with lock(folder):
        cluster = StandingCluster.create(folder, _plan(wanted)) if is_new else existing_cluster(folder, wanted)
        try:
            nodes = prepare_restore(cluster.layout, cluster.processes)
            run_restore(url, [*options, *nodes, *(first_user_options(folder) if cluster.layout.is_secure else ())])
        except BaseException:
            if is_new:  # it would keep a wrong URL or setting for good
                remove(folder, keeps_bucket=True)
            raise
    say(f"Start it with: klamm up{option_for(folder)}")


def _plan(wanted: UpOptions) -> ClusterPlan:
    """Plans the new cluster, on free ports if necessary.

    The usual ports may be those of the cluster whose restore is rehearsed.
    """
    plan = replace(wanted.plan(), controllers=1 if wanted.brokers == 1 else 3)
    try:
        check_ports(plan)
    except DeployError:
        with ExitStack() as held:
            count = plan.controllers + 2 * plan.brokers
            ports = [held.enter_context(closing(PortReservation(plan.host))).port for _ in range(count)]
            return replace(plan, reserved_ports=ports)
    return plan
