"""The simulated network: ordered connections between processes, which the seed delays, blocks and breaks.

A connection keeps TCP's promise: messages arrive once and in order, or the connection breaks. While one direction is
broken, its messages wait. After the keepalive time-out each end closes the connection independently.

A link can also be narrow, so that a message takes time in proportion to its size, or lose large messages, as after a
wrong MTU. TCP would send such a message again and again, so it holds up its connection like a break. Others still work.
"""

import asyncio
import errno
import hashlib
import math
import struct
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from random import Random
from typing import TYPE_CHECKING, Any, Final

from simulator.machine.process import Process

if TYPE_CHECKING:
    from simulator.machine.loop import SimulatedLoop, _Handle

KEEPALIVE_S: Final = 2.0
"""A connection with a broken direction is closed after this time. It is shorter than in reality, as runs are short."""
_CONNECT_TIMEOUT_S: Final = 1.0
_READ_WITHIN_S: Final = 0.05
_NODES: Final = ("10.0.0.", "10.0.1.")
_TIME: Final = struct.Struct("<d")
FIN: Final = "closed by the peer"
RESET: Final = "connection reset by peer"

type Accept = Callable[["End"], None]


@dataclass(slots=True)
class Impairment:
    """What is wrong with the link from one host to another, apart from a break."""

    bytes_per_s: float = math.inf
    largest_bytes: float = math.inf
    sending: set[Way] = field(default_factory=set)  # the connections that share `bytes_per_s` at the moment


class Way:
    """One direction of a connection."""

    def __init__(self, network: Network, source: End, target: End) -> None:
        self._network = network
        self._source, self._target = source, target
        self._label = f"{source.host}:{source.port}>{target.host}:{target.port}@".encode()
        self._under_way: deque[tuple[float, Any, bool]] = deque()
        self._last_s = 0.0
        self._link = (source.host, target.host)
        self._timer: _Handle | None = None
        self._stall_timer: _Handle | None = None

    def send(self, message: Any, *, last: bool = False) -> None:
        network = self._network
        due = network.loop.now_s + network.delay_s(self._source.host, self._target.host)
        if due < self._last_s:
            due = self._last_s
        self._last_s = due
        if network.is_digested:
            network.note(self._label, due, message)
        self._under_way.append((due, message, last))
        if self._timer is None:
            self.go_on()

    def not_before(self, when_s: float) -> None:
        """Messages that are sent from now on arrive at this time or later."""
        self._last_s = max(self._last_s, when_s)

    def go_on(self) -> None:
        """Sets the timer for the next message, unless the direction is broken or loses that message."""
        network = self._network
        if self._timer is not None or not self._under_way or network.is_broken(*self._link):
            return
        now = network.loop.now_s
        due, message, _ = self._under_way[0]
        impairment = network.impairments.get(self._link)
        if impairment is not None:
            if _size_of(message) > impairment.largest_bytes:
                self._stall()
                return
            impairment.sending.add(self)
            due = max(due, now + _size_of(message) * len(impairment.sending) / impairment.bytes_per_s)
        self._timer = network.loop.call_at(max(due, now), self._arrive, context=self._target.process.context)

    def begin_again(self) -> None:
        """Sends the next message from its start, because the link has changed."""
        for timer in (self._timer, self._stall_timer):
            if timer is not None:
                timer.cancel()
        self._timer = None
        self._stall_timer = None
        self.go_on()

    def _arrive(self) -> None:
        self._timer = None
        impairment = self._network.impairments.get(self._link)
        if impairment is not None:
            impairment.sending.discard(self)
        if self._network.is_broken(*self._link):
            return
        now, under_way, target = self._network.loop.now_s, self._under_way, self._target
        while under_way and under_way[0][0] <= now:
            _, message, last = under_way.popleft()
            if last:
                target.broken(message)
            elif target.open:
                target.on_message(message)
            if impairment is not None:
                break  # the next message needs its own time, and may be too large
        self.go_on()

    def _stall(self) -> None:
        if self._stall_timer is None:
            loop = self._network.loop
            self._stall_timer = loop.call_at(loop.now_s + KEEPALIVE_S, self._give_up)

    def _give_up(self) -> None:
        self._network.time_out(self._source)
        self._network.time_out(self._target)


