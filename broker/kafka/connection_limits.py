"""Limits on the connections of the Kafka listener: their number, their idle time, and the memory that they take.

A request that takes more than one read gets the memory for its whole size at once, so it can always be completed. If
it exceeds its user's share of `queued.max.request.bytes`, the broker stops reading it until it fits. A user whose share
is used up can still send small requests. Responses that clients do not read are counted in `UnsentResponses`.
"""

import asyncio
import logging
import sys
from collections import Counter, defaultdict
from collections.abc import Callable
from operator import attrgetter
from typing import Final, Protocol

from ...base.budget import Budget
from ...cluster.security.acls import normal_host
from ...node.process.bounded_log import BoundedLog
from ...node.process.memory_scale import MEMORY_SCALE
from ...node.security.rates import SampledRate
from ..access.long_requests import LongRequests
from ..access.unsent_responses import UnsentResponses
from ..detection.isolation import ISOLATED
from ..listeners import QUEUED_REQUEST_BYTES, KafkaConfig

logger = logging.getLogger(__name__)

_NO_RATE_LIMIT: Final = 2**31 - 1
_SWEEP_SECONDS_MAX: Final = 10.0
_SILENT_SECONDS_MAX: Final = 10.0
_ARRIVAL_SECONDS_MAX: Final = 60.0
"""Only while others wait for its memory, a request must keep arriving, and be complete within a minute."""
PAUSED_BYTES_MAX: Final = 256 * 1024 * 1024
"""For the read buffers of the connections that wait for memory."""
_PAUSED_BYTES_MIN: Final = 64 * 1024 * 1024
"""With less, a few dozen producers with TLS would be disconnected instead of slowed down."""
_NEARLY_EMPTY: Final = 64
"""Long polls always hold a little of the memory for requests. Up to one part in this many counts as nothing."""


class LimitedConnection(Protocol):
    """What the limits need to know of a connection."""

    connection_id: int
    user: str  # see `ClientIdentity.owner`
    read_ahead_bytes: int  # what it may hold while it is not read from
    is_waiting: bool  # for the memory of its incomplete request
    active_at: float  # when the client last sent or read something, by the event loop's clock
    unfinished_bytes: int  # the size of a request that is still arriving, as last reported to `held`
    complete_bytes: int  # memory of complete requests, as last reported to `held`

    @property
    def listener_name(self) -> str: ...

    def control_reading(self) -> None:
        """Resumes or pauses reading, as the limits now require."""

    def is_idle(self) -> bool: ...

    def idle_since(self) -> float: ...

    def drain(self) -> bool:
        """Begins no more requests. True once the requests that have begun are answered."""

    def abort(self, reason: str) -> None: ...


