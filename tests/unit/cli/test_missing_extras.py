"""A command that lacks a package gives advice that works, in its own environment and in the container image."""

import sys
from importlib.machinery import ModuleSpec
from pathlib import Path
from types import SimpleNamespace

import pytest
from harness.klamm_command import run_klamm
from harness.repository import ROOT
from harness.samples import sample
from klamm.base.install_advice import IMAGE_MARKER, install_advice


def test_the_advice_names_the_running_python_and_an_installer_that_reaches_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "executable", "/my tools/bin/python")

    monkeypatch.setitem(sys.modules, "pip", SimpleNamespace(__spec__=ModuleSpec("pip", None)))
    assert install_advice("klamm[tables]") == "'/my tools/bin/python' -m pip install 'klamm[tables]'"

    monkeypatch.setitem(sys.modules, "pip", None)
    assert install_advice("klamm[tables]") == "uv pip install --python '/my tools/bin/python' 'klamm[tables]'"


def test_the_sink_advises_pip_or_a_derived_image(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "pyiceberg.catalog", None)
    command = ("sink", "orders", "lake", "--bootstrap-servers", "localhost:1")
    assert run_klamm(*command, is_known=True).stderr.endswith(f": {install_advice('klamm[iceberg]')}\n")

    assert f"touch /opt/klamm/{IMAGE_MARKER}\n" in (ROOT / "deploy/image/Dockerfile").read_text()
    (tmp_path / IMAGE_MARKER).touch()
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    refused = run_klamm(*command, is_known=True)
    assert refused.returncode == 1
    assert refused.stderr.split("`")[1::2] == sample("image-with-extra").splitlines()[1:]
