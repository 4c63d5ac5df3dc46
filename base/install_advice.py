"""Tells users how to install an optional package, in a way that works where Klamm is running."""

import shlex
import sys
from importlib.util import find_spec
from pathlib import Path
from typing import Final

IMAGE_MARKER: Final = "klamm-image"
"""deploy/image/Dockerfile creates this file in the image's virtual environment."""


def install_advice(requirement: str) -> str:
    """Returns the advice for a requirement such as "klamm[iceberg]", to follow a colon in an error message."""
    if Path(sys.prefix, IMAGE_MARKER).exists():
        # The image's environment has no pip, and only root may write to it.
        return (
            "build an image FROM this one, with the lines `USER root`, "
            f"`RUN python -m ensurepip && python -m pip install {shlex.quote(requirement)}` and `USER 1000`"
        )
    # The command names this Python, where Klamm is already installed, so the installer adds only the extra's packages.
    # A plain `pip` may belong to another environment, and would then look for Klamm itself in the package index.
    if find_spec("pip"):
        return shlex.join([sys.executable, "-m", "pip", "install", requirement])
    # The environments of uv have no pip.
    return shlex.join(["uv", "pip", "install", "--python", sys.executable, requirement])
