"""Implements `klamm broker maintenance` and `klamm broker may-stop`."""

from __future__ import annotations

from typing import Final

from ...client.operations.maintenance import partitions_led_by, reasons_not_to_stop
from ..terminal.output import connected_admin, fail, say

_REASONS_SHOWN_MAX: Final = 5


def set_maintenance(bootstrap_servers: str | None, broker: int, wanted: bool) -> None:
    """Switches it on or off. Says what the broker still leads."""
    with connected_admin(bootstrap_servers) as admin:
        admin.set_broker_maintenance(broker, wanted)
        led = len(partitions_led_by(admin, broker)) if wanted else 0
    if not wanted:
        say(f"broker-{broker} may lead again. The controllers give its partitions back to it within minutes.")
    elif led:
        say(f"broker-{broker} is in maintenance, but still leads {led} partitions that have no other replica in sync.")
    else:
        say(f"broker-{broker} is in maintenance, and leads no partition.")


def may_stop(bootstrap_servers: str | None, broker: int) -> None:
    """Ends with exit code 1 if clients could not go on writing without this broker. It stops with all its workers."""
    with connected_admin(bootstrap_servers) as admin:
        reasons = reasons_not_to_stop(admin, broker)
    if not reasons:
        say(f"broker-{broker} may stop.")
        return
    shown = reasons[:_REASONS_SHOWN_MAX]
    if len(reasons) > len(shown):
        shown.append(f"and {len(reasons) - len(shown)} more")
    fail("\n  ".join((f"broker-{broker} must not stop now:", *shown)))