class End:
    """One process's end of a connection. Set `on_message` and `on_close` before control returns to the loop."""

    def __init__(self, network: Network, process: Process, port: int) -> None:
        self.network = network
        self.process = process
        self.host = process.host
        self.port = port
        self.peer: End
        self.way: Way
        self.open = True
        self.patient = False  # without keepalive: it waits while a direction is broken
        self.on_message: Callable[[Any], None] = _ignore
        self.on_close: Callable[[str], None] = _ignore
        process.ends[self] = None

    def send(self, message: Any) -> None:
        """Sends a message. On a closed connection it is silently dropped: as in reality, `on_close` reports that."""
        if self.open:
            self.way.send(message)

    def close(self, reason: str = FIN) -> None:
        """Closes the connection. The peer learns of it after all earlier messages have arrived."""
        if self.open:
            self._forget()
            self.way.send(reason, last=True)

    def broken(self, reason: str) -> None:
        """The connection is closed for this end."""
        if self.open:
            self._forget()
            self.on_close(reason)

    def _forget(self) -> None:
        self.open = False
        self.process.ends.pop(self, None)


class Network:
    """Hosts are names. The delay of each message is drawn from `delays_ms`."""

    def __init__(self, loop: SimulatedLoop, random: Random) -> None:
        self.loop = loop
        self.random = random
        self.tcp_random = Random(random.getrandbits(64))
        self.delays_ms: tuple[float, ...] = (0.2, 0.2, 0.5, 1.0)
        self.slow_hosts: dict[str, float] = {}  # additional delay for all messages of a host, in ms
        self.between_nodes_ms = 0.0  # additional delay for all messages from one node to another
        self.impairments: dict[tuple[str, str], Impairment] = {}  # by source and target
        self._broken: set[tuple[str, str]] = set()
        self._rejected: set[tuple[str, str]] = set()
        self._listeners: dict[tuple[str, int], tuple[Process, Accept]] = {}
        self._ends: dict[End, None] = {}
        self._digest = hashlib.blake2b(digest_size=16)
        self.is_digested = True  # False saves a thirtieth of a run's time
        self.closed = False  # the run is over: later messages do not count

    # --- connections -----------------------------------------------------------------------------------------

    def listen(self, process: Process, port: int, accept: Accept) -> None:
        """Opens a port. :raises OSError: the port is in use."""
        if self.listens(process.host, port):
            raise OSError(errno.EADDRINUSE, f"port {port} is in use")
        self._listeners[process.host, port] = (process, accept)

    def listens(self, host: str, port: int) -> bool:
        found = self._listeners.get((host, port))
        return found is not None and found[0].alive

    def unlisten(self, process: Process, port: int) -> None:
        found = self._listeners.get((process.host, port))
        if found is not None and found[0] is process:
            del self._listeners[process.host, port]

    async def connect(self, process: Process, host: str, port: int) -> End:
        """Connects to a port. :raises ConnectionError: nobody listens there. :raises TimeoutError: no answer."""
        loop = self.loop
        began = loop.time()
        while self.is_broken(process.host, host) or self.is_broken(host, process.host):
            if loop.time() - began >= _CONNECT_TIMEOUT_S:
                raise TimeoutError(f"{host}:{port} does not answer")
            await asyncio.sleep(0.1)
        await asyncio.sleep(self.delay_s(process.host, host) + self.delay_s(host, process.host))
        found = self._listeners.get((host, port))
        if found is None or not found[0].alive or (process.host, host) in self._rejected:
            raise ConnectionRefusedError(f"{host}:{port} refuses connections")
        server, accept = found
        process.next_port += 1
        near, far = End(self, process, process.next_port), End(self, server, port)
        near.peer, far.peer = far, near
        near.way, far.way = Way(self, near, far), Way(self, far, near)
        self._ends[near] = self._ends[far] = None
        if len(self._ends) > 500:
            self._ends = {end: None for end in self._ends if end.open or end.peer.open}
        loop.call_soon(accept, far, context=server.context.copy())
        return near

    def delay_s(self, source: str, target: str) -> float:
        delays = self.delays_ms
        delay = delays[int(self.random.random() * len(delays))]
        if self.between_nodes_ms and source != target and source.startswith(_NODES) and target.startswith(_NODES):
            delay += self.between_nodes_ms
        if self.slow_hosts:
            delay += self.slow_hosts.get(source, 0.0) + self.slow_hosts.get(target, 0.0)
        return delay / 1000

    # --- faults ----------------------------------------------------------------------------------------------

    def is_broken(self, source: str, target: str) -> bool:
        return bool(self._broken) and (source, target) in self._broken

    def break_link(self, source: str, target: str) -> None:
        """Stops all messages from `source` to `target`; the other direction stays open."""
        self._broken.add((source, target))
        self.loop.call_at(self.loop.time() + KEEPALIVE_S, self._give_up, source, target)

    def reject(self, source: str, target: str) -> None:
        """Resets the connections between two hosts, and refuses new ones from `source`, as a firewall's rule does."""
        self._rejected.add((source, target))
        for end in list(self._ends):
            if (end.host, end.peer.host) == (source, target):
                self.reset(end)

    def impair(self, source: str, target: str, impairment: Impairment) -> None:
        """Narrows the link from `source` to `target`, or makes it lose large messages, until it is reconnected."""
        self.impairments[source, target] = impairment
        self._begin_again({(source, target)})

    def reconnect(self, ways: Iterable[tuple[str, str]] | None = None) -> None:
        """Opens and repairs these directions again; None: all."""
        links = {*self._broken, *self._rejected, *self.impairments} if ways is None else set(ways)
        self._broken -= links
        self._rejected -= links
        repaired = links & self.impairments.keys()
        for link in repaired:
            del self.impairments[link]
        self._begin_again(repaired)
        for end in list(self._ends):
            end.way.go_on()

    def _begin_again(self, links: set[tuple[str, str]]) -> None:
        for end in list(self._ends):
            if (end.host, end.peer.host) in links:
                end.way.begin_again()

    def _give_up(self, source: str, target: str) -> None:
        if not self.is_broken(source, target):
            return
        for end in list(self._ends):
            if {end.host, end.peer.host} == {source, target}:
                self.time_out(end)

    def time_out(self, end: End) -> None:
        """Closes an end whose keepalive has had no answer."""
        if end.open and not end.patient:
            self.loop.call_soon(end.broken, "keepalive watchdog timeout", context=end.process.context)

    def reset(self, end: End) -> None:
        """Breaks a connection. Both ends learn of it at once, and messages in flight are lost."""
        for each in (end, end.peer):
            if each.open:
                self.loop.call_soon(each.broken, RESET, context=each.process.context)

    def strand(self, end: End, hold_s: float, late_s: float) -> None:
        """Holds up what this end sends from now on. After `hold_s` this end gives up the connection, and may open
        another. Its messages still arrive `late_s` later, followed by the end of the connection. This happens to
        packets that were retransmitted, or that waited in a buffer."""
        now = self.loop.time()
        end.way.not_before(now + hold_s + late_s)
        self.loop.call_at(now + hold_s, self._abandon, end, now + hold_s + late_s + _READ_WITHIN_S)

    def _abandon(self, end: End, known_s: float) -> None:
        if end.open:
            end.way.not_before(known_s)  # the peer reads all messages before it learns of the end
            end.way.send(RESET, last=True)
            self.loop.call_soon(end.broken, RESET, context=end.process.context)

    def died(self, process: Process) -> None:
        """The kernel closes the connections and ports of a killed process."""
        for address in [address for address, (owner, _) in self._listeners.items() if owner is process]:
            del self._listeners[address]
        for end in list(process.ends):
            orderly = end.patient and self.tcp_random.random() < 0.5  # FIN if the process had no unread data
            end.close(FIN if orderly else RESET)

    # --- for comparing runs ----------------------------------------------------------------------------------

    def note(self, way: bytes, due_s: float, message: Any) -> None:
        """Adds a message to the digest: its direction, its time of arrival, and its bytes."""
        if self.closed:
            return
        parts = message if type(message) is tuple else (message,)
        content = b" ".join([part if type(part) is bytes else repr(part).encode() for part in parts])
        self._digest.update(b"%b%b %b" % (way, _TIME.pack(due_s), content))

    def digest(self) -> str:
        """The digest of all messages; two runs of one seed have the same."""
        return self._digest.copy().hexdigest()

    def connections(self) -> list[End]:
        """The client's end of each open connection."""
        return [end for end in self._ends if end.open and end.peer.open and end.port >= 40_000]


def _size_of(message: Any) -> int:
    """The bytes that a message carries, without those of its framing."""
    parts = message if type(message) is tuple else (message,)
    return sum(len(part) for part in parts if isinstance(part, bytes | bytearray | memoryview))


def _ignore(_: Any) -> None:
    """Stands in until a callback is set."""
