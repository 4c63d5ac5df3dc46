"""Ends the traceback of a user's mistake at the user's line: the frames of the kit below it would only distract."""

from __future__ import annotations

import itertools
from pathlib import Path
from typing import Final

import pytest

_DEPLOY_FOLDER: Final = Path(__file__).parents[1]


def shorten(error: pytest.ExceptionInfo[BaseException]) -> None:
    """Only for what a call of the kit has raised on purpose. `--full-trace` still shows all frames."""
    from ...proto.errors import KafkaError
    from ..machine.errors import DeployError

    frames = error.traceback
    own = list(itertools.takewhile(lambda each: _is_klamm(each.frame.f_globals.get("__name__", "")), reversed(frames)))
    if not 0 < len(own) < len(frames) or not Path(own[-1].path).is_relative_to(_DEPLOY_FOLDER):
        return
    is_raised = own[0].frame.code.fullsource is not None and str(own[0].statement).lstrip().startswith("raise ")
    if is_raised and error.errisinstance((ValueError, TypeError, KeyError, DeployError, KafkaError)):
        for each in own:
            each.frame.f_locals["__tracebackhide__"] = True


def _is_klamm(module: str) -> bool:
    return module.partition(".")[0] == "klamm"
