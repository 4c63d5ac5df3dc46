"""Collects what the rules in `client_warnings/` need from a test cluster, and runs them."""

import math
import os
import sys
from collections.abc import Sequence
from dataclasses import replace
from functools import cache
from typing import Any, Final

from ..deploy.local import LocalCluster
from ..deploy.machine.polling import monotonic
from ..faults.messages import CLOSED_CONNECTIONS
from ..faults.seen_request import SeenRequest
from ..proto.client_warnings.catalog import ClientWarning, WarningKind
from .client_warnings.history import BrokerFinding, Circumstances
from .client_warnings.rules import find_warnings

_ABOUT_CONNECTIONS: Final = (WarningKind.NO_LEAVE_GROUP, WarningKind.OPEN_TRANSACTION, WarningKind.PRODUCER_PER_RECORD)
_SIGNAL_EVENTS: Final = frozenset({"os.kill", "os.killpg"})


class WarningFinder:
    """Finds the warnings about clients for one kit."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        self._signals = _watch_signals()

    def find(self) -> list[ClientWarning]:
        control = self._cluster.control
        requests = control.requests()
        findings = [BrokerFinding(WarningKind(kind), *rest) for kind, *rest in control.findings()]
        # Most tests would get no warning even if all connections had ended, so the brokers need not be asked about
        # them.
        everything = frozenset((request.broker, request.connection) for request in requests)
        circumstances = Circumstances(findings, everything, self._signals.last)
        warnings = find_warnings(requests, circumstances)
        if not any(warning.kind in _ABOUT_CONNECTIONS for warning in warnings):
            return warnings
        closed = self._closed(requests)
        requests = control.requests()  # again, because a client may have said goodbye just before it disconnected
        return find_warnings(requests, replace(circumstances, closed=closed, last_signal=self._signals.last))

    def _closed(self, requests: Sequence[SeenRequest]) -> frozenset[tuple[int, int]]:
        # The first request: a broker that was restarted uses the numbers again, and must not answer for the old ones.
        first = {(request.broker, request.connection): request for request in reversed(requests)}
        connections = [[request.connection, request.id, request.version is None] for request in first.values()]
        by_broker = self._cluster.control.call(CLOSED_CONNECTIONS, {"connections": connections})
        return frozenset((broker, number) for broker, numbers in by_broker.items() for number in numbers)


class _Signals:
    """Records when this process last sent a signal.

    To a broker, a program that a test kills looks like one that ends without closing its clients. Python's audit events
    report every kill, including those by subprocess, multiprocessing and psutil.
    """

    last = -math.inf


@cache
def _watch_signals() -> _Signals:
    signals = _Signals()

    def hook(event: str, arguments: tuple[Any, ...]) -> None:
        # Signal 0 only asks whether a process exists. A group without its leader is being cleaned up after an exit.
        if event in _SIGNAL_EVENTS and arguments[1] and (event == "os.kill" or _exists(arguments[0])):
            signals.last = monotonic()

    sys.addaudithook(hook)
    return signals


def _exists(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except OSError:
        return False
    return True
