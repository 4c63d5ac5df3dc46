"""Gives each broker of a local cluster a small file system of its own."""

import functools
import os
import shlex
import subprocess
import sys
from collections.abc import Sequence
from typing import Final

import pytest
from klamm.deploy.machine.layout import NodeSpec
from klamm.deploy.machine.node_process import node_command

SIZE_MB: Final = 12


def skip_without_small_disks() -> None:
    if not _may_mount():
        pytest.skip("may not mount a tmpfs here")


def on_small_disk(spec: NodeSpec, *, new_quorum: bool) -> Sequence[str]:
    """The `command` of a `LocalCluster`. Each broker gets a tmpfs of its own, which goes with its process."""
    command = node_command(spec, new_quorum=new_quorum)
    if spec.role == "controller":
        return command
    spec.data_folder.mkdir(exist_ok=True)
    mount = f"mount -t tmpfs -o size={SIZE_MB}m tmpfs {shlex.quote(str(spec.data_folder))}"
    return ["unshare", "--mount", "sh", "-c", f"{mount} && exec {shlex.join(command)}"]


@functools.cache
def _may_mount() -> bool:
    if sys.platform != "linux" or os.geteuid() != 0:
        return False
    mount = ["unshare", "--mount", "sh", "-c", "mount -t tmpfs -o size=1m tmpfs /mnt"]
    return subprocess.run(mount, capture_output=True, check=False).returncode == 0
