"""Git is offered no password and no key of a local cluster, and still all files of the project."""

import shutil
import subprocess
from pathlib import Path

import pytest
from klamm.cli.certs import create_authority
from klamm.deploy.machine.security_files import create_secrets, remove_secrets
from klamm.deploy.machine.standing_cluster import ClusterPlan, StandingCluster


def offered(project: Path) -> list[str]:
    subprocess.run(["git", "init", "--quiet", str(project)], check=True)
    return subprocess.check_output(
        ["git", "ls-files", "--others", "--exclude-standard"], cwd=project, text=True
    ).split()


@pytest.mark.skipif(shutil.which("git") is None, reason="git is not installed")
def test_git_is_offered_no_password_and_no_key(tmp_path: Path) -> None:
    (tmp_path / "program.py").touch()
    StandingCluster.create(tmp_path / ".klamm", ClusterPlan(1, 1, secure=True))
    create_secrets(tmp_path, "127.0.0.1")  # as with `--folder .`
    create_authority("orders", folder=tmp_path / "certs")
    assert offered(tmp_path) == ["program.py"]
    remove_secrets(tmp_path)
    assert not (tmp_path / "security").exists()
