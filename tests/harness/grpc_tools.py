"""Other people's gRPC tools. They are downloaded once, to ~/.cache/klamm/grpc-tools; without them a test is skipped."""

import fcntl
import shutil
import subprocess
import zlib
from pathlib import Path
from typing import Final

import pytest

CACHE: Final = Path.home() / ".cache" / "klamm" / "grpc-tools"
_DOWNLOAD_SECONDS_MAX: Final = 90


def grpcurl_folder() -> Path:
    """The folder that has the program."""
    found = shutil.which("grpcurl")
    if found is not None:
        return Path(found).parent
    return _installed("micromamba", "micromamba create --quiet --yes --prefix ./env -c conda-forge grpcurl") / "env/bin"


def node_project(commands: str) -> Path:
    """A folder in which these commands have installed packages with npm."""
    return _installed("npm", commands)


def _installed(installer: str, commands: str) -> Path:
    folder = CACHE / f"{installer}-{zlib.crc32(commands.encode()):08x}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "complete").exists():
            if shutil.which(installer) is None:
                pytest.skip(f"there is no {installer} to install the tools with")
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            _run(installer, commands, folder)
            (folder / "complete").touch()
    return folder


def _run(installer: str, commands: str, folder: Path) -> None:
    command = ["bash", "-e", "-c", commands]
    try:
        subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=_DOWNLOAD_SECONDS_MAX, check=True)
    except subprocess.SubprocessError as error:
        pytest.skip(f"{installer} has not installed the tools: {getattr(error, 'stderr', '') or error!s:.300}")
