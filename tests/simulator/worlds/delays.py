"""The world of share groups, in which a second producer sends delayed jobs, and members release jobs with delays.

Movers and their logs are real. The ladder has three levels, and all its times are shorter than real ones.
Some histories have only planned changes.
"""

import asyncio
from collections.abc import Callable, Sequence
from random import Random
from typing import Final
from unittest.mock import patch

from harness.virtual_loop import VirtualLoop
from klamm.broker.delays import ladder, mover, movers
from klamm.broker.replication.partition_request import ACKS_ALL, PartitionProduce
from klamm.broker.shares import postponer, share_partition
from klamm.proto.delays import BINDING, INBOX_SUFFIX, LADDER_SUFFIX, REQUIRED_SETTINGS
from klamm.proto.records.codec import build_batch, new_builder
from klamm.proto.records_pb2 import Record
from simulator.ledger import Place
from simulator.oracles.breach import Breach
from simulator.oracles.delay_oracle import DelayOracle
from simulator.oracles.retry_oracle import RetryOracle, name_of
from simulator.worlds.share_clients import JOBS
from simulator.worlds.shares import ShareWorld
from simulator.worlds.transactions import play_in

INBOX: Final = JOBS + INBOX_SUFFIX
LADDER: Final = JOBS + LADDER_SUFFIX
PLANNED: Final = ("move", "move", "move", "restart", "restart", "refuse_jobs", "fast_clock")
UNPLANNED: Final = ("usurp", "depose", "depose", "kill", "kill", "kill_all", "kill_all", "cut", "cut_controller", "lag")
_DELAYS_MS: Final = (-50, 0, 50, 150, 450, 900, 1_800)
_ARRIVED_WITHIN_S: Final = 15.0
"""After the last fault. An append that was under way may take ten seconds to fail."""


async def restart(world: DelayWorld) -> None:
    """A broker stops in the order of `broker/server.py`, and comes back."""
    if world.is_restarting or any(len(each.isr) < 2 for _, each in world.image.partitions()):
        return
    broker = world.random.choice(list(world.brokers.values()))
    if broker.serves:
        world.is_restarting = True
        await broker.movers.stop(finishes_steps=True)
        world.controller.shut_down(broker.broker_id)
        await asyncio.sleep(0.1)
        if broker.serves:
            await broker.kill()
        if not broker.running:
            await broker.start()
        world.is_restarting = False


async def refuse_jobs(world: DelayWorld) -> None:
    """For some time, the topic takes only the smaller jobs, and only one at a time."""
    world.configure(JOBS, {"max.message.bytes": "130"})
    await asyncio.sleep(world.random.choice((0.3, 1.0)))
    world.configure(JOBS, {"max.message.bytes": None})


async def fast_clock(world: DelayWorld) -> None:
    """A broker's clock jumps ahead, by less than what counts as a wrong clock."""
    world.clocks_jumped = True  # a new coordinator goes by its clock, and may time a transaction out
    world.random.choice(list(world.brokers.values())).clock.wall_offset_ms += 25_000


