"""Says whether this process runs the compiled loops over records, or pure Python (docs/install.md)."""

from typing import Final

from .. import __version__
from ..compiled import is_compiled

BUILD: Final = "compiled" if is_compiled() else "pure"
"""The word for logs and metrics."""
VERSION_LINE: Final = f"klamm {__version__} ({'compiled' if is_compiled() else 'pure Python'})"
"""The text that `--version` prints."""
