"""The faults of one kit: it remembers those that a test has added, so that one that never fired can fail the test."""

import contextlib
from collections.abc import Generator
from types import TracebackType
from typing import Any, Self, override

from ..deploy.control.fault import Fault
from ..deploy.control.rule_check import check_broker
from ..deploy.machine.errors import ClusterStateError
from ..faults.fault_rule import BUCKET, Action, FaultRule, Selector
from .fault_target import Added, FaultTarget
from .interruption import Interruption
from .kit_client import KitClient
from .program import Program
from .programs import Programs
from .waiting import Twin, awaitable


class Faults:
    """Knows the faults that were added since the last `forget`."""

    def __init__(self, client: KitClient, programs: Programs) -> None:
        self._client = client
        self._programs = programs
        self._cluster = client.cluster
        self._added: list[Fault] = []
        self._targets: list[FaultTarget[Any]] = []
        self.are_all_optional = False
        """If True, unfired faults do not fail the test, until `forget`. The explorer's faults may take the requests
        that the test's own are aimed at.
        """

    def add(self, rule: FaultRule, program: Program | None = None) -> Fault:
        """Adds a fault, and returns it.

        :raises ValueError: it could never fire, or Kafka never does what it asks for
        """
        __tracebackhide__ = True
        control = self._cluster.control
        check_broker(rule.selector.broker, self._cluster.layout)
        fault_id = control.add(rule)
        if rule.action.interrupts:
            fault: Fault = Interruption(self._client, self._programs, fault_id, rule, program)
        else:
            fault = Fault(control, fault_id, rule, self._client.waits)
        # A test may well show that its program needs nothing from a bucket that is down or slow.
        fault.is_optional = rule.selector.api == BUCKET and rule.action.kind in ("lose_request", "delay")
        self._added.append(fault)
        return fault

    def expect_action(self, target: FaultTarget[Added]) -> FaultTarget[Added]:
        """Remembers and returns the target. If it never gets an action, the test fails, because it would otherwise pass
        without any fault.
        """
        self._targets.append(target)
        return target

    def unfired(self) -> list[Fault]:
        return [fault for fault in self._added if not fault.is_optional and not fault.hits]

    def problems(self) -> list[str]:
        """Returns a line for each fault that never fired, or could not be carried out."""
        if self.are_all_optional:
            return []
        unfired = [f"A fault never fired: {fault!r}\n  {fault.progress()}" for fault in self.unfired()]
        unfired += [
            f"A fault has no action: {target!r}\n  call one on it, such as .lose_response() or .hold()"
            for target in self._targets
            if not target.is_used
        ]
        unfired += [
            f"A bad record was never written: {record.as_code()}\n  call it before that topic is seeded"
            for record in self._client.bad_records.waiting
        ]
        return unfired + [
            interruption.problem
            for interruption in self._interruptions()
            if interruption.problem and not interruption.is_optional
        ]

    def end(self) -> None:
        """Removes all faults of the cluster. Those that never fired are still known."""
        if self._cluster.layout.is_testing:
            self._cluster.control.clear()
        self.end_interruptions()

    def end_interruptions(self) -> None:
        """Ends the threads of the faults that have one."""
        for interruption in self._interruptions():
            interruption.remove()

    def end_own(self) -> None:
        """Removes only the faults that this kit has added. This is for a cluster that others use as well."""
        with contextlib.suppress(ClusterStateError, ValueError):  # the cluster was stopped, and its faults are gone
            for fault in self._added:
                fault.remove()

    def forget(self) -> None:
        """Forgets the faults, and the requests seen."""
        self._added = []
        self._targets = []
        self.are_all_optional = False
        if self._cluster.layout.is_testing:
            self._cluster.control.forget_requests()

    def _interruptions(self) -> list[Interruption]:
        return [fault for fault in self._added if isinstance(fault, Interruption)]


def slow_broker(broker: int, seconds: float) -> FaultRule:
    """Returns the rule for a slow broker. Only requests of clients wait, so the broker stays in the cluster and keeps
    its leaderships.
    """
    return FaultRule(Selector(broker=broker, times=None), Action(kind="delay", seconds=seconds))


class AsyncFault(Twin[Fault]):
    """A `Fault` for async code. The end of an `async with` block removes it."""

    def __init__(self, fault: Fault) -> None:
        super().__init__(lambda: fault)
        self._fault = fault
        self.id = fault.id
        self.rule = fault.rule

    @override
    def __repr__(self) -> str:
        return repr(self._fault)

    def __await__(self) -> Generator[Any, None, Self]:
        """Returns the fault, which is already active. It can be awaited like everything else in `klamm.aio`."""
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.remove()

    @property
    def hits(self) -> int:
        """See `Fault.hits`."""
        return self._fault.hits

    def optional(self) -> Self:
        """Lets the test pass even if the fault never fires, like `Fault.optional`."""
        self._fault.optional()
        return self

    wait = awaitable(Fault.wait)
    release = awaitable(Fault.release)
    drop = awaitable(Fault.drop)
    remove = awaitable(Fault.remove)
