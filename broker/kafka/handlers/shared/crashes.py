"""Delays requests that may follow the crash of another broker, until this one has noticed the crash too."""

from __future__ import annotations

from typing import Final

from ...context import RequestContext

NEW_CONNECTION_MS: Final = 250
"""A request this soon after connecting is a client's first one, and no sign of a crash."""


async def wait_for_failure_detection(context: RequestContext) -> None:
    """Lets this broker hear of a crash that the client may have noticed: see `LostLeaders`."""
    broker = context.broker
    if broker.clock.monotonic_ms() - context.connection_opened_ms >= NEW_CONNECTION_MS:
        await broker.lost_leaders.wait_for_detection()
