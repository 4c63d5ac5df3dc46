"""Requests as a broker of a test cluster reports them."""

from typing import Any

from klamm.faults.seen_request import SeenRequest


def seen(api: str, began: float = 0.0, **fields: Any) -> SeenRequest:
    """A request of the client "shop" that broker 1 has answered at once."""
    usual = {"answered": began, "broker": 1, "connection": 1, "version": 1, "client": "shop"}
    return SeenRequest(api=api, began=began, **{**usual, **fields})
