"""Where the repository is."""

from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]
PACKAGES: Final = tuple(sorted(path.parent.name for path in ROOT.glob("*/__init__.py")))
"""The folders of the product."""
RELEASES: Final = ROOT / "tests" / "releases"
"""The archive and the gRPC baseline of each release, and their checksums."""
