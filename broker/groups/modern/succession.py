"""Decides when another process may replace a static member that has died (KIP-345). Pure.

In Kafka it must wait until the session of the dead member ends, and clients take the refusal for a fatal error. Here it
may join as soon as the member is known to be dead: the connection that its heartbeats came over is closed, and the next
heartbeat has not come over another one. A closed connection alone proves nothing, as proxies and networks also close
those of living members. These connect again in time for their next heartbeat.

So a join that comes early is answered late: when that heartbeat is overdue. If it comes after all, the join is refused.

Connections are not in the log. A coordinator that has loaded the group knows nothing of members that it has not heard
from. Their places are free when their sessions end, as in Kafka. So is that of a member whose machine lost its power or
its network, as nobody closes its connection then.
"""

from collections.abc import Callable, Container
from dataclasses import dataclass, replace
from typing import Final

from ...coordination.effects import Ticket

RECONNECT_MS: Final = 2_000
"""How much later than expected a heartbeat may come if its connection must be made first."""

type IsConnected = Callable[[int], bool]
"""True while the client connection with this id is open."""


@dataclass(frozen=True)
class Successor[Request]:
    """A join that waits until it is known whether the member is dead whose place it wants."""

    request: Request
    asked_ms: int
    known_ms: int


class Succession[Request]:
    """The static members of one group, and who waits for their places. Times are the clock's monotonic time in ms."""

    def __init__(self, is_connected: IsConnected) -> None:
        self._is_connected = is_connected
        self._last_heartbeats: dict[
            str, tuple[int, int]
        ] = {}  # by member: the last connection, and when to expect a heartbeat
        self._waiting: dict[Ticket, Successor[Request]] = {}

    # --- static members ---

    def record_heartbeat(self, member_id: str, connection_id: int, next_heartbeat_ms: int) -> None:
        """Notes that the member has sent a heartbeat."""
        self._last_heartbeats[member_id] = connection_id, next_heartbeat_ms

    def gone(self, member_id: str) -> None:
        """Forgets a member that was removed. If somebody waits for its place, it is free."""
        if self._last_heartbeats.pop(member_id, None) is not None:
            self._waiting = {ticket: replace(waiting, known_ms=0) for ticket, waiting in self._waiting.items()}

    def forget_all_but(self, members: Container[str]) -> None:
        """Forgets the heartbeats of clients that never became members."""
        self._last_heartbeats = {
            member_id: last for member_id, last in self._last_heartbeats.items() if member_id in members
        }

    def dead_from_ms(self, member_id: str, asked_ms: int) -> int | None:
        """Returns when the member counts as dead for a successor that asked at `asked_ms`; None: it seems alive."""
        if member_id not in self._last_heartbeats:
            return None
        connection_id, next_heartbeat_ms = self._last_heartbeats[member_id]
        return None if self._is_connected(connection_id) else max(asked_ms, next_heartbeat_ms) + RECONNECT_MS

    # --- their successors ---

    def wait(self, ticket: Ticket, successor: Successor[Request]) -> None:
        self._waiting[ticket] = successor

    def give_up(self, ticket: Ticket) -> None:
        """Forgets a client that no longer waits."""
        self._waiting.pop(ticket, None)

    def end(self) -> list[Ticket]:
        """Takes out all of them."""
        waiting, self._waiting = self._waiting, {}
        return list(waiting)

    @property
    def next_ms(self) -> int | None:
        """When `take_due` next has something to return; None: nobody waits."""
        return min((successor.known_ms for successor in self._waiting.values()), default=None)

    def take_due(self, now_ms: int) -> tuple[Ticket, Successor[Request]] | None:
        """Takes out one that can be decided now."""
        due = next((ticket for ticket, successor in self._waiting.items() if successor.known_ms <= now_ms), None)
        return None if due is None else (due, self._waiting.pop(due))
