"""A transactional producer of the SDK whose process, host or connection fails in the middle of a transaction."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest
from klamm.client import AsyncConsumer, AsyncProducer, NewTopic
from simulator.machine import network
from simulator.machine.process import Process
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import ClusterWorld, simulate

TOPIC = "t"
LONG_MS = 600_000
LONGER_THAN_THE_GRACE_S = 12.0


class Program:
    """A process that begins a transaction, writes a record, and commits when it is told to."""

    def __init__(self, world: ClusterWorld, name: str, number: int) -> None:
        self.world = world
        self.name = name
        self.process: Process = world.client(name, number)
        self.has_written = False
        self.may_commit = asyncio.Event()
        self.task = in_process(world, self.process, self._run())

    async def _run(self) -> None:
        async with (
            AsyncProducer(
                bootstrap_servers=self.world.bootstrap_servers,
                transactional_id=self.name,
                transaction_timeout_ms=LONG_MS,
            ) as producer,
            producer.transaction(),
        ):
            await producer.send_and_wait(TOPIC, self.name.encode(), partition=0)
            self.has_written = True
            await self.may_commit.wait()

    async def written(self) -> None:
        await self.world.until(lambda: self.has_written or self.task.done(), f"{self.name} writes")
        assert self.has_written, self.task.result()

    async def commit(self) -> None:
        self.may_commit.set()
        await self.world.until(self.task.done, f"{self.name} commits")
        self.task.result()


def in_process(world: ClusterWorld, process: Process, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
    task: asyncio.Task[None] = process.run(lambda: world.loop.create_task(work))
    return task


def play(story: Callable[[ClusterWorld, Program], Coroutine[Any, Any, None]]) -> None:
    """Begins when a program has an open transaction."""

    async def main(world: ClusterWorld) -> None:
        world.start()
        await world.until(lambda: all(broker.serving for broker in world.brokers.values()), "the brokers start")
        creation = in_process(world, world.client("founder", 251), create(world))
        await world.until(creation.done, "a topic is made")
        program = Program(world, "first", 1)
        await program.written()
        await story(world, program)
        assert not world.failures

    simulate(1, main, controllers=1, brokers=3)


async def create(world: ClusterWorld) -> None:
    await create_topics(world.bootstrap_servers, [NewTopic(TOPIC, 1, 3)])


async def read_committed(world: ClusterWorld, count: int) -> list[bytes]:
    """The first values that a consumer gets."""
    values: list[bytes] = []

    async def read() -> None:
        consumer = AsyncConsumer(
            TOPIC,
            bootstrap_servers=world.bootstrap_servers,
            auto_offset_reset="earliest",
            isolation_level="read_committed",
        )
        async with consumer:
            while len(values) < count:
                for records in (await consumer.poll(1000)).values():
                    values.extend(record.value or b"" for record in records)

    reading = in_process(world, world.client("reader", 9), read())
    await world.until(reading.done, "the reader goes on")
    reading.result()
    return values


def test_readers_do_not_wait_for_the_time_out_of_a_killed_process() -> None:
    async def story(world: ClusterWorld, killed: Program) -> None:
        following = Program(world, "second", 2)
        await following.written()
        await following.commit()
        killed.process.alive = False
        world.network.died(killed.process)
        assert await read_committed(world, 1) == [b"second"]

    play(story)


def test_a_connection_that_breaks_costs_no_transaction() -> None:
    async def story(world: ClusterWorld, program: Program) -> None:
        for _ in range(3):
            for end in list(program.process.ends):
                world.network.reset(end)
            await asyncio.sleep(LONGER_THAN_THE_GRACE_S)
        await program.commit()
        assert await read_committed(world, 1) == [b"first"]

    play(story)


def test_a_host_that_is_isolated_for_a_while_and_a_paused_process_keep_their_transaction(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(network, "KEEPALIVE_S", 15.0)  # as in reality

    async def story(world: ClusterWorld, program: Program) -> None:
        hosts = [node.host for node in world.nodes]
        for host in hosts:
            world.network.break_link(program.process.host, host)
            world.network.break_link(host, program.process.host)
        await asyncio.sleep(3 * LONGER_THAN_THE_GRACE_S)
        world.network.reconnect()
        program.process.paused = True
        await asyncio.sleep(3 * LONGER_THAN_THE_GRACE_S)
        program.process.paused = False
        world.loop.resume(program.process.held)
        await program.commit()
        assert await read_committed(world, 1) == [b"first"]

    play(story)


def test_the_producer_follows_its_coordinator() -> None:
    async def story(world: ClusterWorld, killed: Program) -> None:
        for number in (1, 2, 3):
            world.brokers[number].request_stop()
            await world.until(lambda number=number: not world.brokers[number].running, "it stops")  # type: ignore[misc]
            world.brokers[number].start()
            await world.until(lambda number=number: world.brokers[number].serving, "it starts")  # type: ignore[misc]
            await asyncio.sleep(3)  # an operator waits until the broker is in sync
        killed.process.alive = False
        world.network.died(killed.process)
        following = Program(world, "second", 2)
        await following.written()
        await following.commit()
        assert await read_committed(world, 1) == [b"second"]

    play(story)
