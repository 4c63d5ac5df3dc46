"""Collects the errors that an event loop reports."""

import asyncio
from collections.abc import Callable
from typing import Any

from klamm.client.network.poller_errors import is_harmless_poller_error


def noted_in(problems: list[dict[str, Any]]) -> Callable[[asyncio.AbstractEventLoop, dict[str, Any]], None]:
    """An exception handler for an event loop, which adds each problem to the list.

    gRPC has any running loop handle the events of all. One may be for a call that an earlier test left open, and whose
    loop is closed. That is not a problem of this test.
    """

    def note(_: asyncio.AbstractEventLoop, problem: dict[str, Any]) -> None:
        if not is_harmless_poller_error(problem.get("exception")):
            problems.append(problem)

    return note
