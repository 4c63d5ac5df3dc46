"""Modules that the first nodes of a local cluster import at their first use, so that they are ready sooner.

Every other node imports them at its start, like any module: in production, a broker must not stall in a failover, or
read files that an upgrade has replaced. Only the launcher (`deploy/node/launcher.py`) calls `defer_imports`, and
its nodes import the rest anyway once they have lived longer than those of a test do (`import_deferred_later`).
"""

from __future__ import annotations

import importlib
import importlib.util
import sys
from collections.abc import Iterator
from types import ModuleType
from typing import Final

DEFERRED_SECONDS_MAX: Final = 30.0

_deferred: list[ModuleType] | None = None


def defer_imports() -> None:
    """From now on, `importable_later` waits for the first use."""
    global _deferred
    _deferred = _deferred or []


def importable_later(name: str) -> ModuleType:
    """The module with this full name. Once it is imported, its attributes cost no more than those of any module."""
    if name in sys.modules:
        return sys.modules[name]  # an import would look into it, and so end its wait
    spec = importlib.util.find_spec(name)
    if _deferred is None or spec is None or spec.loader is None:
        return importlib.import_module(name)
    spec.loader = importlib.util.LazyLoader(spec.loader)
    module = sys.modules[name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    package, _, last = name.rpartition(".")
    if package:
        setattr(sys.modules[package], last, module)  # as an import does; `from package import last` then need not wait
    _deferred.append(module)
    return module


def import_deferred() -> Iterator[object]:
    """Imports those that still wait, one in each step."""
    while _deferred:
        yield _deferred.pop().__name__  # any attribute does it


async def import_deferred_later() -> None:
    """Imports what has not been used after `DEFERRED_SECONDS_MAX`, while the files are still of this version."""
    import asyncio  # the launcher imports this module before it has made imports faster

    if _deferred:
        await asyncio.sleep(DEFERRED_SECONDS_MAX)
        for _ in import_deferred():
            await asyncio.sleep(0)
