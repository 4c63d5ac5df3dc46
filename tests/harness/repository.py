"""Where the repository is. `klamm.__file__` does not tell: in tests of the compiled build it leads to an installed
copy.
"""

from __future__ import annotations

import ast
import tomllib
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]
PACKAGES: Final = tuple(sorted(path.parent.name for path in ROOT.glob("*/__init__.py")))
"""The folders of the product."""
RELEASES: Final = ROOT / "tests" / "releases"
"""The archive and the gRPC baseline of each release, and their checksums."""


def compiled_modules() -> list[str]:
    """Returns the modules of the compiled build, such as "proto/value"."""
    text = (ROOT / "deploy/release/compiled_modules.toml").read_text(encoding="utf-8")
    return list(tomllib.loads(text)["modules"])


def setup_constant(name: str) -> tuple[str, ...]:
    """Returns a tuple that setup.py defines. Importing that file would need the build requirements."""
    statements = ast.parse((ROOT / "setup.py").read_text(encoding="utf-8")).body
    [value] = [
        each.value for each in statements if isinstance(each, ast.Assign) and ast.unparse(each.targets[0]) == name
    ]
    return tuple(ast.literal_eval(value))
