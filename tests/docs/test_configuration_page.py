"""docs/reference/configuration.md matches the definitions by which nodes read their files."""

import importlib.util
from types import ModuleType

import pytest
from harness.repository import ROOT
from klamm.broker.settings.config import BROKER_DEFINITION
from klamm.controller.config import CONTROLLER_DEFINITION

DOCS = ROOT / "docs"


def writer() -> ModuleType:
    spec = importlib.util.spec_from_file_location("write_configuration", DOCS / "write_configuration.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@pytest.mark.parametrize("name", ["configuration.md", "kafka-settings.md"])
def test_the_page_is_what_is_generated(name: str) -> None:
    text = (DOCS / "reference" / name).read_text(encoding="utf-8")
    assert writer().page(text) == text, "run: python docs/write_configuration.py"


def test_no_key_is_left_out() -> None:
    text = (DOCS / "reference/configuration.md").read_text(encoding="utf-8")
    for name in BROKER_DEFINITION.keys.keys() | CONTROLLER_DEFINITION.keys.keys():
        assert f"`{name}`" in text, name
