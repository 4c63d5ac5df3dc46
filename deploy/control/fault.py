"""A fault that was added to a cluster, as a test sees it."""

from __future__ import annotations

from types import TracebackType
from typing import Final, Protocol, Self

from ...proto.testing.fault_rule import FaultRule
from ...proto.testing.seen_request import SeenRequest
from ..machine.errors import ClusterStateError, WaitTimeoutError
from .fault_table import FaultStatus

WAIT_SECONDS_MAX: Final = 30.0


class FaultControl(Protocol):
    """What a fault needs of the control server, which may be in another process."""

    def status(self, fault_id: int) -> FaultStatus: ...

    def wait_for_hit(self, fault_id: int, hits: int, timeout_s: float) -> SeenRequest | None: ...

    def wait_for_held(self, fault_id: int, timeout_s: float) -> SeenRequest | None: ...

    def release(self, fault_id: int, *, drop: bool = False) -> None: ...

    def remove(self, fault_id: int) -> None: ...


class Fault:
    """In force until it has used up its hits or is removed. The end of a `with` block removes it."""

    def __init__(self, control: FaultControl, fault_id: int, rule: FaultRule) -> None:
        self._control = control
        self.id = fault_id
        self.rule = rule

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
        """Waits until it has hit this many requests, and returns the last. For `hold`: until it holds a request.

        :raises WaitTimeoutError: this took too long, or the fault was removed first
        """
        request = self._control.wait_for_hit(self.id, hits, timeout_s)
        if request is not None and self.rule.action.holds:
            request = self._control.wait_for_held(self.id, timeout_s)
        if request is None:
            status = self._control.status(self.id)
            why = "it was removed" if status.is_removed else f"timed out after {timeout_s:g} s"
            raise WaitTimeoutError(f"{why} while waiting for {self!r}: {status.summary}")
        return request

    def release(self) -> None:
        """Lets the requests go on that it holds now. A request is done even if its client has left in the meantime.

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
        """Ends the fault. Requests that it keeps waiting go on at once. `hits` can still be read."""
        self._control.remove(self.id)
