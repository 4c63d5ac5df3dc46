"""Tells users how to install an optional package, in a way that works where Klamm is running."""

import shlex
import sys
from pathlib import Path
from typing import Final

IMAGE_MARKER: Final = "klamm-image"
"""deploy/image/Dockerfile creates this file in the image's virtual environment."""


def install_advice(requirement: str) -> str:
    """Returns the advice for a requirement such as "klamm[iceberg]", to follow a colon in an error message."""
    command = f"pip install {shlex.quote(requirement)}"
    if not Path(sys.prefix, IMAGE_MARKER).exists():
        return command
    # The image's environment has no pip, and only root may write to it.
    return (
        "build an image FROM this one, with the lines "
        f"`USER root`, `RUN python -m ensurepip && python -m {command}` and `USER 1000`"
    )
