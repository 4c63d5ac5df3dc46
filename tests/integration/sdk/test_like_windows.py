"""Under an imitation of Windows, clients work, and what would start a server says that it needs WSL."""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.repository import ROOT
from harness.samples import SDK_SERVERS, run_shell, sample
from klamm.deploy.local import LocalCluster

IMITATION = ROOT / "tests" / "packaging" / "imitation" / "windows"


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(brokers=1, controllers=1, combined=True) as cluster:
        yield cluster


def test_clients_work_and_servers_ask_for_wsl(cluster: LocalCluster, tmp_path: Path) -> None:
    environment = {"PYTHONPATH": str(IMITATION), "WSL_BOOTSTRAP_SERVERS": cluster.bootstrap_servers}
    options = ["-q", "-c", os.devnull, "--noconftest", "-p", "no:cacheprovider", "-p", "klamm.testing.pytest_plugin"]
    # Otherwise pytest deletes the folders of earlier runs at its end, with functions that the imitation hides.
    options.append(f"--basetemp={tmp_path / 'temp'}")
    done = subprocess.run(
        [sys.executable, "-P", "-m", "pytest", *options, IMITATION / "clients.py"],
        cwd=tmp_path,
        env=os.environ | environment | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_command_of_the_page_finds_the_cluster(cluster: LocalCluster, tmp_path: Path) -> None:
    command = sample("windows-status", {SDK_SERVERS: cluster.bootstrap_servers})
    assert "The cluster is healthy" in run_shell(command, tmp_path, {"PYTHONPATH": str(IMITATION)})
