"""Builds of Klamm: this one, and earlier ones, each with a checkout and a virtual environment of its own.

An earlier build is kept in build/before/<commit>, which `make clean` removes. Both builds use the same Python and the
same versions of Klamm's dependencies, so that only Klamm differs.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from dataclasses import dataclass
from importlib.metadata import PackageNotFoundError, requires, version
from pathlib import Path
from typing import Final

from benchmarks.compare.builds.cluster import BuildCluster, BuildError

MADE_WITH: Final = "made-with"
"""Written last: without this file the environment is not complete."""
PATIENT_LEADERS: Final = "replica.lag.time.max.ms=60000"
"""For earlier builds. They took healthy followers out of the ISR after ten seconds of full load, which fails a row."""


@dataclass(frozen=True, slots=True)
class Build:
    """One side of the comparison, and the Python that imports this build as `klamm`."""

    side: str
    commit: str
    python: Path
    settings: tuple[str, ...] = ()
    """KEY=VALUE, for its brokers; or `klamm_cluster.SCRAPED`."""
    package: Path | None = None
    """The folder that `make compiled` has filled; None: its modules are interpreted."""

    def make_cluster(self, brokers: int) -> BuildCluster:
        """A cluster of this build with this many brokers."""
        return BuildCluster(self.side, self.python, brokers, self.settings, self.package)


def earlier_build(side: str, commit: str, repository: Path) -> Build:
    """Makes the environment of a commit, unless it is there.

    :raises BuildError: there is no such commit, or it cannot be installed.
    """
    name = _run("git", "-C", repository, "rev-parse", "--short=10", f"{commit}^{{commit}}")
    folder = repository / "build" / "before" / name
    python, made_with = folder / "environment" / "bin" / "python", folder / MADE_WITH
    dependencies = _dependencies()
    wanted = "\n".join([sys.version, *dependencies])
    if not made_with.exists() or made_with.read_text(encoding="utf-8") != wanted:
        print(f"making {folder}", file=sys.stderr, flush=True)
        shutil.rmtree(folder, ignore_errors=True)
        source, archive = folder / "source", folder / "source.zip"
        source.mkdir(parents=True)
        _run("git", "-C", repository, "archive", "--format=zip", f"--output={archive}", name)
        shutil.unpack_archive(archive, source)
        archive.unlink()
        _run(sys.executable, "-m", "venv", folder / "environment")
        _install(python, source, dependencies)
        made_with.write_text(wanted, encoding="utf-8")
    return Build(side, name, python, (PATIENT_LEADERS,))


def _install(python: Path, source: Path, dependencies: list[str]) -> None:
    install = (python, "-W", "ignore", "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--editable")
    try:
        _run(*install, source, *dependencies)
    except BuildError as error:
        print(f"{error}\nit gets the dependencies that it asks for instead of this build's", file=sys.stderr)
        _run(*install, source)


def _dependencies() -> list[str]:
    """The versions that this build runs with of what it depends on directly."""
    found = []
    for requirement in requires("klamm") or ():
        name = re.match(r"[\w.-]+", requirement)
        if name is None or "extra ==" in requirement:
            continue
        try:
            found.append(f"{name[0]}=={version(name[0])}")
        except PackageNotFoundError:  # it is for another platform
            continue
    return sorted(found)


def _run(*command: str | Path) -> str:
    """What the command prints. :raises BuildError: it failed."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise BuildError(f"{' '.join(map(str, command))} failed: {done.stderr.strip()[-1500:]}")
    return done.stdout.strip()
