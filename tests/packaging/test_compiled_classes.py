"""What the classes of the compiled build must not do."""

from __future__ import annotations

import importlib
import pkgutil
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from types import GetSetDescriptorType

import klamm
import pytest
from klamm.proto.build_info import IS_COMPILED

MYPYC_MARK = "__mypyc_attrs__"

pytestmark = [pytest.mark.job("compiled"), pytest.mark.skipif(not IS_COMPILED, reason="nothing is compiled here")]


def classes() -> Iterator[type]:
    """Those of all programs, also in the modules that they import only when they need them."""
    for program in ("broker", "controller", "client"):
        package = importlib.import_module(f"klamm.{program}")
        for found in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
            if not found.name.endswith("__main__"):
                importlib.import_module(found.name)
    modules = [module for name, module in sys.modules.items() if name.startswith("klamm.")]
    for module in modules:
        found = [each for each in vars(module).values() if isinstance(each, type)]
        yield from (each for each in found if each.__module__ == module.__name__)


def test_no_compiled_class_extends_an_interpreted_one_that_has_fields() -> None:
    """mypyc 2.5 would put the fields of both at the same place in memory."""
    compiled = [each for each in classes() if MYPYC_MARK in vars(each)]
    assert len(compiled) > 10
    for found in compiled:
        for base in found.__mro__[1:-1]:
            if MYPYC_MARK not in vars(base) and base.__module__ != "builtins":
                assert base.__base__ is not None
                assert base.__basicsize__ == base.__base__.__basicsize__, (found, base)


def test_no_interpreted_class_extends_a_compiled_one() -> None:
    """There could be no objects of it."""
    for found in classes():
        assert MYPYC_MARK in vars(found) or not any(MYPYC_MARK in vars(base) for base in found.__mro__), found


def test_nobody_reads_a_field_of_objects_from_their_compiled_class() -> None:
    """Unless it is a `ClassVar` or `Final`, they would get a descriptor instead of the value."""
    compiled = {each.__name__: each for each in classes() if MYPYC_MARK in vars(each)}
    read = re.compile(rf"\b({'|'.join(compiled)})\.([a-z_]\w*)")
    for path in Path(klamm.__file__).parent.rglob("*.py"):
        code = re.sub(r"`[^`\n]*`", "", path.read_text(encoding="utf-8"))  # comments name fields like that
        for name, field in read.findall(code):
            assert not isinstance(getattr(compiled[name], field, None), GetSetDescriptorType), (path, name, field)
