"""A member with long jobs, which follows its partition from leader to leader as the gateway does (rule S10)."""

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from klamm.broker.shares.delivery import Acknowledgement, AcknowledgeType, Acquisition, Claim, FetchLimits
from klamm.proto.records.batch import batches
from simulator.oracles.share_oracle import values_of
from simulator.worlds.share_clients import JOBS, Member, Session

if TYPE_CHECKING:
    from simulator.worlds.share_broker import ShareBroker

_STEP_S: Final = 0.05
_JOBS_MAX: Final = 2
"""It leaves other members some of the partition's locks."""

type RunningJobs = dict[Claim, bytes | None]
"""With the value of each record."""


class Worker(Member):
    """It takes jobs from the first partition. Some of its claims are forged, and some are stale after a silence."""

    async def _visit(self) -> None:
        partition = self.world.partition(JOBS, 0)
        session = await self._ask(partition.leader, partial(self.open, (0,)))
        if session is not None:
            limits = FetchLimits(_JOBS_MAX, True, 10_000, 1, 1_000)
            acquisitions = await self._ask(session.broker_id, lambda _: session.member.acquire(limits))
            if acquisitions and (jobs := _jobs_in(acquisitions[0])):
                await self._work(jobs, session, partition.leader_epoch)
        self._disconnect()

    async def _work(self, jobs: RunningJobs, session: Session, leader_epoch: int) -> None:
        world = self.world
        ends_s = world.loop.time() + self.random.choice((0.5, 2.0, 3.0))
        while world.loop.time() < ends_s:
            await asyncio.sleep(1.5 if self.random.random() < 0.02 else _STEP_S)
            partition = world.partition(JOBS, 0)
            if partition.leader_epoch == leader_epoch:
                await self._tell(session, jobs, AcknowledgeType.RENEW)
            elif moved := await self._ask(partition.leader, partial(self._claim, jobs, partition.leader_epoch)):
                session = moved
                leader_epoch = partition.leader_epoch
                ends_s = max(ends_s, world.loop.time() + 1.5)  # beyond the new leader's wait
                if world.stopping:
                    return
        await self._tell(session, jobs, self.random.choice((AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE)))

    async def _tell(self, session: Session, jobs: RunningJobs, kind: AcknowledgeType) -> None:
        name = self.world.name_of(self.world.outputs[0])
        for claim in jobs:
            given = [Acknowledgement(claim.offset, claim.offset, kind)]
            await self._ask(session.broker_id, partial(self.acknowledge, session, name, given))

    async def _claim(self, jobs: RunningJobs, leader_epoch: int, broker: ShareBroker) -> Session:
        at_broker = (session for session in self._sessions if session.broker_id == broker.broker_id)
        session = next(filter(self._is_open, at_broker), None) or await self.open((0,), broker)
        self.world.oracle.claimed(session.member, 0, leader_epoch, jobs)
        claims = [*jobs, *self._forge(jobs, broker)]
        session.member.claim(self.world.name_of(self.world.outputs[0]), leader_epoch, claims)
        return session

    def _forge(self, jobs: RunningJobs, broker: ShareBroker) -> Sequence[Claim]:
        """Returns claims to offsets that this worker never got, which may be finished, locked or beyond the log."""
        replica = None if broker.manager is None else broker.manager.partitions.get(JOBS, 0)
        if replica is None or self.random.random() < 0.5:
            return []
        log = replica.log
        limit = self.world.rules.delivery_count_limit
        offsets = {self.random.randint(-1, log.log_end_offset + 1) for _ in range(2)} - {job.offset for job in jobs}
        return [
            Claim(
                offset,
                log.derived.epoch_cache.epoch_for_offset(offset) or 0,
                self.random.choice((1, 1, limit - 1, limit + 1)),
            )
            for offset in sorted(offsets)
        ]


def _jobs_in(acquisition: Acquisition) -> RunningJobs:
    values = values_of(acquisition)
    return {
        Claim(offset, header.partition_leader_epoch, count): values[offset]
        for _, header in batches(acquisition.batches)
        for first_offset, last_offset, count in acquisition.ranges
        for offset in range(max(first_offset, header.base_offset), min(last_offset, header.last_offset) + 1)
        if offset in values
    }
