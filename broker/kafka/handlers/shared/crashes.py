"""Requests by which clients react to the crash of a broker."""

from __future__ import annotations

from typing import Final

from ...context import RequestContext

NEW_CONNECTION_MS: Final = 250
"""In this time, a client that has just connected asks for the first time: not because it has lost somebody."""


async def wait_for_failure_detection(context: RequestContext) -> None:
    """Lets this broker hear of a crash that the client may have noticed: see `LostLeaders`."""
    broker = context.broker
    if broker.clock.monotonic_ms() - context.connection_opened_ms >= NEW_CONNECTION_MS:
        await broker.lost_leaders.wait_for_detection()
