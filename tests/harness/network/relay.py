"""The process that carries all packets between the hosts of a `Lab`, and delays or drops them.

The kernel's netem and nftables could do most of this, but many kernels for containers and virtual machines lack them.
"""

import heapq
import itertools
import math
import os
import random
import select
import socket
import sys
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from multiprocessing.connection import Connection
from typing import Final, NamedTuple

from harness.network import packets

PACKET_BYTES_MAX: Final = 65_535
_PACKETS_PER_TURN: Final = 64
_SLEEP_SECONDS_MIN: Final = 0.0002
"""Packets that are due within this time are delivered together, which saves processor time."""


@dataclass
class Impairment:
    """What happens to the packets in one direction. `Lab.impair` explains the fields."""

    senders: frozenset[int]
    receivers: frozenset[int]
    port: int | None
    delay_ms: float
    jitter_ms: float
    loss: float
    largest: int
    mbit: float | None
    queue_ms: float
    busy_until: float = 0.0
    """When a narrow link will have sent all that is in its queue."""

    def arrival(self, packet: bytes, now: float) -> float | None:
        """Returns when a packet that enters the link now leaves it, or None if it is dropped."""
        if self.port is not None and self.port != int.from_bytes(packet[packets.TARGET_PORT]):
            return now
        is_queue_full = self.busy_until - now > self.queue_ms / 1000
        if len(packet) > self.largest or is_queue_full or random.random() < self.loss:
            return None
        if self.mbit is not None:
            self.busy_until = max(now, self.busy_until) + 8 * len(packet) / (self.mbit * 1e6)
            now = self.busy_until
        return now + (self.delay_ms + self.jitter_ms * random.random()) / 1000


@dataclass
class Counts:
    """What the relay has done since it started."""

    delivered_bytes: Counter[tuple[int, int]] = field(default_factory=Counter)
    """By sender and receiver, with the headers of IP and TCP."""
    dropped_packets: int = 0
    connections: int = 0
    """The attempts to open a TCP connection."""
    lookups: int = 0
    """The questions that have reached a name server."""


class _Endpoint(NamedTuple):
    host: int
    port: bytes


