"""Imports kio's modules without kio's support for tests.

Where the package hypothesis is installed, kio imports it and registers strategies for its types. At the broker's first
request that would take up to five seconds, in which it could send no heartbeat, and tens of megabytes. Many users of
Klamm have hypothesis installed. So it is hidden from that one import, unless the process has already imported it.
"""

import importlib
import sys
from types import ModuleType
from typing import Final

from ...node.process.hidden_package import hidden_package

_HOOKED: Final = "kio.static.primitive"
_HIDDEN: Final = "hypothesis"


def import_kio(module: str) -> ModuleType:
    """Imports the module of kio with this full name."""
    if _HOOKED not in sys.modules:
        with hidden_package(_HIDDEN):
            importlib.import_module(_HOOKED)
    return importlib.import_module(module)
