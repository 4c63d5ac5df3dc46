"""Ordinary programs on the SDK's consumer, in a whole cluster (rule 49).

They loop, are slow, share a consumer among tasks, change their subscription and stop half-way, while brokers restart.
All of them rely on automatic commits. The simulator has no threads, so they use the asyncio class.
"""

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from random import Random
from typing import Any, Final

from klamm.client import (
    AsyncAdmin,
    AsyncConsumer,
    AsyncProducer,
    BadRecordError,
    ConsumerRecord,
    NewTopic,
    TopicPartition,
)
from klamm.client.errors import ConsumerStoppedError
from simulator.oracles.breach import Breach
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import ClusterWorld, simulate
from simulator.worlds.restore import as_client, start

RULE: Final = 49
GROUP: Final = "service"
TOPICS: Final = ["orders", "refunds"]
PARTITIONS: Final = (TopicPartition("orders", 0), TopicPartition("orders", 1), TopicPartition("refunds", 0))
_SLOWEST_WORK_S: Final = 0.1
_TIMES: Final[dict[str, Any]] = {
    "max_poll_interval_ms": 1_500,  # far longer than one record takes, and shorter than a backlog of slow ones
    "auto_commit_interval_ms": 100,
    "heartbeat_interval_ms": 200,
    "session_timeout_ms": 1_000,
}
_RECOVERY_S: Final = 15.0
"""Enough for a broker to come back, a killed member to time out, and the group to rebalance."""


class WorkFailed(Exception):
    """The work of a program has raised an error."""


class Program:
    """One copy of a service, in a process of its own."""

    def __init__(self, history: ProgramWorld, number: int) -> None:
        self.history = history
        self.random = Random(history.random.getrandbits(32))
        self.process = history.world.client(f"program-{number}", number)
        self.read = self.random.choice((self._loop, self._loop, self._get_one, self._get_many))
        self.task_count = self.random.choice((1, 1, 3))
        self.work_s = self.random.choice((0.01, _SLOWEST_WORK_S, _SLOWEST_WORK_S))
        self.should_fail = False
        self.consumer = history.consumer(group_id=GROUP, partition_assignment_strategy=history.assignor, **_TIMES)
        history.note(f"{self.process} starts: {self.read.__name__}, {self.task_count} tasks, {self.work_s} s a record")
        self.task = self._spawn(self._main())

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task: asyncio.Task[None] = self.process.run(self.history.world.loop.create_task, work)
        self.history.tasks.append(task)
        return task

    async def _main(self) -> None:
        try:
            async with self.consumer, asyncio.TaskGroup() as workers:
                for _ in range(self.task_count):
                    workers.create_task(self._work())
        except* WorkFailed:
            self.history.note(f"{self.process} has failed")

    async def _work(self) -> None:
        with suppress(ConsumerStoppedError):
            while True:
                try:
                    return await self.read()
                except BadRecordError as error:
                    self.history.done.add((error.topic, error.partition, error.offset))
                    partition = TopicPartition(error.topic, error.partition)
                    if partition in self.consumer.assignment():
                        self.consumer.seek(partition, error.offset + 1)

    async def _loop(self) -> None:
        async for record in self.consumer:
            await self._handle(record)

    async def _get_one(self) -> None:
        while True:
            with suppress(TimeoutError):
                await self._handle(await asyncio.wait_for(self.consumer.getone(), 0.05))

    async def _get_many(self) -> None:
        while True:
            for records in (await self.consumer.getmany(timeout_ms=300, max_records=4)).values():
                for record in records:
                    await self._handle(record)

    async def _handle(self, record: ConsumerRecord) -> None:
        await asyncio.sleep(self.random.uniform(0.5, 1) * self.work_s)
        if self.should_fail:
            raise WorkFailed
        self.history.note(f"{self.process} has handled {record.topic}-{record.partition} at {record.offset}")
        self.history.done.add((record.topic, record.partition, record.offset))

    # --- what can happen to it -------------------------------------------------------------------------------

    def stop(self) -> None:
        self._spawn(self.consumer.stop())

    def cancel(self) -> None:
        self.task.cancel()

    def fail(self) -> None:
        self.should_fail = True

    def kill(self) -> None:
        self.process.alive = False
        self.history.world.network.died(self.process)

    def change_subscription(self) -> None:
        self._spawn(self._change_subscription())

    async def _change_subscription(self) -> None:
        for topics in ([self.random.choice(TOPICS)], TOPICS):
            if self.random.random() < 0.5:
                self.consumer.unsubscribe()
            self.consumer.subscribe(topics)
            await asyncio.sleep(self.random.choice((0, 0.01, 0.5)))


