"""Ends the traceback of a user's mistake at the user's line: the frames of the kit below it would only distract."""

import itertools
import traceback
from pathlib import Path
from types import FrameType
from typing import Final

import pytest

_KIT_FOLDERS: Final = (Path(__file__).parent, Path(__file__).parents[1] / "deploy")


def shorten(error: pytest.ExceptionInfo[BaseException]) -> None:
    """Hides the kit's frames if a call of the kit has raised the error on purpose. `--full-trace` still shows all
    frames.
    """
    from ..deploy.machine.errors import DeployError
    from ..proto.errors import KafkaError

    frames = [frame for frame, _ in traceback.walk_tb(error.tb)]
    own = list(itertools.takewhile(_is_klamm, reversed(frames)))
    if not 0 < len(own) < len(frames):
        return
    is_call_of_kit = any(map(Path(own[-1].f_code.co_filename).is_relative_to, _KIT_FOLDERS))
    is_raised = (traceback.extract_tb(error.tb)[-1].line or "").startswith("raise ")
    if is_call_of_kit and is_raised and error.errisinstance((ValueError, TypeError, KeyError, DeployError, KafkaError)):
        for frame in own:
            frame.f_locals["__tracebackhide__"] = True


def _is_klamm(frame: FrameType) -> bool:
    module: str = frame.f_globals.get("__name__", "")
    return module.partition(".")[0] == "klamm"
