"""Packages that a node does not need stay out of its memory."""

import importlib
import subprocess
import sys

import pytest
from klamm.node.process.hidden_package import hidden_package

pytestmark = pytest.mark.job("slow")


def test_a_package_is_hidden_only_within_the_block(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "colorsys", raising=False)
    with hidden_package("colorsys"), pytest.raises(ImportError):
        importlib.import_module("colorsys")
    module = importlib.import_module("colorsys")
    with hidden_package("colorsys"):
        assert importlib.import_module("colorsys") is module
    assert sys.modules["colorsys"] is module


def test_a_controller_without_certificates_does_not_import_cryptography() -> None:
    program = "import sys, klamm.controller.server; assert 'cryptography' not in sys.modules; import cryptography.x509"
    subprocess.run([sys.executable, "-P", "-c", program], check=True)
