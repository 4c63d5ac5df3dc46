"""Clients that are being acknowledged just as the power fails, and the check that nothing is lost (rule 3)."""

import asyncio
import itertools
from collections.abc import Callable
from typing import Any, Final

from klamm.client import AsyncConsumer, AsyncProducer, NewTopic, OffsetAndMetadata, TopicPartition
from simulator.machine.process import Process
from simulator.oracles.breach import Report
from simulator.worlds.cluster import ClusterWorld

RULE: Final = 3
_ALL: Final = TopicPartition("all", 0)
_ONE: Final = TopicPartition("one", 0)
_RESULTS: Final = TopicPartition("results", 0)
_READERS: Final = "readers"
_SERVICE: Final = "service"


class Writers:
    """Records with acks=all and acks=1, commits of offsets, and transactions with a result and an offset."""

    def __init__(self, world: ClusterWorld, report: Report) -> None:
        self._world, self._report = world, report
        factor = len(world.brokers)
        # With acks=1, only the leader's disk has a record for certain, and another replica might lead afterwards.
        self.topics = [NewTopic(_ALL.topic, 1, factor), NewTopic(_ONE.topic, 1, 1), NewTopic(_RESULTS.topic, 1, factor)]
        self._numbers = itertools.count(1)
        self._hosts = itertools.count(100)
        self._records: dict[TopicPartition, dict[int, int]] = {_ALL: {}, _ONE: {}, _RESULTS: {}}  # numbers by offset
        self._committed = 0
        self._acknowledged: Callable[[], None] = lambda: None

    async def write_until(self, count: int, fail_power: Callable[[], None]) -> None:
        """Turns off the power at once when each client has had an acknowledgement, and this many more have arrived."""
        world = self._world
        process: Process = world.client("writers", next(self._hosts))
        served: set[asyncio.Task[Any] | None] = set()
        left = count

        def acknowledged() -> None:
            nonlocal left
            served.add(asyncio.current_task())
            left -= len(served) == len(tasks)
            if not left:
                fail_power()
                process.alive = False  # or a later commit would hide a lost one
                world.network.died(process)

        self._acknowledged = acknowledged
        clients = (
            self._send(_ALL),
            self._send(_ONE, acks=1, enable_idempotence=False),
            self._commit(),
            self._transact(),
        )
        tasks = process.run(lambda: [world.loop.create_task(client) for client in clients])
        await world.until(lambda: not process.alive or any(task.done() for task in tasks), "the power fails")
        for task in tasks:
            if task.done():
                task.result()

    async def _send(self, place: TopicPartition, **options: Any) -> None:
        producer = AsyncProducer(bootstrap_servers=self._world.bootstrap_servers, linger_ms=0, **options)
        await producer.start()
        for number in self._numbers:
            sent = await producer.send_and_wait(place.topic, b"%d" % number)
            self._records[place][sent.offset] = number
            self._acknowledged()
            await asyncio.sleep(0.01)

    async def _commit(self) -> None:
        consumer = AsyncConsumer(bootstrap_servers=self._world.bootstrap_servers, group_id=_READERS)
        await consumer.start()
        for number in self._numbers:
            await consumer.commit({_ALL: OffsetAndMetadata(number, "", -1)})
            self._committed = number
            self._acknowledged()
            await asyncio.sleep(0.01)

    async def _transact(self) -> None:
        producer = AsyncProducer(bootstrap_servers=self._world.bootstrap_servers, transactional_id=_SERVICE)
        await producer.start()
        await producer.init_transactions()
        for number in self._numbers:
            async with producer.transaction():
                sent = await producer.send_and_wait(_RESULTS.topic, b"%d" % number)
                await producer.send_offsets_to_transaction({_ALL: OffsetAndMetadata(number, "", -1)}, _SERVICE)
            self._records[_RESULTS][sent.offset] = number
            self._acknowledged()

    # --- after the power failure -----------------------------------------------------------------------------

    async def check(self) -> None:
        """Run this in a client's process."""
        async with AsyncProducer(
            bootstrap_servers=self._world.bootstrap_servers, transactional_id=_SERVICE
        ) as producer:
            await producer.init_transactions()  # ends the transaction that was open
        found = {place: await self._read(place) for place in self._records}
        for place, acknowledged in self._records.items():
            if lost := [offset for offset, number in acknowledged.items() if found[place].get(offset) != number]:
                self._report(RULE, f'a power failure has taken the acknowledged offset {lost[0]} of "{place.topic}"')
        if (committed := await self._committed_by(_READERS)) < self._committed:
            self._report(RULE, f"a power failure has set a committed offset back from {self._committed} to {committed}")
        last_result = max(found[_RESULTS].values(), default=0)
        if (committed := await self._committed_by(_SERVICE)) != last_result:
            self._report(
                RULE, f"the last result is that of transaction {last_result}, and the offset that of {committed}"
            )

    async def _read(self, place: TopicPartition) -> dict[int, int]:
        numbers: dict[int, int] = {}
        servers = self._world.bootstrap_servers
        async with AsyncConsumer(bootstrap_servers=servers, isolation_level="read_uncommitted") as consumer:
            end_offset = (await consumer.end_offsets([place]))[place]
        async with AsyncConsumer(
            bootstrap_servers=servers, isolation_level="read_committed", auto_offset_reset="earliest"
        ) as consumer:
            consumer.assign([place])
            while await consumer.position(place) < end_offset:
                polled = await consumer.getmany(timeout_ms=100)
                numbers |= {record.offset: int(record.value) for record in polled.get(place, ())}
        return numbers

    async def _committed_by(self, group: str) -> int:
        async with AsyncConsumer(bootstrap_servers=self._world.bootstrap_servers, group_id=group) as consumer:
            return await consumer.committed(_ALL) or 0
