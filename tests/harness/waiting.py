"""How long tests with real processes wait, and a function that waits for a condition in place of sleeping."""

import time
from collections.abc import Callable

from klamm.deploy.machine.polling import poll

WAIT_S = 120
"""The limit for any wait that only guards against a hang. It is generous, because a passing test never reaches it.

It must stay well below the `timeout` in pyproject.toml, which ends the whole test worker.
"""
WAIT_MS = 1000 * WAIT_S

PROMPT_S = 30
"""The limit for a result that would also come later for the wrong reason, so do not raise it.

For example, a consumer that fails to leave its group is removed anyway when its session ends, after 45 seconds.
"""
PROMPT_MS = 1000 * PROMPT_S

COMMAND_TIMEOUT_S = 280
"""The limit for a command or program that has many waits of its own. It is just below pytest's `timeout`."""


def wait_for[T](condition: Callable[[], T], *, timeout_s: float = WAIT_S) -> T:
    """Calls the condition repeatedly until its result is true, and returns that result."""
    response = poll(condition, deadline=time.monotonic() + timeout_s)
    assert response, f"waited {timeout_s:g} s in vain"
    return response
