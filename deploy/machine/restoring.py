"""Restores a local cluster from a bucket."""

import shutil
import subprocess
import sys
from collections.abc import Sequence

from .cluster_processes import ClusterProcesses
from .errors import ClusterStateError
from .layout import ClusterLayout, stored_cluster_ids
from .quorum_formation import mark_formed


def prepare_restore(layout: ClusterLayout, processes: ClusterProcesses) -> None:
    """Writes the configuration files of the nodes.

    :raises NodeStateError: one is running
    """
    processes.prepare(layout.nodes)
    mark_formed(layout.folder)  # if the restore fails, its controllers must not begin a new cluster


def replace_all_disks(layout: ClusterLayout, processes: ClusterProcesses, url: str, options: Sequence[str]) -> str:
    """Deletes the data of a cluster that is down, and restores it. Returns what the restore has printed.

    :raises ClusterStateError: the restore has failed
    """
    prepare_restore(layout, processes)
    # The command gets a process of its own, because a test may have a running event loop or a frozen clock.
    command = [sys.executable, "-P", "-m", "klamm.cli", "restore", url, "--take-over", "--old-is-down", *options]
    command += [f"--config={spec.config_path}" for spec in layout.nodes]
    command.append("--no-secure")  # the nodes keep their files, so they are as protected as before
    if layout.is_testing:
        command.append("--testing")
    command += [f"--cluster={cluster_id}" for cluster_id in stored_cluster_ids(layout)]  # the bucket may have others
    for spec in layout.nodes:
        shutil.rmtree(spec.data_folder, ignore_errors=True)
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise ClusterStateError(done.stderr.strip())
    return done.stdout
