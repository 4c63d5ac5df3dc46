"""The package knows which build it is."""

from __future__ import annotations

import shutil
import subprocess
import sys
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path

import pytest
from harness.repository import ROOT, compiled_modules
from klamm.proto.build_info import PROBED_MODULE

PROGRAM = "from klamm.proto.build_info import BUILD, VERSION_LINE; print(BUILD, VERSION_LINE)"


def test_the_probed_module_is_compiled_and_the_probe_is_not() -> None:
    assert f"proto/{PROBED_MODULE}" in compiled_modules()
    assert "proto/build_info" not in compiled_modules()


@pytest.mark.job("slow")
@pytest.mark.parametrize(
    ("suffix", "build", "words"),
    [
        (".py", "pure", "pure Python"),
        (EXTENSION_SUFFIXES[0], "compiled", "compiled"),
        (".cpython-39-another-machine.so", "pure", "pure Python"),
    ],
)
def test_the_build_is_known_without_loading_compiled_code(tmp_path: Path, suffix: str, build: str, words: str) -> None:
    folder = tmp_path / "klamm"
    (folder / "proto").mkdir(parents=True)
    for name in ("__init__.py", "proto/__init__.py", "proto/build_info.py", f"proto/{PROBED_MODULE}.py"):
        shutil.copy(ROOT / name, folder / name)
    (folder / "_version.py").write_text("__version__ = '1.2.3'")
    (folder / "proto" / f"{PROBED_MODULE}{suffix}").write_text("This cannot be loaded.")
    printed = subprocess.check_output(
        [sys.executable, "-ISc", f"import sys; sys.path.append('.'); {PROGRAM}"], cwd=tmp_path
    )
    assert printed.decode() == f"{build} klamm 1.2.3 ({words})\n"


def test_source_that_was_never_built_can_be_imported(tmp_path: Path) -> None:
    (tmp_path / "klamm").mkdir()
    shutil.copy(ROOT / "__init__.py", tmp_path / "klamm")
    program = "import sys; sys.path.append('.'); import klamm; print(klamm.__version__)"
    assert subprocess.check_output([sys.executable, "-ISc", program], cwd=tmp_path) == b"0+unknown\n"
