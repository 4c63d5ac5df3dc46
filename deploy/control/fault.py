"""A fault that was added to a cluster, as a test sees it."""

import math
from collections.abc import Callable
from types import TracebackType
from typing import Final, Self, override

from ...faults.fault_rule import FaultRule
from ...faults.seen_request import SeenRequest
from ..machine.errors import ClusterStateError, WaitTimeoutError
from ..machine.polling import monotonic, pause
from ..machine.waiting import WAIT_SECONDS_MAX, blocked_loop_hint, timed_out
from .server import ControlServer
from .timeline import why_not_hit

_POLL_SECONDS: Final = 0.05


class WaitLimits:
    """What can end a wait early, or make it longer."""

    def __init__(self) -> None:
        self.checks: list[Callable[[], None]] = []
        """They are called before each poll, and raise an exception if there is no point in waiting."""
        self.timeout_s_max = math.inf
        self.extra_s = 0.0
        """Is added to each timeout, for an outage that the test's author has not planned for."""

    def timeout_for(self, timeout_s: float) -> float:
        """Returns how long a wait may take if its caller has asked for `timeout_s`."""
        return min(timeout_s, self.timeout_s_max) + self.extra_s


class Fault:
    """A fault, active until it has used up its hits or is removed. The end of a `with` block removes it.

    Example:

        from klamm.client import Producer

        def test_a_held_record_is_not_acknowledged(klamm):
            klamm.topic("invoices")
            fault = klamm.on("Produce", topic="invoices").hold()
            with Producer() as producer:
                future = producer.send("invoices", b"1")
                fault.wait()
                assert not future.done()
                fault.release()
                future.get()
    """

    def __init__(
        self, control: ControlServer, fault_id: int, rule: FaultRule, limits: WaitLimits | None = None
    ) -> None:
        self._control = control
        self._limits = limits or WaitLimits()
        self.is_optional = False
        self.id = fault_id
        self.rule = rule

    @override
    def __repr__(self) -> str:
        return self.rule.as_code()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.remove()

    @property
    def hits(self) -> int:
        """The number of requests that it has hit, on all brokers."""
        return self._control.status(self.id).hits

    def wait(self, hits: int = 1, *, timeout_s: float = WAIT_SECONDS_MAX) -> SeenRequest:
        """Waits until the fault has hit a number of requests, and returns the last of them.

        For `hold`, it waits until the fault holds a request. For an action such as `kill` or `evict`, it returns when
        that action is over.

        :param hits: the number of hits to wait for, counted since the fault was added
        :param timeout_s: how long to wait, in seconds
        :raises WaitTimeoutError: this took too long, or the fault was removed first
        :raises ClusterStateError: the fault's action could not be carried out
        :raises ProgramError: a program of `Kit.run` has crashed, and is not started again
        """
        __tracebackhide__ = True
        timeout_s = self._limits.timeout_for(timeout_s)
        deadline = monotonic() + timeout_s
        while (request := self._hit(hits)) is None:
            if self._control.status(self.id).is_removed:
                raise WaitTimeoutError(f"{self!r} was removed while the test waited for it: {self.progress()}")
            if monotonic() >= deadline:
                raise timed_out(timeout_s, repr(self), self.progress() + blocked_loop_hint())
            for check in tuple(self._limits.checks):
                check()
            pause(0)  # if the waiting task was cancelled, this ends the wait
        return request

    def _hit(self, hits: int) -> SeenRequest | None:
        request = self._control.wait_for_hit(self.id, hits, _POLL_SECONDS)
        if request is None or not self.rule.action.holds:
            return request
        return self._control.wait_for_held(self.id, _POLL_SECONDS)

    def progress(self) -> str:
        """Describes how many requests the fault has matched and hit, or else what the brokers have seen instead."""
        return why_not_hit(self._control.status(self.id), self._control.requests())

    def optional(self) -> Self:
        """Lets the test pass even if this fault never fires. Returns the fault."""
        self.is_optional = True
        return self

    def release(self) -> None:
        """Lets the requests that the fault is holding continue. Each is carried out even if its client has
        disconnected.

        :raises ClusterStateError: it has never held one
        """
        self._release(drop=False)

    def drop(self) -> None:
        """Closes the connections of the requests that it holds now, as `lose_request` or `lose_response` would.

        :raises ClusterStateError: it has never held one
        """
        self._release(drop=True)

    def _release(self, *, drop: bool) -> None:
        if not self.rule.action.holds:
            raise ClusterStateError(f"{self!r} holds no requests; only hold() does")
        if not self.hits:
            raise ClusterStateError(f"{self!r} holds no request yet; call wait() first")
        self._control.release(self.id, drop=drop)

    def remove(self) -> None:
        """Ends the fault. Requests that it is delaying continue at once. `hits` can still be read."""
        self._control.remove(self.id)
