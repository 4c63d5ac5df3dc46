"""Prepares the local cluster that `klamm restore URL` fills if no --config is given."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from pathlib import Path

from ..deploy.machine.errors import DeployError
from ..deploy.machine.layout import ClusterLayout, check_new_folder
from ..deploy.machine.ports import PortReservation
from ..deploy.machine.removal import check_no_nodes, remove
from ..deploy.machine.restoring import prepare_restore
from ..deploy.machine.standing_cluster import ClusterPlan, StandingCluster, exists, lock
from .terminal.output import fail
from .up import UpOptions, check_ports, existing_cluster, read_bucket, read_settings


@contextmanager
def local_cluster_to_restore(
    url: str, folder: Path, *, brokers: int | None, secure: bool, settings: list[str] | None
) -> Iterator[ClusterLayout]:
    """Locks the folder, writes the files of its nodes, and yields their layout.

    If the folder has no cluster, one is created, and removed again if the block fails.
    """
    if brokers is not None and not 1 <= brokers <= 100:
        fail("--brokers must be 1 to 100", code=2)
    wanted = UpOptions(brokers, None, None, None, None, None, False, secure)
    wanted = replace(wanted, settings=read_settings(settings), bucket=read_bucket(url, "source"))
    if is_new := not exists(folder):
        check_new_folder(folder)
        check_no_nodes(folder)
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    with lock(folder):
        cluster = StandingCluster.create(folder, _plan(wanted)) if is_new else existing_cluster(folder, wanted)
        try:
            prepare_restore(cluster.layout, cluster.processes)
            yield cluster.layout
        except BaseException:
            if is_new:  # it would keep a wrong URL or setting for good
                remove(folder, keeps_bucket=True)
            raise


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
