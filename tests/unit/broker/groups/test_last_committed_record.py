"""The current offset is always that of the last committed record in the log, whatever happened before.

Each seed plays a random sequence: plain commits and commits in transactions, ends of transactions and repeated ones,
deletions of offsets, groups and topics, moves of the coordinator between any two writes and in the middle of one,
expiry and log compaction. After each step the coordinator's answers are compared with what the log says.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from random import Random
from typing import Any

import pytest
from harness.coordinator import CoordinatorUnderTest, commit_request, end_marker, fetch_request, transactional
from harness.replicated_state_log import Batch, ReplicatedStateLog
from harness.state_log_cleaner import compact, transaction_end
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.coordination.effects import StateRecord
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.groups.records import (
    OFFSET_KEY_VERSIONS,
    OffsetValue,
    key_version,
    parse_offset_key,
    parse_offset_value,
)
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import TopicId

SEEDS = range(12)
STEPS = 100
BROKERS = (1, 2)
GROUPS = ("a", "b")
PARTITIONS = tuple((topic, number) for topic in ("t", "u") for number in (0, 1))
NONE = ErrorCode.NONE
type Commit = tuple[tuple[str, str, int], OffsetValue | None]
"""Group, topic and partition, and the offset that was committed for them."""


@dataclass
class Producer:
    """A transactional producer, and the coordinator of its transactions."""

    producer_id: int
    version: int  # of the protocol: with 2 each transaction has an epoch of its own
    epoch: int = 0
    is_open: bool = False
    last_end: Any = None

    def end(self, commits: bool) -> Any:
        if self.version == 2:
            self.epoch += 1
        self.is_open = False
        self.last_end = end_marker(self.producer_id, self.epoch, commits=commits)
        return self.last_end


def commit_in(record: StateRecord) -> Commit | None:
    """The commit or deletion of an offset that a record holds; None for the records of groups."""
    if key_version(record.key) not in OFFSET_KEY_VERSIONS:
        return None
    key = parse_offset_key(record.key)
    return (key.group, key.topic, key.partition), None if record.value is None else parse_offset_value(record.value)


@dataclass
class World:
    random: Random
    log: ReplicatedStateLog
    brokers: dict[int, CoordinatorUnderTest]
    topic_ids: dict[str, TopicId] = field(default_factory=lambda: {"t": TopicId(int=100), "u": TopicId(int=101)})
    producers: list[Producer] = field(default_factory=lambda: [Producer(n, version=1 + n % 2) for n in range(4)])
    written: dict[int, tuple[Batch, list[Commit]]] = field(default_factory=dict)  # by `id`, before any compaction
    counts: Counter[str] = field(default_factory=Counter)
    last_offset: int = 0

    @property
    def coordinator(self) -> Any:
        return self.brokers[self.log.leader].coordinator

    # --- what the log says ---

    def remember(self) -> None:
        """Compaction changes batches in place. This keeps what they had."""
        for batch in self.log.replicas[self.log.leader].batches:
            if id(batch) not in self.written:
                self.written[id(batch)] = batch, [found for record in batch.records if (found := commit_in(record))]

    def expected(self) -> dict[tuple[str, str, int], tuple[Any, Any]]:
        """What a plain fetch shows for each offset, and one that requires a stable offset."""
        batches = self.log.replicas[self.log.leader].batches
        counting: dict[Any, Any] = {}
        waiting: dict[Any, list[Any]] = {}
        for position, batch in enumerate(batches):
            end = transaction_end(batches, position)
            for name, value in self.written[id(batch)][1]:
                if value is not None and value.topic_id != self.topic_ids[name[1]]:
                    value = None
                if batch.producer is None or (end is not None and end.commits):
                    counting[name] = None if value is None else value.offset
                    waiting[name] = []
                elif end is None and value is not None:
                    waiting.setdefault(name, []).append(value.offset)
        names = [(group, *partition) for group in GROUPS for partition in PARTITIONS]
        return {
            name: (counting.get(name), ErrorCode.UNSTABLE_OFFSET_COMMIT if waiting.get(name) else counting.get(name))
            for name in names
        }

    async def shown(self) -> dict[tuple[str, str, int], tuple[Any, Any]]:
        """The same, as the coordinator answers."""
        results = []
        for require_stable in (False, True):
            found = {}
            for group in GROUPS:
                request = fetch_request(group, *PARTITIONS, require_stable=require_stable)
                result = await self.coordinator.fetch_offsets(request)
                assert result.error is NONE
                for each in result.offsets:
                    found[group, each.topic, each.partition] = each.offset if each.error is NONE else each.error
            results.append(found)
        return {name: (offset, results[1][name]) for name, offset in results[0].items()}

    # --- steps ---

    async def move(self) -> None:
        """Another broker, or the same one in another epoch, begins to coordinate."""
        self.log.elect(self.random.choice(BROKERS))
        await self.metadata()
        self.log.replicate()
        await self.brokers[self.log.leader].loaded()

    async def metadata(self) -> None:
        for broker in BROKERS:
            await self.brokers[broker].metadata(topic_ids=self.topic_ids)

    async def write(self, begin: Callable[[], Awaitable[ErrorCode]]) -> ErrorCode:
        """A write; now and then the coordinator moves before the replicas, or all of them, have it."""
        if self.random.random() < 0.8:
            return await begin()
        self.log.auto = False
        write = asyncio.ensure_future(begin())
        await asyncio.sleep(0.01)
        if self.random.random() < 0.5:
            for broker in BROKERS:
                self.log.fetch(broker)
        self.log.auto = True
        await self.move()
        self.counts["truncated"] += 1
        return await write

    def some_offsets(self) -> Any:
        self.last_offset += 1
        partitions = self.random.sample(PARTITIONS, self.random.randint(1, 2))
        return commit_request(self.random.choice(GROUPS), dict.fromkeys(partitions, self.last_offset))

    async def commit(self) -> None:
        request = self.some_offsets()

        async def begin() -> ErrorCode:
            error: ErrorCode = (await self.coordinator.commit_offsets(request)).errors[0]
            return error

        await self.write(begin)

    async def commit_in_transaction(self) -> None:
        producer = self.random.choice(self.producers)
        producer.is_open = True
        request = transactional(self.some_offsets(), producer.producer_id, producer.epoch)

        async def begin() -> ErrorCode:
            error: ErrorCode = (await self.coordinator.commit_transaction_offsets(request)).errors[0]
            return error

        assert await self.write(begin) in (NONE, ErrorCode.NOT_COORDINATOR)

    async def end_transaction(self) -> None:
        producer = self.random.choice(self.producers)
        if producer.is_open:
            await self.send(producer, producer.end(self.random.random() < 0.7))

    async def repeat_end(self) -> None:
        producer = self.random.choice(self.producers)
        if producer.last_end is not None and not producer.is_open:
            await self.send(producer, producer.last_end)

    async def send(self, producer: Producer, marker: Any) -> None:
        """Sends a marker until it is answered: as soon as it is, its effect must be seen."""
        while await self.write(lambda: self.coordinator.end_transaction(0, marker, producer.version)) is not NONE:
            self.counts["marker sent again"] += 1

    async def delete_offset(self) -> None:
        await self.coordinator.delete_offsets(self.random.choice(GROUPS), [self.random.choice(PARTITIONS)])

    async def delete_group(self) -> None:
        await self.coordinator.delete_groups([self.random.choice(GROUPS)])

    async def make_topic_again(self) -> None:
        self.topic_ids[self.random.choice(("t", "u"))] = TopicId(int=self.random.getrandbits(64))
        await self.metadata()

    async def compact(self) -> None:
        compact(self.log, after_the_delete_horizon=self.random.random() < 0.5)

    async def let_time_pass(self) -> None:
        await asyncio.sleep(self.random.choice((1, 700, 4_000)))


_STEPS: dict[Callable[[World], Awaitable[None]], int] = {
    World.commit: 4,
    World.commit_in_transaction: 10,
    World.end_transaction: 6,
    World.repeat_end: 2,
    World.delete_offset: 2,
    World.delete_group: 1,
    World.make_topic_again: 1,
    World.move: 2,
    World.compact: 2,
    World.let_time_pass: 1,
}


async def play(loop: VirtualLoop, seed: int) -> World:
    random, log = Random(seed), ReplicatedStateLog(BROKERS)
    topics = {"t": 2, "u": 2}
    config = GroupConfig(offsets_retention_ms=2 * 3600 * 1000)
    brokers = {
        broker: CoordinatorUnderTest(loop, log=log, broker=broker, topics=topics, config=config) for broker in BROKERS
    }
    world = World(random, log, brokers)
    for under_test in brokers.values():
        under_test.on_command = world.metadata
        await under_test.coordinator.start()
    await world.move()
    for number in range(STEPS):
        (step,) = random.choices(tuple(_STEPS), tuple(_STEPS.values()))
        await step(world)
        await asyncio.sleep(0.01)  # tombstones of deleted topics are written a little later
        world.remember()
        assert await world.shown() == world.expected(), f"step {number}: {step.__name__}"
        world.counts[step.__name__] += 1
    await in_the_end(world)
    return world


async def in_the_end(world: World) -> None:
    """Once all transactions have ended, each offset is stable, for the next coordinator too."""
    for producer in world.producers:
        if producer.is_open:
            await world.send(producer, producer.end(commits=True))
    world.remember()
    expected = world.expected()
    assert ErrorCode.UNSTABLE_OFFSET_COMMIT not in [stable for _, stable in expected.values()]
    assert await world.shown() == expected
    compact(world.log, after_the_delete_horizon=True)
    await world.move()
    world.remember()
    assert await world.shown() == expected
    for under_test in world.brokers.values():
        await under_test.coordinator.shutdown()
        assert under_test.failures == []


@pytest.mark.job("long", keep=10)
@pytest.mark.parametrize("seed", SEEDS)
def test_the_current_offset_is_that_of_the_last_committed_record(seed: int) -> None:
    async def main(loop: VirtualLoop) -> World:
        return await play(loop, seed)

    world = run_virtual(main)
    assert world.counts["commit_in_transaction"] > 10
    assert world.counts["truncated"] > 3