class ConnectionLimits:
    """The limits of one listener. Its connections report every change here."""

    def __init__(self, config: KafkaConfig) -> None:
        self._config = config
        self._loop = asyncio.get_running_loop()
        self.now: Final = self._loop.time
        self.log: Final = BoundedLog(logger)  # for what clients can cause
        self.requests: Final[Budget[LimitedConnection]] = Budget("kafka_requests", 0, close=_abort)
        paused_bytes_max = MEMORY_SCALE.of(PAUSED_BYTES_MAX, at_least=_PAUSED_BYTES_MIN)
        self.paused: Final[Budget[LimitedConnection]] = Budget("kafka_paused", paused_bytes_max, close=_abort)
        self.places: Final[Budget[LimitedConnection]] = _new_places()
        self.connections: Final[dict[LimitedConnection, str]] = {}  # each with its client's host
        self._per_ip: Counter[str] = Counter()
        self._listener_of: dict[LimitedConnection, str] = {}
        self._places_of_listener: defaultdict[str, Budget[LimitedConnection]] = defaultdict(_new_places)
        self._rates_max: dict[str, int] = {}
        self._rates: dict[str, SampledRate] = {}  # of new connections; "": all listeners
        self.reconfigure(config)
        self._all_closed = asyncio.Event()
        self._unsent_responses = UnsentResponses()
        self._arriving: dict[LimitedConnection, float] = {}  # since when their incomplete requests have memory
        self._waiting: dict[str, dict[LimitedConnection, None]] = {}  # for that memory, by user, the oldest first
        self._sweep: asyncio.TimerHandle | None = None
        self._is_stopped = False
        self._is_isolated: Callable[[], bool] = lambda: False
        self.long_requests = LongRequests(self.places)  # until `start` brings the shared one

    def reconfigure(self, config: KafkaConfig) -> None:
        """Takes new limits for new connections. Those that are open stay, unless another user needs their place."""
        self._config = config
        self.requests.limit = MEMORY_SCALE.of_setting(config.queued_request_bytes_max, default=QUEUED_REQUEST_BYTES)
        self.places.limit = config.connections_max
        for listener in config.listeners:
            self._places_of_listener[listener.name].limit = listener.connections_max
        rates = {"": config.connection_rate_max} | {
            listener.name: listener.connection_rate_max for listener in config.listeners
        }
        self._rates_max = {name: max(rate, 1) for name, rate in rates.items() if rate < _NO_RATE_LIMIT}
        self._rates = {name: self._rates.get(name) or SampledRate() for name in self._rates_max}

    def start(
        self, unsent_responses: UnsentResponses, long_requests: LongRequests, is_isolated: Callable[[], bool]
    ) -> None:
        """Begins to close idle connections. The arguments are shared with the rest of the broker."""
        self._unsent_responses = unsent_responses
        self._is_isolated = is_isolated
        self.long_requests = long_requests
        long_requests.places.append(self.places)
        self._schedule_sweep()

    def stop(self) -> None:
        """Stops closing idle connections, and refuses those that are still on their way."""
        self._is_stopped = True
        if self._sweep is not None:
            self._sweep.cancel()

    async def all_closed(self) -> None:
        """Returns once no connection is open."""
        if self.connections:
            self._all_closed.clear()
            await self._all_closed.wait()

    # --- number of connections -------------------------------------------------------------------------------

    def opened(self, connection: LimitedConnection, host: str, listener: str) -> str | None:
        """Counts a new connection. Returns the reason to close it at once, or None if it may stay."""
        self.connections[connection] = host
        self._per_ip[host] += 1
        self._listener_of[connection] = listener
        return self.refusal(host)

    def identified(self, connection: LimitedConnection) -> str | None:
        """Counts a connection for its user, again after a login. Returns the reason to close it, or None."""
        user = connection.user
        listener = self._listener_of[connection]
        of_listener = self._places_of_listener[listener]
        of_listener.release(connection)
        self.places.release(connection)
        if not of_listener.take(connection, user, 1):
            return f"{user} has its share of max.connections of the listener {listener}, which is {of_listener.limit}"
        if not self.places.take(connection, user, 1):
            return f"{user} has its share of max.connections, which is {self.places.limit}"
        return None

    def refusal(self, host: str, more: int = 0) -> str | None:
        """Returns the reason to close a connection from this host.

        `more` are on their way, and `opened` does not know them.
        """
        if self._is_stopped:
            return "the broker is shutting down"
        if self._is_isolated():
            return ISOLATED
        is_full = len(self.connections) + more > self._config.connections_max
        # Only `identified` makes the room, so that a client which is then refused closes nobody's connection.
        # All that are on their way count for this host, which limits the handshakes beyond max.connections.
        if is_full and not self.places.can_make_room(normal_host(host), max(more, 1)):
            return f"max.connections is {self._config.connections_max}"
        overrides = self._config.per_ip_overrides
        per_ip_max = self._config.connections_per_ip_max
        per_ip_max = overrides.get(normal_host(host), per_ip_max) if overrides else per_ip_max
        if self._per_ip[host] > per_ip_max:
            return f"max.connections.per.ip is {per_ip_max}"
        return None

    def pause_for_new(self, listener: str) -> int:
        """Counts a new connection. Returns for how many milliseconds it must wait before it is served (KIP-612)."""
        pause_ms = 0
        for name, rate in self._rates.items():
            if name in ("", listener):
                now_ms = round(self.now() * 1000)
                rate.record(1, now_ms)
                pause_ms = max(pause_ms, rate.pause_ms(self._rates_max[name], now_ms))
        return pause_ms

    def closed(self, connection: LimitedConnection) -> None:
        """Forgets a closed connection and the memory that it held."""
        host = self.connections.pop(connection)
        self._places_of_listener[self._listener_of.pop(connection)].release(connection)
        self._per_ip[host] -= 1
        if not self._per_ip[host]:
            del self._per_ip[host]
        if not self.connections:
            self._all_closed.set()
        self.places.release(connection)
        self.held(connection, 0, 0)

    # --- memory of responses ---------------------------------------------------------------------------------

    def unsent(self, connection: LimitedConnection, size: int) -> None:
        """Records how many bytes of responses wait for the client to read them."""
        self._unsent_responses.set(connection, connection.user, size)
        self._unsent_responses.settle()

    # --- memory of requests ----------------------------------------------------------------------------------

    def is_short(self, user: str) -> bool:
        """Returns True if the user may only send small requests now."""
        return self.requests.total > 0 and (user in self._waiting or self.requests.available(user) <= 0)

    def held(self, connection: LimitedConnection, complete_bytes: int, unfinished_bytes: int) -> None:
        """Records how much a connection now holds in complete requests, and needs for the one that is arriving."""
        is_new = unfinished_bytes != connection.unfinished_bytes
        connection.complete_bytes = complete_bytes
        connection.unfinished_bytes = unfinished_bytes
        if is_new:
            self._arriving.pop(connection, None)
            self._stop_waiting(connection)
        size = complete_bytes + (unfinished_bytes if connection in self._arriving else 0)
        self.requests.set(connection, connection.user, size)
        if is_new and unfinished_bytes and not self._admit(connection):
            self._wait(connection)
        for user in tuple(self._waiting):
            while user in self._waiting and self._admit(first := next(iter(self._waiting[user]))):
                self._stop_waiting(first)
                first.control_reading()

    def _admit(self, connection: LimitedConnection) -> bool:
        # A request may be larger than its user's share, or than the whole limit. It is then served alone.
        is_alone = self.requests.total <= self.requests.limit // _NEARLY_EMPTY
        if not is_alone and not self.requests.admits(connection.user, connection.unfinished_bytes):
            return False
        self.requests.add(connection, connection.user, connection.unfinished_bytes)
        self._arriving[connection] = self.now()
        return True

    def _wait(self, connection: LimitedConnection) -> None:
        connection.is_waiting = True
        self._waiting.setdefault(connection.user, {})[connection] = None
        self.requests.report("paused", connection.user)
        if not self.paused.take(connection, connection.user, connection.read_ahead_bytes):
            self._loop.call_soon(connection.abort, "too many connections of its user wait for memory")

    def _stop_waiting(self, connection: LimitedConnection) -> None:
        if connection.is_waiting:
            connection.is_waiting = False
            self.paused.release(connection)
            del self._waiting[connection.user][connection]
            if not self._waiting[connection.user]:
                del self._waiting[connection.user]

    def _close_stalled(self) -> None:
        """Closes connections whose requests do not arrive, unless their user holds less than all those who wait."""
        now = self.now()
        least = min(map(self.requests.held_by, self._waiting))
        for connection, since in tuple(self._arriving.items()):
            is_stalled = (
                now - max(since, connection.active_at) > _SILENT_SECONDS_MAX or now - since > _ARRIVAL_SECONDS_MAX
            )
            is_in_the_way = connection.user in self._waiting or self.requests.held_by(connection.user) >= least
            if is_stalled and is_in_the_way and self.requests.amount_of(connection):
                self.requests.close(connection)

    # --- idle connections ------------------------------------------------------------------------------------

    def _schedule_sweep(self) -> None:
        delay = min(self._config.connections_idle_ms_max / 4000, _SWEEP_SECONDS_MAX)
        self._sweep = self._loop.call_later(delay, self._close_idle)

    def _close_idle(self) -> None:
        idle_since = self.now() - self._config.connections_idle_ms_max / 1000
        for connection in tuple(self.connections):
            # `active_at` is checked twice, because `is_idle` updates it if the client has read something.
            if connection.active_at < idle_since and connection.is_idle() and connection.active_at < idle_since:
                connection.abort("it was idle for connections.max.idle.ms")
        if self._waiting:
            self._close_stalled()
        self._schedule_sweep()


def _new_places() -> Budget[LimitedConnection]:
    """Returns a budget of connections that has no limit yet. A user's least active connection is closed first."""
    return Budget("kafka_connections", sys.maxsize, factor=9, close=_abort, order=attrgetter("active_at"))


def _abort(connection: LimitedConnection, reason: str) -> None:
    connection.abort(reason)
