"""Ends the sessions and transactions of dead programs, so that a test need not wait for their timeouts.

The timeouts keep their order. A death skips the time until the sessions expire. A transaction that would outlast them
stays open, so that the successor works beside it as in production, until the test needs what it holds back.

One attempt is not enough. The coordinator may be down when the program dies, and a classic group that moves to another
coordinator during a rebalance gets its removed members back. So a thread repeats the work while there are programs.
"""

import contextlib
import os
import threading
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from typing import Final

from ..deploy.machine.errors import DeployError
from ..deploy.machine.polling import monotonic, poll
from ..proto.identifiers import TopicPartition
from .absent_clients import Member
from .client_owners import ClientOwners, Transaction
from .kit_client import KitClient
from .moved_time import Results, unfinished
from .process_tree import ports_of
from .takeover import Takeover

_PERIOD_SECONDS: Final = 0.25
_WAIT_SECONDS_MAX: Final = 5.0
_OPEN_SECONDS_MAX: Final = 15.0
"""How long a dead transaction stays open at most. With default timeouts, it outlasts the session this long."""
_USUAL_TIMEOUT_MS: Final = 60_000
"""The clients' default for `transaction.timeout.ms`. A transaction with a longer one is meant to outlast a restart:
Flink commits it from its checkpoint, and would lose its records if it were aborted.
"""


class ProgramSessions:
    """Watches the clients of a test cluster until `close`. It tolerates a cluster that the test has broken."""

    def __init__(self, client: KitClient, ports_by_pid: Callable[[], Mapping[int, set[int]]]) -> None:
        """Starts watching. `ports_by_pid` returns the local ports of each running program."""
        self._client = client
        self._cluster = client.cluster
        self._ports_by_pid = ports_by_pid
        self._owners = ClientOwners(self._pids_by_port)
        self._takeover: Takeover | None = None  # that of the latest death
        self._abort_at_s: dict[Transaction, float] = {}
        self._lock = threading.RLock()
        self._closed = threading.Event()
        self._cluster.before_disruption += (self._look,)
        self._thread = threading.Thread(target=self._run, name="klamm-program-sessions", daemon=True)
        self._thread.start()

    def end_those_of(self, pid: int) -> None:
        """Ends the sessions of a process that has died. If the cluster cannot do so soon, the thread does it later."""
        with self._lock:
            looks = self._look()
            self._owners.note_death(pid, looks.values(), monotonic())
            self._takeover = Takeover(self._ports_by_pid().keys() - {pid}, monotonic())
            self._schedule_aborts(looks, skipped_s=self._dead_sessions_left_s(looks))
        if looks:
            poll(self._sweep, deadline=monotonic() + _WAIT_SECONDS_MAX)

    def note_poll(self) -> None:
        """Notes that the test is in one of the kit's waits. It does not block."""
        if self._takeover is not None:
            self._takeover.note_poll(monotonic())

    def reveal(self, partition: TopicPartition, can_wait: bool) -> bool:
        """Begins to abort the dead transactions that hide records in a partition. Returns True if there are any.

        With `can_wait`, it does nothing until the successors are at work.

        :raises KafkaError: the partition's leader does not answer
        """
        if self._takeover is None or (can_wait and not self._takeover.is_complete):
            return False
        with self._lock:
            transactions = self._schedule_aborts(self._look())
        producer_ids = self._client.hiding_producers(partition) if transactions else set()
        hiding = [transaction for transaction in transactions if transaction.producer_id in producer_ids]
        self._end([], hiding)
        return bool(hiding)

    def close(self) -> None:
        """Stops watching, and aborts the dead transactions that are still open."""
        cluster = self._cluster
        cluster.before_disruption = tuple(call for call in cluster.before_disruption if call != self._look)
        self._closed.set()
        self._thread.join()
        self._end([], list(self._abort_at_s))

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
        """Ends the dead sessions, and the transactions that are due. Returns True if there are none."""
        with self._lock:
            looks = self._look()
            members = self._owners.dead_members(looks.values())
            transactions = self._schedule_aborts(looks)
            if transactions and not self._has_stalled_wait(looks):
                now_s = monotonic()
                transactions = [transaction for transaction in transactions if self._abort_at_s[transaction] <= now_s]
        self._end(members, transactions)
        return bool(looks) and not (members or transactions or unfinished(looks))

    def _schedule_aborts(self, looks: Results, skipped_s: float = 0) -> list[Transaction]:
        """Returns the dead transactions. Those that are new get their timeouts brought forward by `skipped_s`."""
        deadlines = self._owners.dead_transactions(looks.values(), _USUAL_TIMEOUT_MS)
        latest_s = monotonic() + _OPEN_SECONDS_MAX
        self._abort_at_s = {
            transaction: self._abort_at_s.get(transaction, min(deadline_s - skipped_s, latest_s))
            for transaction, deadline_s in deadlines.items()
        }
        return list(deadlines)

    def _dead_sessions_left_s(self, looks: Results) -> float:
        """Returns the time until the last dead member's session would expire."""
        dead = self._owners.dead_members(looks.values())
        sessions = (row for look in looks.values() for row in look["sessions"])
        return max((left_ms / 1000 for group, member, left_ms in sessions if (group, member) in dead), default=0.0)

    def _has_stalled_wait(self, looks: Results) -> bool:
        takeover = self._takeover
        assert takeover is not None  # there are dead transactions only after a death
        is_rebalancing = any(look["is_rebalancing"] for look in looks.values())
        with contextlib.suppress(DeployError):
            takeover.observe(self._client.requests(), self._ports_by_pid(), monotonic(), is_rebalancing=is_rebalancing)
        return takeover.has_stalled_wait

    def _end(self, members: list[Member], transactions: Collection[Transaction]) -> None:
        if not members and not transactions:
            return
        producers = {transaction.transactional_id: transaction.started_ms for transaction in transactions}
        with contextlib.suppress(DeployError):
            arguments = {"dead_members": members, "dead_producers": producers}
            self._cluster.control.call("time_apply", arguments, timeout_s=_WAIT_SECONDS_MAX)

    def _pids_by_port(self) -> dict[int, int]:
        """Returns the process of each connection that the test itself or one of its programs has."""
        ports_by_pid = dict(self._ports_by_pid())
        ports_by_pid[os.getpid()] = ports_of(os.getpid())
        # Connections to different brokers can have the same local port, which then identifies nobody.
        users = Counter(port for ports in ports_by_pid.values() for port in ports)
        return {port: pid for pid, ports in ports_by_pid.items() for port in ports if users[port] == 1}
