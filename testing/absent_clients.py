"""Decides which clients are gone, from the brokers' reports of their last requests. Pure.

`broker/faults/time_travel/clients.py` makes the reports.
"""

from collections.abc import Collection, Mapping
from typing import Any, Final

HEARTBEAT_MS_MAX: Final = 7_000
"""Within this time a healthy member finds its new coordinator and sends a heartbeat. Members send one every 3 to 5 s.
"""

type Member = tuple[str, str]
"""Group id and member id."""


def absent_members(
    looks: Collection[Mapping[str, Any]], quiet_ms_max: float = HEARTBEAT_MS_MAX
) -> tuple[dict[Member, str], list[Member]]:
    """Returns the members that are "closed" or "held", and those of which it is too early to tell."""
    requests = sorted(
        (began, group, member, state) for look in looks for group, member, began, state in look["members"]
    )
    last_states = {(group, member): state for _, group, member, state in requests}
    absent: dict[Member, str] = {}
    unknown: list[Member] = []
    for group, member, quiet_ms, is_connected in (row for look in looks for row in look["coordinated"]):
        state = last_states.get((group, member), "moved")
        if state == "moved" and is_connected is None and quiet_ms < quiet_ms_max:
            unknown.append((group, member))
        elif state in ("closed", "held"):
            absent[group, member] = state
        elif state == "moved" and not is_connected:
            absent[group, member] = "closed"
    return absent, unknown


def closed_producers(looks: Collection[Mapping[str, Any]]) -> list[str]:
    """Returns the transactional ids whose producers have closed the connections of their last requests to all brokers.

    An earlier producer with the same id does not count, even if it is still connected to another broker.
    """
    reports = sorted(row for look in looks for row in look["producers"])
    starts = {name: started for name, started, _, _ in reports}  # the latest one wins
    states = [(name, state) for name, _, began, state in reports if began >= starts[name]]
    is_open = {name for name, state in states if state in ("alive", "held")}
    return sorted({name for name, state in states if state == "closed"} - is_open)
