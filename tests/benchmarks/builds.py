"""Builds of Klamm to measure: the working tree or an earlier commit, in pure Python or compiled.

Each build is made once, in a folder of build/benchmarks. Its virtual environment contains only Klamm and takes all
other packages from the current environment, so that two builds differ in nothing but Klamm.
"""

import hashlib
import os
import shutil
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path
from typing import Final

from harness.repository import ROOT

PURE: Final = "pure"
COMPILED: Final = "compiled"
BUILDS: Final = (PURE, COMPILED)
FOLDER: Final = Path("build", "benchmarks")
PRODUCT: Final = (".", ":!docs", ":!tests", ":!*.md")
"""The files that make up a build. A commit of results or of a benchmark does not make a new one."""


class BuildError(Exception):
    """A build could not be made."""


def commit_name(commit: str | None = None, repository: Path = ROOT) -> str:
    """Returns the id of a commit. The name of the working tree (None) is the id of the last commit that changed the
    product, with a hash of the uncommitted changes.

    :raises BuildError: there is no such commit.
    """
    git = ("git", "-C", repository)
    if commit is not None:
        return _run(*git, "rev-parse", "--verify", f"{commit}^{{commit}}")[:8]
    last = _run(*git, "log", "-1", "--format=%H", "--", *PRODUCT)[:8]
    untracked = _run(*git, "ls-files", "--others", "--exclude-standard", "--", *PRODUCT).splitlines()
    changes = _run(*git, "diff", "--binary", "HEAD", "--", *PRODUCT).encode()
    changes += b"".join(name.encode() + (repository / name).read_bytes() for name in untracked)
    return f"{last}-dirty-{hashlib.sha256(changes).hexdigest()[:6]}" if changes else last


def python_of(commit: str | None, build: str, repository: Path = ROOT) -> Path:
    """Returns a Python that imports this build as `klamm`. A commit of None means the working tree.

    :raises BuildError: there is no such commit, or it cannot be compiled.
    """
    if commit is None and build == COMPILED:
        _run(sys.executable, "-P", ROOT / "compiled/build.py", KLAMM_COMPILE="1")
        return Path(sys.executable)
    name = commit_name(commit, repository)
    folder = repository / FOLDER / f"{'working-tree' if commit is None else name}-{build}"
    stamp, wanted = folder / "made-from", f"{name} {sys.version} {sys.prefix}"
    if not stamp.exists() or stamp.read_text(encoding="utf-8") != wanted:
        print(f"Making {folder}", file=sys.stderr, flush=True)
        shutil.rmtree(folder, ignore_errors=True)
        source, package = folder / "source", folder / "package"
        source.mkdir(parents=True)
        package.mkdir()
        _copy_source(repository, commit, source)
        if build == COMPILED:
            _compile(source, package)
        else:
            (package / "klamm").symlink_to(source)
        _make_environment(folder / "environment", package)
        stamp.write_text(wanted, encoding="utf-8")  # written last, so that an interrupted build is made again
    return folder / "environment" / "bin" / "python"


def _copy_source(repository: Path, commit: str | None, source: Path) -> None:
    git = ("git", "-C", repository)
    if commit is not None:
        archive = source.with_suffix(".zip")
        _run(*git, "archive", "--format=zip", f"--output={archive}", commit)
        shutil.unpack_archive(archive, source)
        archive.unlink()
        return
    for name in _run(*git, "ls-files", "--cached", "--others", "--exclude-standard").splitlines():
        if (repository / name).is_file():
            (source / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(repository / name, source / name)


def _compile(source: Path, package: Path) -> None:
    """uv is quicker than pip, but it does not read pip.conf, so it may not find the index."""
    options = ("--quiet", "--no-deps", "--target", package, source)
    uv = Path(sys.executable).with_name("uv")
    if uv.exists():
        try:
            _run(uv, "pip", "install", "--no-cache", "--python", sys.executable, *options, KLAMM_COMPILE="1")
            return
        except BuildError as error:
            print(f"{error}\nTrying again with pip.", file=sys.stderr, flush=True)
    _run(sys.executable, "-m", "pip", "install", *options, KLAMM_COMPILE="1")


def _make_environment(folder: Path, package: Path) -> None:
    venv.create(folder, symlinks=True)
    [packages] = folder.glob("lib/python*/site-packages")
    # The editable install of the working tree stays hidden: Python reads no .pth files in folders that one names.
    (packages / "build.pth").write_text(f"{package}\n{sysconfig.get_path('purelib')}\n", encoding="utf-8")


def _run(*command: str | Path, **variables: str) -> str:
    """Returns the output of a command. :raises BuildError: it failed."""
    done = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise BuildError(f"{' '.join(map(str, command))} failed: {done.stderr.strip()[-1500:]}")
    return done.stdout.strip()