class DelayWorld(ShareWorld):
    """Checks rules D1 to D5 besides those of share groups."""

    moved_topics = (INBOX, INBOX, LADDER, LADDER, LADDER, JOBS, JOBS)
    has_long_jobs = False
    release_delays_ms = (0, 0, 0, 0, 10, 150, 450, 1_800)
    strikes = {**ShareWorld.strikes, **{each.__name__: each for each in (restart, refuse_jobs, fast_clock)}}  # noqa: RUF012

    def __init__(self, loop: VirtualLoop, random: Random) -> None:
        super().__init__(loop, random)
        self.is_planned = random.random() < 0.3
        self.faults = PLANNED if self.is_planned else (*PLANNED, *UNPLANNED, "crash_member")
        if self.is_planned:
            self.trouble = self.late_requests = 0.0
        self.is_from_earliest = True  # `latest` goes by the clocks
        self.is_restarting = False
        self.delays = DelayOracle(self)
        self.retries = RetryOracle(self)

    def create_topic(self, name: str, assignments: Sequence[Sequence[int]], **configs: str) -> None:
        """The jobs are not compacted, so that each can be found at the end."""
        super().create_topic(name, assignments, **({} if name == JOBS else configs))

    def _create_topics(self) -> None:
        super()._create_topics()
        settings = {**REQUIRED_SETTINGS, BINDING: str(self.image.topics[JOBS].topic_id)}
        for name, count in ((LADDER, 3), (INBOX, 1)):
            self.create_topic(name, [self.random.sample(sorted(self.brokers), 2) for _ in range(count)], **settings)
        self._tasks.append(asyncio.create_task(self._send(Random(self.random.getrandbits(32)))))

    async def _send(self, random: Random) -> None:
        while not self.stopping:
            await self._send_batch(random)
            await asyncio.sleep(random.choice((0.02, 0.15, 0.4)))

    async def _send_batch(self, random: Random) -> None:
        builder, values = new_builder(1 << 20), []
        for index in range(random.choice((1, 3, 8))):
            due = b"%d" % (self.wall_ms + random.choice(_DELAYS_MS))
            values.append(
                b"delayed %s %d %s" % (due, next(self.job_numbers), random.choice((b"", random.randbytes(40))))
            )
            builder.append(index, self.wall_ms, random.choice((None, b"a", b"b")), values[-1], [("deliverAfter", due)])
        request = PartitionProduce(INBOX, None, 0, None, bytes(build_batch(builder, random.choice((0, 1)))))
        if (leader := self.leader_of(Place(INBOX, 0))) is not None:
            outcomes = await self.call(
                self.producer_connection, leader, lambda it: it.manager.appender.produce([request], ACKS_ALL, 200), 0.3
            )
            if outcomes and not outcomes[0].error:
                self.delays.acknowledged += values

    async def _drain(self) -> None:
        """D4: after the last fault, the inbox and the ladder empty themselves, and no problem is left."""
        self.stopping, self.late_requests = True, 0.0
        for task in list(self.members):
            self.stop_member(task)
        await self.settle()
        deadline_s = self.loop.time() + _ARRIVED_WITHIN_S
        while waiting := self._waiting():
            if self.loop.time() > deadline_s:
                raise Breach("D4", f"after the last fault, delayed jobs still wait in {waiting}")
            await asyncio.sleep(0.1)
            self.check()
        await super()._drain()

    def _waiting(self) -> list[str]:
        led = [each for broker in self.brokers.values() if broker.serves for each in broker.share_manager.partitions]
        return [str(each.partition) for each in led if each.postponer.task] + [
            f"{replica} at broker {replica.host.broker_id}"
            for topic in (INBOX, LADDER)
            for each in self.image.topics[topic].partitions
            for replica in self._replicas(topic, each.partition)
            if replica.log.log_start_offset < replica.log.log_end_offset
        ]

    async def _check_end(self, has_copy: Callable[[Record], bool] = lambda _: False) -> None:
        records = [await self._read(JOBS, number, read_committed=True) for _, number in self.outputs]
        names = [name_of(record) for some in records for record in some]
        self.delays.check_end([value for value, copies in names if value and not copies])
        copied = {(value, copies - 1) for value, copies in names}
        await super()._check_end(lambda record: name_of(record) in copied)


def play(seed: int, *, faults: int = 4, appends: int = 100) -> DelayWorld:
    """Runs the history of a seed. :raises Breach: a rule was broken."""
    with (
        patch.object(ladder, "WAITS_MS", tuple(each // 10 for each in ladder.WAITS_MS)),
        patch.multiple(mover, PAUSE_MS=50, RETRY_MS=200, REFUSED_WAIT_MS=400, STEP_BYTES=(200, 100_000)[seed % 2]),
        patch.object(movers, "HAND_OVER_MS", 700),
        patch.object(share_partition, "LADDER_PAUSE_MS_MIN", 20),
        patch.object(postponer, "RETRY_SECONDS", 0.2),
    ):
        return play_in(DelayWorld, seed, faults, appends)
