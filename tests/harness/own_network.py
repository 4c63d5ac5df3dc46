"""Runs a test or a program in a network of its own, which has no route to the machine's network.

There it may use fixed ports, mount files over /etc/hosts, and create a `Lab`. It always needs a new process: gRPC's
threads would stay in the namespace in which they were started.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from harness.waiting import COMMAND_TIMEOUT_S

if TYPE_CHECKING:
    import pytest

ENDS_WITH_PARENT: Final = ("setpriv", "--pdeathsig", "KILL")
"""Put before a command, this kills it when the thread that has started it ends."""
_IS_INSIDE: Final = "TEST_HAS_OWN_NETWORK"
_PROGRAMS: Final = ("ip", "nsenter", "setpriv", "unshare")


def is_in_own_network() -> bool:
    """Returns True in a process that `in_own_network` has started, and in its children."""
    return _IS_INSIDE in os.environ


def in_own_network(command: Sequence[str]) -> list[str]:
    """Returns a command that runs this one as root of new namespaces for the network and for mounts."""
    as_root = [] if os.geteuid() == 0 else ["--map-root-user"]
    script = f'ip link set lo up mtu 1500 && export {_IS_INSIDE}=1 && exec "$@"'
    return ["unshare", *as_root, "--mount", "--net", "sh", "-c", script, "sh", *command]


def obstacle(trial: Sequence[str] = ("true",)) -> str | None:
    """Returns why this machine cannot run the command `trial` in a network of its own, or None if it can."""
    if missing := [program for program in _PROGRAMS if shutil.which(program) is None]:
        return f"it needs Linux with iproute2 and util-linux, and did not find {', '.join(missing)}"
    done = subprocess.run(in_own_network(trial), capture_output=True, text=True, check=False)
    if done.returncode:
        return f"it needs root, or the permission to create namespaces and network devices ({done.stderr.strip()})"
    return None


def ran_in_own_network(request: pytest.FixtureRequest) -> bool:
    """Runs the calling test in new namespaces, and returns True if it has passed there. Inside, it returns False."""
    import pytest  # imported here, because campaigns and benchmarks use this module too

    if is_in_own_network():
        return False
    if reason := obstacle():
        pytest.skip(reason)
    folder = request.getfixturevalue("tmp_path_factory").mktemp("inside")
    options = ["-q", f"--basetemp={folder}", f"--timeout={COMMAND_TIMEOUT_S}"]
    inside = subprocess.run(
        in_own_network([*ENDS_WITH_PARENT, sys.executable, "-m", "pytest", *options, request.node.nodeid]),
        cwd=request.config.rootpath,
        capture_output=True,
        text=True,
        check=False,
    )
    if inside.returncode:
        pytest.fail(inside.stdout + inside.stderr, pytrace=False)
    return True
