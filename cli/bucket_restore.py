"""Restores a bucket into a local cluster, as `klamm restore URL` does if no --config is given."""

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from pathlib import Path

import typer

from ..base.bucket_url import BucketUrl
from ..deploy.machine.errors import DeployError
from ..deploy.machine.layout import BUCKET_FOLDER, ClusterLayout, check_new_folder
from ..deploy.machine.ports import PortReservation
from ..deploy.machine.removal import check_no_nodes, remove
from ..deploy.machine.restoring import prepare_restore
from ..deploy.machine.security_files import ADMIN, APP, authority_path, first_users, user_folder
from ..deploy.machine.settings import REHEARSAL_DIR
from ..deploy.machine.standing_cluster import ClusterPlan, StandingCluster, exists, lock
from ..deploy.node.restore import LoginsNeededError, RestoreOptions, run_restore
from .terminal.output import fail, say
from .terminal.tables import shown_path
from .up import UpOptions, check_ports, existing_cluster, read_bucket, read_settings


def restore_local_cluster(options: RestoreOptions, folder: Path, wanted: UpOptions) -> None:
    """Restores a cluster into this folder. A new one becomes secure if the restore point needs that."""
    try:
        _restore(options, folder, wanted)
    except LoginsNeededError:
        if exists(folder):
            fail(
                f"the old cluster had users or ACLs, but the one in {folder} has no logins. Choose another --folder, "
                "or add --no-secure to let every account on this computer read the records"
            )
        say("The old cluster had users or ACLs, so this one needs TLS and logins. --no-secure turns that off.")
        _restore(options, folder, replace(wanted, secure=True))


def _restore(options: RestoreOptions, folder: Path, wanted: UpOptions) -> None:
    settings = list(options.bucket_settings)
    if options.is_rehearsal:
        if (folder / BUCKET_FOLDER).exists() and not exists(folder):  # `klamm clean` would delete it with the rehearsal
            fail(f"{folder} has the bucket of another cluster; choose another --folder", code=2)
        settings.append(f"{REHEARSAL_DIR}={folder.resolve() / BUCKET_FOLDER}")
    with _local_cluster(options.url, folder, wanted, settings) as layout:
        options = replace(
            options,
            config_files=[node.config_path for node in layout.nodes],
            bucket_settings=(),  # they are in those files now
            users=first_users(folder) if layout.is_secure else (),
            is_testing=layout.is_testing,
            is_open_local_cluster=not layout.is_secure,
        )
        if exit_code := run_restore(options):
            raise typer.Exit(exit_code)
    if layout.is_secure:
        _print_logins(folder)
    elif not options.allows_open:
        say(
            "Once this cluster runs, every account on this computer can read its records. To prevent that, restore "
            "into another --folder with --secure."
        )


def _print_logins(folder: Path) -> None:
    """Says what clients must change, because a local cluster has its own certificates and first users."""
    say(f"Clients must trust {shown_path(authority_path(folder))}. Users keep their passwords, except for these two:")
    for user in (ADMIN, APP):
        say(f"  {user} has the password in {shown_path(user_folder(folder, user))}")


@contextmanager
def _local_cluster(url: str, folder: Path, wanted: UpOptions, settings: list[str]) -> Iterator[ClusterLayout]:
    """Locks the folder, writes the files of its nodes, and yields their layout.

    If the folder has no cluster, one is created, and removed again if the block fails.
    """
    if wanted.brokers is not None and not 1 <= wanted.brokers <= 100:
        fail("--brokers must be 1 to 100", code=2)
    wanted = replace(wanted, settings=read_settings(settings), bucket=read_bucket(url, "source"))
    bucket = BucketUrl.parse(url)
    if bucket.scheme == "file" and not Path(bucket.path).is_dir():  # a new cluster would create it
        fail(f"there is no folder {bucket.path}; check the URL, or mount its disk")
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
                remove(folder, keeps_bucket=not cluster.layout.is_rehearsal)
            raise


def _plan(wanted: UpOptions) -> ClusterPlan:
    """Plans the new cluster, on free ports if the usual ones are taken and the user has chosen none.

    The usual ports may be those of the cluster whose restore is rehearsed.
    """
    plan = replace(wanted.plan(), controllers=1 if wanted.brokers == 1 else 3)
    try:
        check_ports(plan)
    except DeployError:
        if wanted.broker_port or wanted.controller_port or wanted.kafka_port or wanted.http_port:
            raise
        with ExitStack() as held:
            count = plan.controllers + 2 * plan.brokers
            ports = [held.enter_context(closing(PortReservation(plan.host))).port for _ in range(count)]
            return replace(plan, reserved_ports=ports)
    return plan
