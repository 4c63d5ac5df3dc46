"""The bundle serves a module only as Python would, and leaves all else to it."""

from __future__ import annotations

import importlib
import os
import sys
from importlib.machinery import SourceFileLoader
from pathlib import Path

import pytest
from klamm.deploy.node.module_bundle import ModuleBundle

NAMES = ("bundled", "bundled.inner", "bundled.inner.leaf")


@pytest.fixture
def leaf(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    inner = tmp_path / "bundled" / "inner"
    (inner / "__pycache__").mkdir(parents=True)
    (inner.parent / "__init__.py").touch()
    (inner / "__init__.py").touch()
    (inner / "leaf.py").write_text("VALUE = 1")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    return inner / "leaf.py"


def _import(folder: Path) -> tuple[int, bool]:
    """The value in the module, and whether the bundle has found it."""
    bundle = ModuleBundle(str(folder / "bundle"))
    bundle.install()
    try:
        importlib.invalidate_caches()
        module = importlib.import_module(NAMES[-1])
        bundle.save()
    finally:
        bundle.remove()
        for name in NAMES:
            sys.modules.pop(name, None)
    return module.VALUE, type(module.__loader__) is not SourceFileLoader


def test_a_changed_file_is_read_again(tmp_path: Path, leaf: Path) -> None:
    assert [_import(tmp_path), _import(tmp_path)] == [(1, False), (1, True)]
    leaf.write_text("VALUE = 22")
    assert [_import(tmp_path), _import(tmp_path)] == [(22, False), (22, True)]


def test_what_python_prefers_in_the_folder_is_noticed(tmp_path: Path, leaf: Path) -> None:
    os.utime(leaf.parent, (0, 0))
    _import(tmp_path)
    leaf.with_suffix("").mkdir()
    (leaf.with_suffix("") / "__init__.py").write_text("VALUE = 3")
    assert _import(tmp_path) == (3, False)


@pytest.mark.usefixtures("leaf")
@pytest.mark.parametrize("kept_bytes", [0, 6, 20, -10])
def test_a_file_that_was_cut_off_does_no_harm(tmp_path: Path, kept_bytes: int) -> None:
    _import(tmp_path)
    (tmp_path / "bundle").write_bytes((tmp_path / "bundle").read_bytes()[:kept_bytes])
    assert _import(tmp_path)[0] == 1
