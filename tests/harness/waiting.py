"""Waits for a condition with a deadline, in place of sleeping."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

from klamm.deploy.machine.polling import poll

T = TypeVar("T")

COMMAND_TIMEOUT_S = 280
"""Ends a command that hangs, shortly before the `timeout` in pyproject.toml would end the whole test worker."""


def wait_for(condition: Callable[[], T], *, timeout_s: float = 30.0) -> T:
    """Calls the condition repeatedly until its result is true, and returns that result."""
    response = poll(condition, deadline=time.monotonic() + timeout_s)
    assert response, f"waited {timeout_s:g} s in vain"
    return response
