"""Ends the traceback of a user's mistake at the user's line: the frames of the kit below it would only distract."""

from __future__ import annotations

import itertools
from pathlib import Path
from typing import Final

import pytest

_KIT_FOLDERS: Final = (Path(__file__).parent, Path(__file__).parents[1] / "deploy")


def shorten(error: pytest.ExceptionInfo[BaseException]) -> None:
    """Hides the kit's frames if a call of the kit has raised the error on purpose. `--full-trace` still shows all
    frames.
    """
    from ..deploy.machine.errors import DeployError
    from ..proto.errors import KafkaError

    frames = error.traceback
    own = list(
        itertools.takewhile(lambda entry: _is_klamm(entry.frame.f_globals.get("__name__", "")), reversed(frames))
    )
    if not 0 < len(own) < len(frames) or not any(map(Path(own[-1].path).is_relative_to, _KIT_FOLDERS)):
        return
    is_raised = own[0].frame.code.fullsource is not None and str(own[0].statement).lstrip().startswith("raise ")
    if is_raised and error.errisinstance((ValueError, TypeError, KeyError, DeployError, KafkaError)):
        for entry in own:
            entry.frame.f_locals["__tracebackhide__"] = True


def _is_klamm(module: str) -> bool:
    return module.partition(".")[0] == "klamm"
