"""Delays requests that may follow the crash of another broker, until this one has noticed the crash too."""

from typing import Final

from ...context import RequestContext

NEW_CONNECTION_MS: Final = 250
"""A client that asks this soon after connecting, and has not yet produced or fetched, is probably only starting."""


async def wait_for_failure_detection(context: RequestContext) -> None:
    """Lets this broker hear of a crash that the client may have noticed: see `LostLeaders`."""
    broker = context.broker
    is_new = broker.clock.monotonic_ms() - context.connection_opened_ms < NEW_CONNECTION_MS
    is_starting = is_new and not context.has_carried_records
    if not is_starting and len(broker.image().brokers) > 1:
        await broker.lost_leaders.wait_for_detection()
