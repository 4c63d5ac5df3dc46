"""Records the gRPC contracts as a baseline, and lets buf compare later contracts with it.

A baseline is a descriptor set of all `.proto` files, so it covers the messages on disk as well as those on the wire.
scripts/write_release_archive.py records one for each release.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import tempfile
from importlib.metadata import files
from pathlib import Path
from typing import Final

from harness.repository import ROOT

CONTRACTS: Final = ROOT / "proto"

_CONFIG: Final = json.dumps({"version": "v2", "breaking": {"use": ["PACKAGE"]}})
"""buf's rules for the wire alone would allow the removal of a method, and of a field that an older node still needs."""
_FOUND_SOMETHING: Final = 100
"""The exit code of buf for a breaking change, or for a file that it cannot compile."""


def record(contracts: Path, baseline: Path) -> None:
    """Writes a baseline of the `.proto` files in the folder `contracts`."""
    result = _run_buf(contracts, "build", "--exclude-source-info", "--as-file-descriptor-set", "--output", baseline)
    if result.returncode != 0:
        raise RuntimeError(f"buf failed: {result.stdout}{result.stderr}")


def breaking_changes(contracts: Path, baseline: Path) -> list[tuple[str, str]]:
    """Returns the name of buf's rule and its explanation, for each change since the baseline that breaks a rule."""
    result = _run_buf(contracts, "breaking", "--against", baseline, "--config", _CONFIG, "--error-format", "json")
    if result.returncode == 0:
        return []
    if result.returncode != _FOUND_SOMETHING or not result.stdout:
        raise RuntimeError(f"buf failed: {result.stderr}")
    return [(change["type"], change["message"]) for change in map(json.loads, result.stdout.splitlines())]


def _run_buf(contracts: Path, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    # In the tests of the compiled build, the program is not beside the running Python.
    [buf] = [file.locate() for file in files("buf-bin") or () if file.stem == "buf"]
    with tempfile.TemporaryDirectory() as root:
        # The files import each other from klamm/proto/, but a clone can have any name.
        package = Path(root, "klamm", "proto")
        package.mkdir(parents=True)
        for file in contracts.glob("*.proto"):
            shutil.copy(file, package)
        return subprocess.run([buf, *arguments], cwd=root, capture_output=True, text=True, check=False)
