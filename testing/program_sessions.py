"""Ends the sessions and transactions of dead programs, so that a test need not wait for their timeouts.

One attempt is not enough. The coordinator may be down when the program dies, and a classic group that moves to another
coordinator during a rebalance gets its removed members back. So a thread repeats the work while there are programs.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Mapping
from typing import Final

from ..deploy.local import LocalCluster
from ..deploy.machine.errors import DeployError
from ..deploy.machine.polling import monotonic, poll
from .client_owners import ClientOwners
from .moved_time import Results, unfinished

_PERIOD_SECONDS: Final = 0.25
_WAIT_SECONDS_MAX: Final = 5.0
_USUAL_TIMEOUT_MS: Final = 60_000
"""The clients' default for `transaction.timeout.ms`. A transaction with a longer one is meant to outlast a restart:
Flink commits it from its checkpoint, and would lose its records if it were aborted.
"""


class ProgramSessions:
    """Watches the clients of a test cluster until `close`. It tolerates a cluster that the test has broken."""

    def __init__(self, cluster: LocalCluster, pids_by_port: Callable[[], Mapping[int, int]]) -> None:
        self._cluster = cluster
        self._owners = ClientOwners(pids_by_port)
        self._lock = threading.RLock()
        self._closed = threading.Event()
        cluster.before_disruption += (self._look,)
        self._thread = threading.Thread(target=self._run, name="klamm-program-sessions", daemon=True)
        self._thread.start()

    def end_those_of(self, pid: int) -> None:
        """Ends the sessions of a process that has died. If the cluster cannot do so soon, the thread does it later."""
        with self._lock:
            looks = self._look()
            self._owners.note_death(pid, looks.values(), monotonic())
        if looks:
            poll(self._sweep, deadline=monotonic() + _WAIT_SECONDS_MAX)

    def close(self) -> None:
        """Stops watching."""
        cluster = self._cluster
        cluster.before_disruption = tuple(call for call in cluster.before_disruption if call != self._look)
        self._closed.set()
        self._thread.join()

    def _run(self) -> None:
        while not self._closed.wait(_PERIOD_SECONDS):
            self._sweep()

    def _look(self) -> Results:
        with self._lock:
            try:
                looks = self._cluster.control.call("time_look", timeout_s=_WAIT_SECONDS_MAX)
            except DeployError:
                return {}
            self._owners.observe(looks.values())
            return looks

    def _sweep(self) -> bool:
        """Tells the brokers to end what dead programs have left. Returns True if nothing was left."""
        with self._lock:
            looks = self._look()
            members = self._owners.dead_members(looks.values())
            transactions = self._owners.dead_transactions(looks.values(), _USUAL_TIMEOUT_MS)
        if not members and not transactions:
            return bool(looks) and not unfinished(looks)
        with contextlib.suppress(DeployError):
            arguments = {"dead_members": members, "dead_producers": transactions}
            self._cluster.control.call("time_apply", arguments, timeout_s=_WAIT_SECONDS_MAX)
        return False
