"""A fault as a value: which requests it is aimed at, and what happens to them."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

ActionKind = Literal["error", "lose_request", "lose_response", "no_response", "delay", "late", "throttle", "hold"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Selector:
    """The requests that a fault is aimed at. None matches everything. Counts hold for the whole cluster."""

    api: str | None = None
    topic: str | None = None
    partition: int | None = None
    group: str | None = None
    transactional_id: str | None = None
    client: str | None = None
    user: str | None = None
    broker: int | None = None
    nth: int = 1
    """The first matching request that is hit, counted from 1 since the fault was added."""
    times: int | None = 1
    """How many requests are hit. None: all from the nth on."""
    rate: float = 1.0
    """The share of those requests that is hit, drawn from `seed`."""
    seed: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Action:
    """What happens to a request that is hit."""

    kind: ActionKind
    after_work: bool = False
    """For `error`, `delay` and `hold`: the broker does what was asked, and the fault hits the response."""
    error: str | None = None
    """Kafka's name of the error."""
    whole_response: bool = False
    """The error is given for the response, not for its partitions."""
    seconds: float | None = None


@dataclass(frozen=True, slots=True)
class FaultRule:
    """A fault. `klamm.on(...)` makes the selector, and the method that is called on it makes the action."""

    selector: Selector
    action: Action
