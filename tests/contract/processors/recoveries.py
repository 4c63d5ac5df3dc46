"""The three ways to recover that lose records.

Each function saves a cluster while orders keep arriving. It returns another function, which brings that state back
once the cluster is dead, and returns the cluster that then serves.
"""

import shutil
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from contract.processors.engines import running
from contract.processors.orders import orders_in
from harness.klamm_command import KLAMM, run_klamm
from harness.migration import migrate
from harness.waiting import wait_for
from klamm.deploy.local import LocalCluster

type Recover = Callable[[], LocalCluster]

_SETTINGS: Final = {
    "remote.log.backup.interval.ms": 1000,
    "offsets.topic.num.partitions": 1,
    "transaction.state.log.num.partitions": 1,
}


def new_cluster(exits: ExitStack, *, has_bucket: bool = False) -> LocalCluster:
    return exits.enter_context(LocalCluster(1, 1, combined=True, bucket=has_bucket, settings=_SETTINGS))


def bucket(cluster: LocalCluster, folder: Path, _exits: ExitStack) -> Recover:
    assert cluster.bucket_url is not None
    objects = cluster.bucket_url.removeprefix("file://")
    since = time.monotonic()

    def has_new_round() -> bool:
        waited_ms = 1000 * (time.monotonic() - since)
        status = cluster.describe().bucket
        return status is not None and status.restorable_age_ms is not None and status.restorable_age_ms < waited_ms

    wait_for(has_new_round)
    cluster.pause(1)  # so that the copy is what a crash would leave
    saved = shutil.copytree(objects, folder / "bucket")
    cluster.resume(1)

    def recover() -> LocalCluster:
        shutil.rmtree(objects)
        shutil.move(saved, objects)
        cluster.restore_from_bucket()
        return cluster

    return recover


def directory(cluster: LocalCluster, folder: Path, exits: ExitStack) -> Recover:
    def run(command: str, servers: str) -> None:
        done = run_klamm(command, str(folder / "backup"), "--bootstrap-servers", servers, is_known=True)
        assert done.returncode == 0, done.stdout + done.stderr

    run("backup", cluster.bootstrap_servers)

    def recover() -> LocalCluster:
        successor = new_cluster(exits)
        run("restore", successor.bootstrap_servers)
        return successor

    return recover


def standby(cluster: LocalCluster, folder: Path, exits: ExitStack) -> Recover:
    successor = new_cluster(exits)
    source = cluster.kafka_bootstrap_servers
    target = successor.bootstrap_servers
    migrate("copy", "--once", source=source, target=target)
    with running([str(KLAMM), "migrate", "copy", "--from", source, "--bootstrap-servers", target], folder):
        # The copier follows the groups when it starts. With the later orders, the records get ahead of them.
        _wait_for_more_orders(successor, 1)
        _wait_for_more_orders(successor, 20)

    def recover() -> LocalCluster:
        migrate("promote", "--force", "--yes", "*", source=None, target=target)
        return successor

    return recover


def _wait_for_more_orders(cluster: LocalCluster, count: int) -> None:
    wanted = len(orders_in(cluster)) + count
    wait_for(lambda: len(orders_in(cluster)) >= wanted)
