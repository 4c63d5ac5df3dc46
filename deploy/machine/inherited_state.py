"""What a new process inherits from the program that starts it: user, limits, namespaces, signal mask and so on.

A node that a launcher starts inherits all this from the launcher, and so from the program as it was when it started the
launcher. If the program has changed since then, for example its limit of open files, the launcher no longer fits.
"""

import os
import sys
from collections.abc import Mapping
from typing import Final

from ...transport.node_network import AWAITED_BROKERS_VARIABLE
from .reaper import TOKEN_VARIABLE

_STATUS: Final = (
    *("Umask", "Uid", "Gid", "Groups", "SigBlk", "SigIgn", "CapInh", "CapPrm", "CapEff", "CapBnd", "CapAmb"),
    *("NoNewPrivs", "Seccomp", "Seccomp_filters", "Cpus_allowed", "Mems_allowed"),
)
_SIGNALS_OF_GLIBC: Final = 0b11 << 31  # 32 and 33
_FILES: Final = ("limits", "cgroup", "oom_score_adj", "personality", "coredump_filter")
_IGNORED_VARIABLES: Final = frozenset(
    {AWAITED_BROKERS_VARIABLE, TOKEN_VARIABLE, "PYTEST_CURRENT_TEST", "PWD", "OLDPWD", "SHLVL", "_", "COLUMNS", "LINES"}
)
"""Variables that change often, and that no module reads while it is imported. Each node gets its own values anyway."""
_DEFAULTS: Final = {"GRPC_VERBOSITY": "ERROR", "GRPC_ENABLE_FORK_SUPPORT": "0"}
"""Variables that Klamm's clients and nodes set if nobody else has."""


def inherited_state(environment: Mapping[str, str]) -> object | None:
    """Returns a value to compare with earlier ones, or None if the system does not tell. `environment` is that of the
    new process.
    """
    if sys.platform != "linux":
        return None
    own = "/proc/thread-self"  # threads can differ, and the one that starts a process counts
    try:
        with open(f"{own}/status", encoding="utf-8", errors="replace") as status:
            lines = [_without_own_signals(line) for line in status if line.partition(":")[0] in _STATUS]
        files = [_content(f"{own}/{name}") for name in _FILES]
        namespaces = [os.readlink(f"{own}/ns/{name}") for name in sorted(os.listdir(f"{own}/ns"))]
        scheduling = os.sched_getscheduler(0), os.getpriority(os.PRIO_PROCESS, 0)
        root = os.readlink(f"{own}/root")
    except OSError, AttributeError:
        return None
    return lines, files, namespaces, scheduling, root, variables_that_matter(environment)


def variables_that_matter(environment: Mapping[str, str]) -> dict[str, str]:
    """Returns the part of `inherited_state` that is available on every system."""
    return {name: value for name, value in {**_DEFAULTS, **environment}.items() if name not in _IGNORED_VARIABLES}


def _without_own_signals(line: str) -> str:
    """Masks glibc's internal signals. A program started by `make` ignores them until its first thread starts, which no
    node notices.
    """
    name, _, value = line.partition(":")
    return f"{name}:{int(value, 16) & ~_SIGNALS_OF_GLIBC:x}" if name == "SigIgn" else line


def _content(path: str) -> bytes:
    try:
        with open(path, "rb") as file:
            return file.read()
    except FileNotFoundError:  # this kernel was built without it
        return b""
