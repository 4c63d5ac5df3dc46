"""What `klamm.on(...)` returns: requests that are selected, and a method for each thing that can happen to them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, TypeVar

from ...proto.testing.fault_rule import Action, FaultRule, Selector
from ..control.rule_check import check_selector

Added = TypeVar("Added")


class FaultTarget(Generic[Added]):
    """Each method adds a fault and returns it. The fault is in force on all brokers by then.

    They raise ValueError for a fault that could never fire, or that Kafka never shows.
    """

    def __init__(self, selector: Selector, add: Callable[[FaultRule], Added]) -> None:
        __tracebackhide__ = True
        check_selector(selector)
        self._selector = selector
        self._add = add

    def __repr__(self) -> str:
        return self._selector.as_code()

    def error(self, name: str, *, after_work: bool = False, whole_response: bool = False) -> Added:
        """Responds with the error that has this name in Kafka, such as "NOT_LEADER_OR_FOLLOWER", and does nothing else.

        With `after_work`, the broker does what was asked, and still responds with the error. It is for the selected
        partitions; the others are served. With `whole_response` it is for the whole request, as errors about a group
        or a producer always are.
        """
        __tracebackhide__ = True
        return self._aim(Action(kind="error", error=name, after_work=after_work, whole_response=whole_response))

    def lose_request(self) -> Added:
        """Closes the connection, and does nothing else."""
        return self._aim(Action(kind="lose_request"))

    def lose_response(self) -> Added:
        """Does what was asked, and closes the connection in place of the response."""
        return self._aim(Action(kind="lose_response"))

    def no_response(self) -> Added:
        """Does what was asked, and stays silent on this connection until the client gives up."""
        return self._aim(Action(kind="no_response"))

    def delay(self, seconds: float, *, after_work: bool = False) -> Added:
        """Waits before the work, which is done even if the client has left by then; or before the response."""
        __tracebackhide__ = True
        return self._aim(Action(kind="delay", seconds=seconds, after_work=after_work))

    def late(self, seconds: float = 0.5) -> Added:
        """Closes the connection at once, and does the work this much later: after the client's next attempt."""
        __tracebackhide__ = True
        return self._aim(Action(kind="late", seconds=seconds))

    def throttle(self, seconds: float) -> Added:
        """Responds with this throttle time, and serves the connection no further for so long, as a quota does."""
        __tracebackhide__ = True
        return self._aim(Action(kind="throttle", seconds=seconds))

    def hold(self, *, after_work: bool = False) -> Added:
        """A breakpoint: keeps the request, or with `after_work` its response, until `release()` or `drop()`."""
        return self._aim(Action(kind="hold", after_work=after_work))

    def _aim(self, action: Action) -> Added:
        __tracebackhide__ = True
        return self._add(FaultRule(self._selector, action))