class ProgramWorld:
    """One history."""

    def __init__(self, world: ClusterWorld) -> None:
        self.world = world
        self.random = Random(f"{world.seed} programs")
        self.assignor = self.random.choice(("range", "cooperative-sticky"))
        self.note = world.transcript.note
        self.story = world.transcript.lines
        self.fault_count = 0
        self.tasks: list[asyncio.Task[None]] = []
        self.end_offsets = dict.fromkeys(PARTITIONS, 0)
        self.done: set[tuple[str, int, int]] = set()  # the records that were handled, or reported as bad
        self.read_without_group: list[tuple[int, int]] = []

    def consumer(self, **arguments: Any) -> AsyncConsumer:
        arguments.setdefault("isolation_level", "read_uncommitted")
        settings = {"auto_offset_reset": "earliest", "value_deserializer": int, **arguments}
        return AsyncConsumer(*TOPICS, bootstrap_servers=self.world.bootstrap_servers, **settings)

    async def play(self) -> None:
        servers = self.world.bootstrap_servers
        await create_topics(servers, [NewTopic("orders", 2, 3), NewTopic("refunds", 1, 3)])
        async with AsyncProducer(bootstrap_servers=servers) as producer, AsyncAdmin(bootstrap_servers=servers) as admin:
            await self._send(producer, 25)
            self.tasks.append(asyncio.create_task(self._read_without_group()))
            programs = [Program(self, 10 + number) for number in range(self.random.choice((1, 2)))]
            for _ in range(6):
                await asyncio.sleep(self.random.uniform(0.01, 1.2))
                await self._inject(programs)
                await self._send(producer, 3)
                await self._check_commits(admin)
            await self._check_progress(admin)
        self._check_without_group()

    async def _send(self, producer: AsyncProducer, count: int) -> None:
        for partition in PARTITIONS:
            for _ in range(count):
                value = b"bad" if self.random.random() < 0.04 else b"1"
                await producer.send(partition.topic, value, partition=partition.partition)
            self.end_offsets[partition] += count
        await producer.flush()

    async def _read_without_group(self) -> None:
        """Reads the orders, and keeps adding and removing the other topic."""
        random = Random(self.world.seed)
        async with self.consumer(value_deserializer=None) as consumer:
            async for record in consumer:
                if record.topic == "orders":
                    self.read_without_group.append((record.partition, record.offset))
                    if random.random() < 0.1:
                        consumer.subscribe(random.choice((TOPICS, ["orders"])))

    async def _inject(self, programs: list[Program]) -> None:
        self.fault_count += 1
        if self.random.random() < 0.1:
            broker = self.random.choice(list(self.world.brokers.values()))
            broker.kill()
            await asyncio.sleep(0.3)
            broker.start()
            await self.world.until(lambda: broker.serving, "the broker is back")
            return
        program = self.random.choice(programs)
        endings = (program.stop, program.cancel, program.fail, program.kill)
        event = self.random.choice((*endings, program.change_subscription, program.change_subscription))
        self.note(f"{program.process}: {event.__name__}")
        event()
        if event in endings:
            programs.remove(program)
            programs.append(Program(self, 20 + self.fault_count))

    async def _check_commits(self, admin: AsyncAdmin) -> dict[TopicPartition, int]:
        """Checks that the group has committed no record that is not done. Returns the committed offsets."""
        for task in self.tasks:
            if task.done() and not task.cancelled():
                task.result()
        for name, error in self.world.failures:
            raise Breach(0, f"{name} has failed: {error!r}") from error
        entries = await admin.list_consumer_group_offsets(GROUP)
        committed = {partition: entry.offset for partition, entry in entries.items()}
        for partition, end in committed.items():
            if skipped := [offset for offset in range(end) if (*partition, offset) not in self.done]:
                raise Breach(RULE, f"{partition} is committed up to {end}, but nobody has handled {skipped}")
        return committed

    async def _check_progress(self, admin: AsyncAdmin) -> None:
        """Checks that the programs that still run handle and commit all records."""
        deadline_s = self.world.loop.now_s + _RECOVERY_S + sum(self.end_offsets.values()) * _SLOWEST_WORK_S
        while (committed := await self._check_commits(admin)) != self.end_offsets:
            if self.world.loop.now_s > deadline_s:
                raise Breach(RULE, f"the programs are alive, but have committed {committed} of {self.end_offsets}")
            await asyncio.sleep(0.3)
        order_count = self.end_offsets[PARTITIONS[0]] + self.end_offsets[PARTITIONS[1]]
        await self.world.until(lambda: len(self.read_without_group) >= order_count, "all is read without a group")

    def _check_without_group(self) -> None:
        for partition in PARTITIONS[:2]:
            offsets = [offset for number, offset in self.read_without_group if number == partition.partition]
            if offsets != list(range(self.end_offsets[partition])):
                raise Breach(RULE, f"the consumer without a group has read these offsets of {partition}: {offsets}")


def play(seed: int) -> ProgramWorld:
    """Runs the history of a seed.

    :raises Breach: it breaks a rule; the story is in a note
    """

    async def main(world: ClusterWorld) -> ProgramWorld:
        world.broker_properties |= {"group.min.session.timeout.ms": "500", "group.initial.rebalance.delay.ms": "0"}
        world.network.is_digested = False
        await start(world)
        history = ProgramWorld(world)
        world.network.delays_ms = history.random.choice(((0.5, 1), (0.5, 2, 20)))
        try:
            await as_client(world, history.play())
        except Exception as error:
            error.add_note("\n".join(history.story))
            raise
        return history

    return simulate(seed, main, controllers=1, brokers=3)
