"""A base image for tests, made from the packages that this Debian machine has: no registry is asked, and it takes
seconds. It has what python:slim has: a shell with its tools, and Python with venv. It also has the tools that the
Dockerfile would fetch with apt.
"""

from __future__ import annotations

import os
import re
import subprocess
import tarfile
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final, NamedTuple

PACKAGES: Final = (
    *("base-passwd", "bash", "coreutils", "dash", "findutils", "grep", "hostname", "libc-bin", "passwd", "sed"),
    *("ca-certificates", "curl", "wget", "libstdc++6", "python3", "python3-venv"),
)
COMPILER_PACKAGES: Final = ("gcc", "libc6-dev", "python3-dev")
"""What the Dockerfile would fetch with apt for its build stage."""
MADE_LATER: Final = ("bin", "lib", "lib64", "sbin", "etc/ld.so.cache", "etc/ssl/certs")
"""What no package has, but each installed system."""
LEFT_OUT: Final = re.compile(r"/usr/share/(doc|info|locale|man|lintian|zoneinfo)/.+")


class Package(NamedTuple):
    """An installed package, and what it needs: one of each group."""

    name: str
    needs: tuple[tuple[str, ...], ...]


def write_base(target: Path, more_packages: Iterable[str] = ()) -> None:
    """Writes the root file system as a tar file, for `docker import`.

    :raises FileNotFoundError: this is no Debian
    :raises LookupError: a package is not installed
    """
    seen: set[str] = set()
    with tarfile.open(target, "w") as archive:
        for path in (*(f"/{name}" for name in MADE_LATER), *_files(_with_dependencies((*PACKAGES, *more_packages)))):
            # /bin, /lib and their like are links to /usr.
            placed = os.path.join(os.path.realpath(os.path.dirname(path)), os.path.basename(path))
            if placed not in seen and os.path.lexists(placed) and not LEFT_OUT.match(placed):
                seen.add(placed)
                archive.add(placed, recursive=placed == "/etc/ssl/certs")
        for name in ("group", "passwd"):  # without the users of this machine
            archive.add(f"/usr/share/base-passwd/{name}.master", f"etc/{name}")
        for name in {"dev", "proc", "root", "run", "sys", "tmp", "var/tmp"} - {path[1:] for path in seen}:
            folder = tarfile.TarInfo(name)
            folder.type, folder.mode = tarfile.DIRTYPE, 0o1777 if name.endswith("tmp") else 0o755
            archive.addfile(folder)


def _with_dependencies(names: Iterable[str]) -> set[str]:
    installed = {name: package for package, provided in _installed() for name in (package.name, *provided)}
    found: set[str] = set()
    waiting = list(names)
    while waiting:
        name = waiting.pop()
        if name not in installed:
            raise LookupError(f"the package {name} is not installed")
        package = installed[name]
        if package.name not in found:
            found.add(package.name)
            waiting += [next((each for each in group if each in installed), group[0]) for group in package.needs]
    return found


def _installed() -> Iterator[tuple[Package, list[str]]]:
    """Each installed package, and what else it provides."""
    form = "${db:Status-Abbrev}\t${Package}\t${Pre-Depends},${Depends}\t${Provides}\n"
    for line in subprocess.run(
        ["dpkg-query", "-Wf", form], capture_output=True, text=True, check=True
    ).stdout.splitlines():
        status, name, needs, provides = line.split("\t")
        if status[1] in "iWt":  # installed, perhaps with triggers that wait
            groups = (tuple(map(_bare, group.split("|"))) for group in needs.split(",") if group.strip())
            yield Package(name, tuple(groups)), [_bare(each) for each in provides.split(",") if each.strip()]


def _bare(relation: str) -> str:
    """`libc6 (>= 2.36)` is libc6."""
    return relation.partition("(")[0].partition(":")[0].strip()


def _files(packages: Iterable[str]) -> Iterator[str]:
    """The files of the packages, and the bytecode of Python's, which is made when they are installed."""
    listed = subprocess.run(["dpkg", "-L", *sorted(packages)], capture_output=True, text=True, check=True).stdout
    folders = set()
    for path in listed.splitlines():
        if path.startswith("/") and path != "/.":
            yield path
            if path.startswith("/usr/lib/python3") and path.endswith(".py"):
                folders.add(os.path.join(os.path.dirname(path), "__pycache__"))
    for folder in sorted(folders):
        if os.path.isdir(folder):
            yield folder
            yield from (os.path.join(folder, name) for name in sorted(os.listdir(folder)))


if __name__ == "__main__":
    import sys

    write_base(Path(sys.argv[1]))
