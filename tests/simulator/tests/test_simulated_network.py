"""The simulated network by itself: late messages, narrow links, and paths that lose large messages."""

import asyncio
from collections.abc import Awaitable, Callable
from random import Random

from simulator.machine.loop import SimulatedLoop
from simulator.machine.network import KEEPALIVE_S, RESET, End, Impairment, Network
from simulator.machine.process import Process


def test_what_was_sent_on_a_stranded_connection_arrives_after_what_comes_on_the_next_one() -> None:
    loop = SimulatedLoop()
    loop.network = network = Network(loop, Random(1))
    client, server = Process("client", "10.0.2.1"), Process("server", "10.0.1.1")
    received: list[tuple[int, object, float]] = []
    ends: list[str] = []

    def accept(end: End) -> None:
        number = len(accepted)
        accepted.append(end)
        end.on_message = lambda message: received.append((number, message, round(loop.time() - began_s)))
        end.on_close = lambda reason: ends.append(reason)

    async def talk() -> None:
        first = await network.connect(client, server.host, 1)
        first.on_close = lambda reason: ends.append(f"near {reason}")
        network.strand(first, hold_s=1.0, late_s=3.0)
        first.send("held")
        await loop_sleep(1.5)
        first.send("never: the connection is gone")
        second = await network.connect(client, server.host, 1)
        second.send("at once")
        await loop_sleep(5.0)

    async def loop_sleep(seconds: float) -> None:
        done = loop.create_future()
        loop.call_later(seconds, done.set_result, None)
        await done

    accepted: list[End] = []
    try:
        began_s = loop.time()
        network.listen(server, 1, accept)
        loop.run_until_complete(talk())
    finally:
        loop.close()
    assert received == [(1, "at once", 2), (0, "held", 4)]
    assert ends == [f"near {RESET}", RESET]


class TwoHosts:
    """A client, and a server that notes the size of each message."""

    def __init__(self) -> None:
        self.loop = SimulatedLoop()
        self.network = self.loop.network = Network(self.loop, Random(1))
        self.client = Process("client", "10.0.2.1")
        self.server = Process("server", "10.0.1.1")
        self.sizes: list[int] = []
        self.network.listen(self.server, 1, self._accept)

    def _accept(self, end: End) -> None:
        end.on_message = lambda message: self.sizes.append(len(message))

    async def connect(self) -> End:
        return await self.network.connect(self.client, self.server.host, 1)

    def impair(self, impairment: Impairment) -> None:
        self.network.impair(self.client.host, self.server.host, impairment)


def on_two_hosts(talk: Callable[[TwoHosts], Awaitable[None]]) -> None:
    hosts = TwoHosts()
    try:
        hosts.loop.run_until_complete(talk(hosts))
    finally:
        hosts.loop.close()


def test_on_a_narrow_link_a_message_waits_only_for_those_of_its_own_connection() -> None:
    async def talk(hosts: TwoHosts) -> None:
        busy = await hosts.connect()
        other = await hosts.connect()
        hosts.impair(Impairment(bytes_per_s=1_000))
        busy.send(bytes(5_000))
        busy.send(bytes(1))
        other.send(bytes(2))
        await asyncio.sleep(4)
        assert hosts.sizes == [2]
        await asyncio.sleep(2)
        assert hosts.sizes == [2, 5_000, 1]

    on_two_hosts(talk)


def test_a_message_that_is_too_large_ends_its_connection_and_no_other() -> None:
    async def talk(hosts: TwoHosts) -> None:
        stuck = await hosts.connect()
        other = await hosts.connect()
        hosts.impair(Impairment(largest_bytes=100))
        for size in (100, 101, 1):
            stuck.send(bytes(size))
        await asyncio.sleep(KEEPALIVE_S + 1)
        other.send(bytes(2))
        await asyncio.sleep(1)
        assert hosts.sizes == [100, 2]
        assert other.open
        assert not stuck.open

    on_two_hosts(talk)


def test_a_large_message_arrives_if_its_path_is_repaired_in_time() -> None:
    async def talk(hosts: TwoHosts) -> None:
        end = await hosts.connect()
        hosts.impair(Impairment(largest_bytes=100))
        end.send(bytes(101))
        await asyncio.sleep(KEEPALIVE_S / 2)
        hosts.network.reconnect()
        await asyncio.sleep(KEEPALIVE_S)
        assert hosts.sizes == [101]
        assert end.open

    on_two_hosts(talk)
