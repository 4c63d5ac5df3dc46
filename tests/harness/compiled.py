"""What tests cannot do against the compiled build: replace a part of a compiled module, whose code would not notice."""

from __future__ import annotations

import sys
from types import ModuleType
from typing import Any

from klamm.proto.build_info import IS_COMPILED


def skip_if_compiled(owner: Any) -> None:
    """Skips the running test if this module, class or object is of a compiled module of Klamm."""
    if not IS_COMPILED:
        return
    kind = owner if isinstance(owner, type) else type(owner)
    name = owner.__name__ if isinstance(owner, ModuleType) else kind.__module__
    if name.startswith("klamm.") and str(getattr(sys.modules.get(name), "__file__", "")).endswith(".so"):
        import pytest  # the simulator also runs without it

        pytest.skip(f"replaces a part of {name}, which is compiled here")
