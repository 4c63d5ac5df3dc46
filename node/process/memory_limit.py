"""Reads the memory limit of this process from its cgroup, of version 1 or 2, and fits the node's buffers into it.

The kernel kills a process that exceeds the limit, and the process cannot log why. So a node says at its start what it
has found. docs/security/memory.md describes the effects.
"""

import logging
import os
from collections.abc import Iterator
from pathlib import Path, PurePosixPath
from typing import Final

from .memory_scale import MEMORY_SCALE

logger = logging.getLogger(__name__)

_MEBIBYTE: Final = 1024 * 1024
_PROCESS_BYTES: Final = 64 * _MEBIBYTE
"""What one process needs at rest."""
_SPARE_BYTES: Final = 48 * _MEBIBYTE
"""For the code of libraries, health checks, and a command that an operator runs in the container."""
_BUFFER_BYTES_MAX: Final = 2048 * _MEBIBYTE
"""About the sum of a broker's buffers and caches at their full sizes."""
_BUFFER_BYTES_MIN: Final = 80 * _MEBIBYTE
_UNLIMITED_BYTES: Final = 1 << 62
"""Version 1 shows a number above this one if there is no limit."""
_LIMIT_FILES: Final = ("memory.max", "memory.high", "memory.limit_in_bytes")
"""The last is that of version 1. Above `memory.high`, the kernel all but stops a process instead of killing it."""


def fit_into_memory_limit(*, brokers: int, other_processes: int = 0) -> None:
    """Sets `MEMORY_SCALE`, and logs an error if the limit is too small. Call it before any buffer is created.

    :param brokers: how many processes of this node have the buffers of a broker
    :param other_processes: how many further processes share the limit
    """
    limit_bytes = read_memory_limit()
    if limit_bytes is None:
        return
    resting_bytes = _SPARE_BYTES + (brokers + other_processes) * _PROCESS_BYTES
    needed_bytes = resting_bytes + brokers * _BUFFER_BYTES_MIN
    MEMORY_SCALE.limit_bytes = limit_bytes
    if brokers:
        buffer_bytes = max(limit_bytes, needed_bytes) - resting_bytes
        MEMORY_SCALE.factor = min(1.0, buffer_bytes / (brokers * _BUFFER_BYTES_MAX))

    limit_mib = limit_bytes // _MEBIBYTE
    logger.info("memory_limit limit_mib=%d buffer_factor=%.2f", limit_mib, MEMORY_SCALE.factor)
    if limit_bytes < needed_bytes:
        logger.error(
            "memory_limit_too_small limit_mib=%d needed_mib=%d: the memory limit is too small, so the kernel may kill "
            "this node under load; raise the limit%s",
            limit_mib,
            needed_bytes // _MEBIBYTE,
            ", or lower num.workers" if brokers > 1 else "",
        )


def node_memory_bytes() -> int:
    """Returns the memory that this node may use: that of the machine, or the node's limit if that is lower."""
    machine_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return min(machine_bytes, MEMORY_SCALE.limit_bytes or machine_bytes)


def read_memory_limit(process: Path = Path("/proc/self")) -> int | None:
    """Returns the lowest limit of the process's cgroup and its ancestors, in bytes, or None if there is none."""
    values = []
    for folder in _cgroup_folders(process):
        for name in _LIMIT_FILES:
            values += _lines(folder / name)
        # Version 1 also tells the limit of ancestors that a container cannot see.
        for line in _lines(folder / "memory.stat"):
            name, _, value = line.partition(" ")
            if name == "hierarchical_memory_limit":
                values.append(value)
    limits = [int(value) for value in values if value.isdecimal()]
    return min((limit for limit in limits if limit < _UNLIMITED_BYTES), default=None)


def _cgroup_folders(process: Path) -> Iterator[Path]:
    """Yields the folders of the process's cgroups, and of the ancestors that it can see."""
    cgroups = _memory_cgroups(process)
    for line in _lines(process / "mountinfo"):
        mount, _, source = line.partition(" - ")
        file_system = source.partition(" ")[0]
        cgroup = cgroups.get(file_system)
        if cgroup is None:
            continue
        # A container may see only its own part of the tree. Backslashes, which systemd puts into names, are escaped.
        root, mount_point = mount.replace("\\134", "\\").split(" ")[3:5]
        for ancestor in (cgroup, *cgroup.parents):
            if ancestor.is_relative_to(root):
                yield Path(mount_point, ancestor.relative_to(root))


def _memory_cgroups(process: Path) -> dict[str, PurePosixPath]:
    """Returns the cgroups that may limit the memory of the process, by the type of their file system."""
    cgroups = {}
    for line in _lines(process / "cgroup"):
        _, controllers, path = line.split(":", 2)
        if not controllers:
            cgroups["cgroup2"] = PurePosixPath(path)
        elif "memory" in controllers.split(","):
            cgroups["cgroup"] = PurePosixPath(path)
    return cgroups


def _lines(file: Path) -> list[str]:
    try:
        return file.read_text(encoding="utf-8", errors="surrogateescape").splitlines()
    except OSError:  # each version has only some of the files, and other systems than Linux have none
        return []
