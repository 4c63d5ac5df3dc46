"""Restores a local cluster from a bucket. The work needs the code of the servers, so another process does it."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress

from .cluster_processes import ClusterProcesses
from .errors import ClusterStateError
from .layout import ClusterLayout
from .quorum_formation import mark_formed


def restore_command(url: str, options: Sequence[str]) -> list[str]:
    """Returns the command line of deploy/node/restore.py."""
    return [sys.executable, "-P", "-m", "klamm.deploy.node.restore", *options, "--", url]


def prepare_restore(layout: ClusterLayout, processes: ClusterProcesses) -> list[str]:
    """Writes the files of the nodes, and returns the options that name them.

    :raises NodeStateError: one is running
    """
    processes.prepare(layout.nodes)
    mark_formed(layout.folder)  # if the restore fails, its controllers must not begin a new cluster
    return [*(f"--config={spec.config_path}" for spec in layout.nodes), *(["--testing"] if layout.is_testing else [])]


def replace_all_disks(layout: ClusterLayout, processes: ClusterProcesses, url: str, options: Sequence[str]) -> str:
    """Deletes the data of a cluster that is down, and restores it. Returns what the restore has printed.

    :raises ClusterStateError: the restore has failed
    """
    options = [*options, *prepare_restore(layout, processes), "--take-over", "--old-is-down"]
    with suppress(FileNotFoundError):  # the bucket may have other clusters
        text = (layout.brokers[0].data_folder / "meta.properties").read_text(encoding="utf-8")
        options += [f"--cluster={cluster_id}" for cluster_id in re.findall(r"^cluster\.id=(.+)", text, re.MULTILINE)]
    for spec in layout.nodes:
        shutil.rmtree(spec.data_folder, ignore_errors=True)
    done = subprocess.run(restore_command(url, options), capture_output=True, text=True, check=False)
    if done.returncode:
        raise ClusterStateError(done.stderr.strip())
    return done.stdout
