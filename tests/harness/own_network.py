"""Runs a test in a network of its own, where it may use fixed ports, throttle the loopback and change /etc/hosts."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from typing import Final

import pytest

_IS_INSIDE: Final = "TEST_HAS_OWN_NETWORK"
_UNSHARE: Final = ("unshare", "--map-root-user", "--mount", "--net")


def ran_in_own_network(request: pytest.FixtureRequest) -> bool:
    """Runs the calling test in new namespaces, and returns True if it has passed there. Inside, it returns False."""
    if _IS_INSIDE in os.environ:
        subprocess.run(["ip", "link", "set", "lo", "up", "mtu", "1500"], check=True)
        return False
    has_tools = shutil.which("unshare") and shutil.which("ip")
    if not has_tools or subprocess.run([*_UNSHARE, "true"], capture_output=True, check=False).returncode:
        pytest.skip("needs iproute2, and the permission to create namespaces")
    folder = request.getfixturevalue("tmp_path_factory").mktemp("inside")
    inside = subprocess.run(
        [*_UNSHARE, sys.executable, "-m", "pytest", "-q", f"--basetemp={folder}", request.node.nodeid],
        cwd=request.config.rootpath,
        env={**os.environ, _IS_INSIDE: "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert inside.returncode == 0, inside.stdout + inside.stderr
    return True