class Relay:
    """The `Lab` calls the public methods through a pipe. A host without a device is a name server."""

    def __init__(self) -> None:
        self._devices: Mapping[int, int] = {}
        self._hosts_by_address: Mapping[bytes, int] = {}
        self._addresses_by_name: Mapping[str, str] = {}
        self._faults: dict[int, Sequence[Impairment]] = {}
        self._impairments_by_route: dict[tuple[int, int], list[Impairment]] = {}
        self._last_seen: dict[frozenset[_Endpoint], float] = {}
        self._forgotten: dict[frozenset[_Endpoint], bool] = {}  # True if the connection's packets get a reset
        self._idle_seconds_max = math.inf
        self._idle_hosts: frozenset[int] = frozenset()
        self._in_flight: list[tuple[float, int, int, bytes]] = []  # a heap of arrival, number, receiver and packet
        self._packet_numbers = itertools.count()
        self._counts = Counts()

    def set_hosts(self, devices: Mapping[int, int], addresses: Mapping[int, str], names: Mapping[int, str]) -> None:
        """Takes the file descriptor of each host's TUN device, its address, and its name."""
        self._devices = devices
        self._hosts_by_address = {socket.inet_aton(address): host for host, address in addresses.items()}
        self._addresses_by_name = {name: addresses[host] for host, name in names.items()}

    def begin_fault(self, number: int, impairments: Sequence[Impairment]) -> None:
        self._faults[number] = impairments
        self._impairments_by_route.clear()

    def end_fault(self, number: int) -> None:
        del self._faults[number]
        self._impairments_by_route.clear()

    def forget(self, some: frozenset[int], others: frozenset[int], port: int | None, reset: bool) -> None:
        for connection in self._last_seen:
            has_port = port is None or any(end.port == port.to_bytes(2) for end in connection)
            directions = itertools.permutations(connection)
            if has_port and any(one.host in some and other.host in others for one, other in directions):
                self._forgotten[connection] = reset

    def forget_idle(self, hosts: frozenset[int], seconds: float) -> None:
        self._idle_hosts = hosts
        self._idle_seconds_max = seconds

    def counts(self) -> Counts:
        return self._counts

    def serve(self, lab: Connection) -> None:
        """Carries packets, and answers the lab's calls. :raises EOFError: the lab has closed the pipe"""
        while True:
            timeout_s = max(_SLEEP_SECONDS_MIN, self._in_flight[0][0] - time.monotonic()) if self._in_flight else None
            readable, _, _ = select.select([lab.fileno(), *set(self._devices.values())], [], [], timeout_s)
            for descriptor in readable:
                if descriptor == lab.fileno():
                    method, arguments = lab.recv()
                    lab.send(getattr(self, method)(*arguments))
                else:
                    self._read(descriptor)
            self._deliver(time.monotonic())

    def _read(self, device: int) -> None:
        now = time.monotonic()
        with suppress(BlockingIOError):
            for _ in range(_PACKETS_PER_TURN):
                self._carry(os.read(device, PACKET_BYTES_MAX), now)

    def _carry(self, packet: bytes, now: float) -> None:
        sender = self._hosts_by_address.get(packet[packets.SOURCE])
        receiver = self._hosts_by_address.get(packet[packets.TARGET])
        if sender is None or receiver is None or not packets.is_plain_ipv4(packet):
            return
        if packet[packets.PROTOCOL] == packets.TCP and not self._passes_firewall(packet, sender, receiver, now):
            return
        due = now
        for impairment in self._impairments(sender, receiver):
            arrival = impairment.arrival(packet, due)
            if arrival is None:
                self._counts.dropped_packets += 1
                return
            due = arrival
        self._counts.delivered_bytes[sender, receiver] += len(packet)
        heapq.heappush(self._in_flight, (due, next(self._packet_numbers), receiver, packet))

    def _impairments(self, sender: int, receiver: int) -> list[Impairment]:
        if (sender, receiver) not in self._impairments_by_route:
            self._impairments_by_route[sender, receiver] = [
                impairment
                for impairment in itertools.chain(*self._faults.values())
                if sender in impairment.senders and receiver in impairment.receivers
            ]
        return self._impairments_by_route[sender, receiver]

    def _passes_firewall(self, segment: bytes, sender: int, receiver: int, now: float) -> bool:
        source = _Endpoint(sender, segment[packets.SOURCE_PORT])
        target = _Endpoint(receiver, segment[packets.TARGET_PORT])
        connection = frozenset((source, target))
        idle_s = now - self._last_seen.get(connection, now)
        self._last_seen[connection] = now
        if packets.opens_connection(segment):
            self._forgotten.pop(connection, None)
            self._counts.connections += 1
        elif idle_s > self._idle_seconds_max and {sender, receiver} <= self._idle_hosts:
            self._forgotten.setdefault(connection, False)
        if connection not in self._forgotten:
            return True
        if self._forgotten[connection] and not packets.is_reset(segment):
            os.write(self._devices[sender], packets.reset_for_sender(segment))
            os.write(self._devices[receiver], packets.reset_for_receiver(segment))
        return False

    def _deliver(self, now: float) -> None:
        while self._in_flight and self._in_flight[0][0] <= now:
            _, _, receiver, packet = heapq.heappop(self._in_flight)
            if receiver in self._devices:
                os.write(self._devices[receiver], packet)
            elif packet[packets.PROTOCOL] == packets.UDP:
                self._counts.lookups += 1
                self._carry(packets.dns_response(packet, self._addresses_by_name), now)


def main() -> None:
    """Serves the lab at the pipe whose file descriptor is the program's argument."""
    with suppress(PermissionError):
        os.nice(-5)  # on a busy machine, a relay that waits for a core would add delays of its own
    with suppress(EOFError):
        Relay().serve(Connection(int(sys.argv[1])))
