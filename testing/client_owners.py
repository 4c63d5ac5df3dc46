"""Remembers which process each group member and transactional producer belongs to, and which of them are dead. Pure.

The brokers cannot do this. What they know of connections ends with them, and a new coordinator cannot tell a dead
member from one that has yet to find it. All times are seconds of the monotonic clock that the kit shares with them.
"""

import math
from collections.abc import Callable, Collection, Mapping
from typing import Any, Final, NamedTuple

from .absent_clients import Member, absent_members, closed_producers

_OPEN: Final = ("alive", "held")

type Looks = Collection[Mapping[str, Any]]
"""The brokers' results of `time_look`."""
type Client = Member | str
"""A member, or a transactional id."""


class _Connection(NamedTuple):
    """The connection of a client's last request."""

    request_began_s: float
    state: str
    port: int | None


class Transaction(NamedTuple):
    """A transaction that has not ended."""

    transactional_id: str
    started_ms: int
    timeout_ms: int
    producer_id: int


class ClientOwners:
    """The owners of clients. Silence alone never makes a client count as dead."""

    def __init__(self, pids_by_port: Callable[[], Mapping[int, int]]) -> None:
        """Starts with no known owners.

        `pids_by_port` returns the process of each open connection. It is called only for new connections.
        """
        self._pids_by_port = pids_by_port
        self._connections: dict[Client, _Connection] = {}
        self._owners: dict[Client, int] = {}
        self._initialized_s: dict[str, float] = {}
        self._died_s: dict[Client, float] = {}

    def observe(self, looks: Looks) -> None:
        """Finds the owners of the clients that are connected now."""
        self._note_takeovers(looks)
        new_ports: dict[Client, int] = {}
        for group, name, *details in (row for look in looks for row in look["connections"]):
            client = name if group is None else (group, name)
            connection = _Connection(*details)
            previous = self._connections.get(client)
            if previous is not None and connection.request_began_s < previous.request_began_s:
                continue
            if group is None and connection.request_began_s < self._initialized_s.get(name, 0):
                continue  # a fenced producer
            self._connections[client] = connection
            if connection.state not in _OPEN:
                continue
            if group is not None and connection.request_began_s > self._died_s.get(client, math.inf):
                del self._died_s[client]  # another process uses the same member id
            if connection.port is not None and (previous is None or connection.port != previous.port):
                new_ports[client] = connection.port
        if new_ports:
            pids = self._pids_by_port()
            self._owners.update({client: pids[port] for client, port in new_ports.items() if port in pids})

    def note_death(self, pid: int, looks: Looks, now_s: float) -> None:
        """Marks the clients of a process as dead. Call `observe` with the same looks first.

        A process can end before its clients were observed, so those with a closed connection and no owner count, too.
        """
        absent, _ = absent_members(looks, quiet_ms_max=math.inf)
        closed: list[Client] = [member for member, state in absent.items() if state == "closed"]
        closed += closed_producers(looks)
        self._died_s.update({client: now_s for client in closed if client not in self._owners})
        for client, owner in tuple(self._owners.items()):
            if owner == pid:
                self._died_s[client] = now_s
                del self._owners[client]

    def dead_members(self, looks: Looks) -> list[Member]:
        """Returns the dead members that are still in their groups, or are there again."""
        members = ((group, member_id) for look in looks for group, member_id, *_ in look["coordinated"])
        return [member for member in members if member in self._died_s]

    def dead_transactions(self, looks: Looks, timeout_ms_max: int) -> dict[Transaction, float]:
        """Returns the transactions that dead producers have left open, each with the time at which it times out."""
        deadlines = {}
        for look in looks:
            for row in look["transactions"]:
                transaction = Transaction(*row)
                started_s = look["monotonic_s"] - (look["now_ms"] - transaction.started_ms) / 1000
                died_s = self._died_s.get(transaction.transactional_id, -math.inf)
                if started_s <= died_s and transaction.timeout_ms <= timeout_ms_max:
                    deadlines[transaction] = started_s + transaction.timeout_ms / 1000
        return deadlines

    def _note_takeovers(self, looks: Looks) -> None:
        """Forgets the owner of each transactional id that a new producer has initialized."""
        for name, initialized_s, *_ in (row for look in looks for row in look["producers"]):
            if initialized_s > self._initialized_s.get(name, 0):
                self._initialized_s[name] = initialized_s
                self._owners.pop(name, None)
                self._connections.pop(name, None)
