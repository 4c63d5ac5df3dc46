"""Limits on the connections of the Kafka listener: their number, their idle time, and the memory that they take.

Requests hold at most about `queued.max.request.bytes` of memory. Past that limit, the broker stops reading from every
connection that holds some of it. It makes an exception for one connection at a time, so that some request is completed.
Responses that clients do not read are counted in `UnsentResponses`.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable
from typing import Final, Protocol

from ...cluster.process.bounded_log import BoundedLog
from ...cluster.security.acls import normal_host
from ...cluster.security.rates import SampledRate
from ..listeners import KafkaConfig
from ..membership.cut_off import CUT_OFF
from .outbox import UnsentResponses

logger = logging.getLogger(__name__)

_NO_RATE_LIMIT: Final = 2**31 - 1
_SWEEP_SECONDS_MAX: Final = 10.0
_RESUME_FRACTION: Final = 0.75
"""The broker reads from all connections again once requests hold less than this fraction of the limit."""
_COMPLETE_REQUESTS_MAX: Final = 2
"""While complete requests hold more than this many times `queued.max.request.bytes`, no connection is favoured."""
_FAVOURED_SECONDS_MAX: Final = 10.0
"""The favoured connection must complete its request within this time, because others wait for it."""


class LimitedConnection(Protocol):
    """What the limits need to know of a connection."""

    connection_id: int
    active_at: float  # when the client last sent or read something, by the event loop's clock
    unfinished_bytes: int  # memory of a request that is still arriving, as last reported to `held`
    complete_bytes: int  # memory of complete requests, as last reported to `held`

    @property
    def listener_name(self) -> str: ...

    def control_reading(self) -> None:
        """Resumes or pauses reading, as the limits now require."""

    def is_idle(self) -> bool: ...

    def has_unread_responses(self) -> bool:
        """True if responses wait for the client to read them."""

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
        self.full = False  # requests hold too much memory: only the favoured connection may take more
        self.connections: Final[dict[LimitedConnection, str]] = {}  # each with its client's host
        self._per_ip: Counter[str] = Counter()
        self._listener_of: dict[LimitedConnection, str] = {}
        self._per_listener: Counter[str] = Counter()
        self._listeners_max: dict[str, int] = {}
        self._rates_max: dict[str, int] = {}
        self._rates: dict[str, SampledRate] = {}  # of new connections; "": all listeners
        self.reconfigure(config)
        self._all_closed = asyncio.Event()
        self._unsent_responses = UnsentResponses()
        self._held_bytes = 0
        self._complete_bytes = 0  # the part held by complete requests
        self._unfinished: dict[LimitedConnection, None] = {}  # with an incomplete request, the oldest first
        self._favoured: LimitedConnection | None = None  # the one that may finish its request while `full`
        self._favoured_at = 0.0
        self._sweep: asyncio.TimerHandle | None = None
        self._relief: asyncio.Handle | None = None
        self._is_stopped = False
        self.is_cut_off: Callable[[], bool] = lambda: False

    def reconfigure(self, config: KafkaConfig) -> None:
        """Takes new limits for new connections. As in Kafka, those that are open stay."""
        self._config = config
        self._listeners_max = {each.name: each.connections_max for each in config.listeners}
        rates = {"": config.connection_rate_max} | {each.name: each.connection_rate_max for each in config.listeners}
        self._rates_max = {name: rate for name, rate in rates.items() if rate < _NO_RATE_LIMIT}
        self._rates = {name: self._rates.get(name) or SampledRate() for name in self._rates_max}

    def start(self, unsent_responses: UnsentResponses) -> None:
        """Begins to close idle connections. `unsent_responses` is shared with the handlers."""
        self._unsent_responses = unsent_responses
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
        self._per_listener[listener] += 1
        if self._per_listener[listener] > self._listeners_max.get(listener, len(self.connections)):
            return f"max.connections of the listener {listener} is {self._listeners_max[listener]}"
        return self.refusal(host)

    def refusal(self, host: str, more: int = 0) -> str | None:
        """The reason to close a connection from this host. `more` are on their way, and `opened` does not know them."""
        if self._is_stopped:
            return "the broker is shutting down"
        if self.is_cut_off():
            return CUT_OFF
        if len(self.connections) + more > self._config.connections_max:
            return f"max.connections is {self._config.connections_max}"
        overrides, per_ip_max = self._config.per_ip_overrides, self._config.connections_per_ip_max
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
        self._per_listener[self._listener_of.pop(connection)] -= 1
        self._per_ip[host] -= 1
        if not self._per_ip[host]:
            del self._per_ip[host]
        if not self.connections:
            self._all_closed.set()
        self.held(connection, 0, 0)

    # --- memory of responses ---------------------------------------------------------------------------------

    def unsent(self, change: int) -> None:
        """Adds `change` to the number of response bytes that wait for clients to read them."""
        if not change:
            return
        unsent = self._unsent_responses
        unsent.bytes += change
        if unsent.is_over and self._relief is None:
            self._relief = self._loop.call_soon(
                self._close_slow_readers
            )  # not now: the caller is in the middle of writing

    def _close_slow_readers(self) -> None:
        """Frees memory held by unread responses: disconnects the clients that have read nothing for longest."""
        self._relief = None
        slow_readers = [connection for connection in self.connections if connection.has_unread_responses()]
        for connection in sorted(slow_readers, key=lambda each: each.active_at):
            if self._unsent_responses.bytes_left:
                break
            connection.abort("the client does not read its responses, and memory for them is running out")

    # --- memory of requests ----------------------------------------------------------------------------------

    def held(self, connection: LimitedConnection, complete_bytes: int, unfinished_bytes: int) -> None:
        """Records how much a connection now holds in complete requests, and in the one that is still arriving."""
        self._complete_bytes += complete_bytes - connection.complete_bytes
        self._held_bytes += complete_bytes - connection.complete_bytes + unfinished_bytes - connection.unfinished_bytes
        connection.complete_bytes, connection.unfinished_bytes = complete_bytes, unfinished_bytes
        if unfinished_bytes:
            self._unfinished[connection] = None
        else:
            self._unfinished.pop(connection, None)
        limit = self._config.queued_request_bytes_max
        if not self.full:
            if self._held_bytes > limit:
                logger.warning("kafka_requests_full bytes=%d queued.max.request.bytes=%d", self._held_bytes, limit)
                self.full = True
                self._favour_one()
                for each in tuple(self._unfinished):
                    each.control_reading()
        elif self._held_bytes <= limit * _RESUME_FRACTION:
            self.full = False
            self._favoured = None
            for each in tuple(self.connections):
                each.control_reading()
        elif self._favoured not in self._unfinished:
            self._favour_one()

    def may_read(self, connection: LimitedConnection) -> bool:
        """Whether to read from this connection while `full`. One that holds no memory may send a small request."""
        return connection is self._favoured or not (connection.complete_bytes or connection.unfinished_bytes)

    def _favour_one(self) -> None:
        """Lets one connection finish its request: unfinished requests could otherwise hold all memory forever."""
        self._favoured = None
        if self._complete_bytes <= _COMPLETE_REQUESTS_MAX * self._config.queued_request_bytes_max:
            self._favoured = next(iter(self._unfinished), None)
        if self._favoured is not None:
            self._favoured_at = self.now()
            self._favoured.control_reading()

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
        if self._favoured is not None and self._favoured_at < self.now() - _FAVOURED_SECONDS_MAX:
            self._favoured.abort("its request takes too long to arrive, and memory for requests is running out")
        self._schedule_sweep()
