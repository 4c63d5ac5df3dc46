"""Detects which build is running: the compiled one, or pure Python (docs/install.md).

A build compiles either all of its listed modules or none, so one of them tells. It is looked up but not imported:
an import would load the whole compiled library, which `klamm --version` and `klamm --help` do not need.
"""

from importlib.machinery import ExtensionFileLoader, PathFinder
from typing import Final

from .. import __version__
from . import __path__ as _folders

PROBED_MODULE: Final = "kafka_types"
"""A module of this folder that the compiled build has."""

_spec: Final = PathFinder.find_spec(PROBED_MODULE, _folders)
IS_COMPILED: Final = _spec is not None and isinstance(_spec.loader, ExtensionFileLoader)
BUILD: Final = "compiled" if IS_COMPILED else "pure"
"""The word for logs and metrics."""
VERSION_LINE: Final = f"klamm {__version__} ({'compiled' if IS_COMPILED else 'pure Python'})"
"""The text that `--version` prints."""
