"""The clients of the world of share groups: a producer of jobs, and members that do anything that members may do."""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Final, NamedTuple

from harness.record_batches import record_batch
from klamm.broker.groups.share_request import ShareHeartbeatRequest, ShareHeartbeatResult
from klamm.broker.replication.partition_request import ACKS_ALL, PartitionProduce
from klamm.broker.shares.delivery import Acknowledgement, AcknowledgeType, Acquisition, FetchLimits
from klamm.broker.shares.share_member import ShareMember
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId, TopicIdPartition
from simulator.ledger import Place
from simulator.oracles.share_oracle import values_of

if TYPE_CHECKING:
    from simulator.worlds.share_broker import ShareBroker
    from simulator.worlds.shares import ShareWorld


GROUP: Final = "workers"
JOBS: Final = "out"
DEAD_LETTERS: Final = "dlq.out"
_GAP, _ACCEPT, _RELEASE, _REJECT, _RENEW, _RETURN = AcknowledgeType
_VERDICTS: Final = (*(_ACCEPT,) * 4, *(_RELEASE,) * 3, _REJECT, _RETURN)
_WAIT_MS: Final = 200


async def produce(world: ShareWorld, random: Random) -> None:
    """Tries once to append one batch. Each value is unique; keys repeat, so compaction leaves gaps."""
    place = random.choice(world.outputs)
    values = [b"job-%d" % next(world.job_numbers) for _ in range(random.choice((1, 2, 5, 9)))]
    batch = record_batch(values, timestamps=world.wall_ms, key=b"k%d" % random.randrange(6))
    request = PartitionProduce(JOBS, None, place.partition, None, bytes(batch))
    if (leader := world.leader_of(place)) is not None:
        await world.call(
            world.producer_connection, leader, lambda it: it.manager.appender.produce([request], ACKS_ALL, 200), 0.3
        )


class Session(NamedTuple):
    broker_id: BrokerId
    process: int
    member: ShareMember


class Member:
    """One process. It reads at one leader for a while, and then at another."""

    def __init__(self, world: ShareWorld, member_id: str, random: Random) -> None:
        self.world = world
        self.member_id = member_id
        self.random = random
        self.connection = world.new_connection()
        self._epoch = 0
        self._sessions: list[Session] = []  # open ones, even if the response was lost

    async def run(self) -> None:
        """Works until it is cancelled, which is like a crash: its connections close."""
        try:
            while True:
                if await self.heartbeat():
                    await self._visit()
                await asyncio.sleep(0.02)
        finally:
            self._disconnect()

    async def _ask[A](self, broker_id: BrokerId | None, work: Callable[[ShareBroker], Awaitable[A]]) -> A | None:
        return None if broker_id is None else await self.world.call(self.connection, broker_id, work, 1.2)

    async def heartbeat(self, *, leaves: bool = False) -> bool:
        """True if it has succeeded."""
        request = ShareHeartbeatRequest(GROUP, self.member_id, -1 if leaves else self._epoch, (JOBS,))
        coordinator = self.world.leader_of(Place(OFFSETS_TOPIC, 0))
        result: ShareHeartbeatResult | None = await self._ask(
            coordinator, lambda it: it.groups.share_heartbeat(request)
        )
        if result is not None and result.error in (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_MEMBER_EPOCH):
            self._epoch = 0
        if result is None or result.error:
            return False
        self._epoch = max(result.member_epoch, 0)
        self.world.joined()
        return True

    # --- with faults -----------------------------------------------------------------------------------------

    async def _visit(self) -> None:
        random, world = self.random, self.world
        leaders = {place.partition: world.leader_of(place) for place in world.outputs}
        broker_id = random.choice(list(leaders.values()))
        numbers = [number for number, leader in leaders.items() if leader == broker_id]
        session = await self._ask(broker_id, partial(self.open, numbers))
        for _ in range(random.choice((2, 6, 20))):
            if session is None or not await self._take_turn(session):
                break
            if random.random() < 0.15:
                await asyncio.sleep(random.choice((0.1, 0.4)))
            if len(numbers) > 1 and random.random() < 0.1:
                self._change(session, random.sample(numbers, random.choice((1, len(numbers)))))
        self._disconnect(by_broker=random.random() < 0.3)

    async def _take_turn(self, session: Session) -> bool:
        """Fetches, and decides on what it got. False if the session is of no more use."""
        random = self.random
        limits = FetchLimits(random.choice((1, 3, 50)), random.random() < 0.5, random.choice((1, 10_000)), 1, _WAIT_MS)
        got = await self._ask(session.broker_id, lambda _: session.member.acquire(limits))
        for acquisition in got or ():
            if acquisition.ranges and random.random() < 0.9:  # otherwise it keeps them until their locks end
                await self._decide(session, acquisition)
        return not any(each.error for each in got or ()) and self._is_open(session)

    async def _decide(self, session: Session, acquisition: Acquisition) -> None:
        random, lock_s = self.random, self.world.rules.lock_duration_ms / 1000
        if random.random() < 0.1:
            await asyncio.sleep(0.6 * lock_s)
            renewals = [Acknowledgement(first, last, _RENEW) for first, last, _ in acquisition.ranges]
            await self._ask(session.broker_id, partial(self.acknowledge, session, acquisition.partition, renewals))
            await asyncio.sleep(random.choice((0.6, 1.1)) * lock_s)
        same = random.choice((None, None, *_VERDICTS))
        verdicts = _verdicts(acquisition, lambda: same or random.choice(_VERDICTS))
        for place, verdict in enumerate(verdicts):
            if verdict.type is _RELEASE and self.world.release_delays_ms:
                verdicts[place] = verdict._replace(delay_ms=random.choice(self.world.release_delays_ms))
        for _ in range(random.choice((1, 1, 1, 2))):  # as after a response that was lost
            await self._ask(session.broker_id, partial(self.acknowledge, session, acquisition.partition, verdicts))

    async def straggle(self, broker: ShareBroker, meanwhile: Callable[[], Awaitable[None]]) -> None:
        """Fetches from the first partition twice, with a pause, and decides nothing."""
        session = await self.open((0,), broker)
        limits = FetchLimits(1, True, 1, 1, 20)
        await self._ask(broker.broker_id, lambda _: session.member.acquire(limits))
        await meanwhile()
        await self._ask(broker.broker_id, lambda _: session.member.acquire(limits._replace(max_records=50)))
        self._disconnect()

    # --- without faults --------------------------------------------------------------------------------------

    async def drain(self, broker: ShareBroker, numbers: Collection[int]) -> None:
        """Accepts whatever this leader delivers. It waits for so long that a lost wake-up is never made up for."""
        session = await self.open(numbers, broker)
        try:
            while True:
                for each in await session.member.acquire(FetchLimits(50, False, 10_000, 1, 600_000)):
                    if each.ranges:
                        await self.acknowledge(session, each.partition, _verdicts(each, lambda: _ACCEPT), broker)
                    await asyncio.sleep(0.001)
        finally:
            self._disconnect()

    # --- at the leader ---------------------------------------------------------------------------------------

    async def open(self, numbers: Collection[int], broker: ShareBroker) -> Session:
        opened = []
        self.world.oracle.change_session(
            broker.share_manager,
            self.member_id,
            (),
            lambda: opened.append(broker.share_manager.open(GROUP, self.member_id)),
        )
        assert isinstance(opened[0], ShareMember)
        self._sessions.append(session := Session(broker.broker_id, broker.process, opened[0]))
        self._change(session, numbers)
        return session

    async def acknowledge(
        self, session: Session, partition: TopicIdPartition, given: Sequence[Acknowledgement], _: ShareBroker
    ) -> bool:
        oracle = self.world.oracle
        applied = oracle.applied = []  # the leader applies them before it awaits anything
        errors = await session.member.acknowledge({partition: given})
        if not errors[partition]:
            oracle.confirmed(applied)
        return True

    def _is_open(self, session: Session) -> bool:
        return not session.member.is_closed and self.world.brokers[session.broker_id].process == session.process

    def _change(self, session: Session, numbers: Collection[int]) -> None:
        if self._is_open(session):
            names = {place.partition: self.world.name_of(place) for place in self.world.outputs}
            added = [name for number, name in names.items() if number in numbers]
            removed = [name for number, name in names.items() if number not in numbers]
            change = partial(session.member.change_partitions, added, removed)
            self.world.oracle.change_session(
                self.world.brokers[session.broker_id].share_manager, self.member_id, numbers, change, by_cluster=True
            )

    def _disconnect(self, *, by_broker: bool = False) -> None:
        for session in filter(self._is_open, self._sessions):
            close = partial(session.member.close, by_broker=by_broker)
            self.world.oracle.change_session(
                self.world.brokers[session.broker_id].share_manager, self.member_id, (), close, by_cluster=by_broker
            )
        self._sessions.clear()


def _verdicts(acquisition: Acquisition, choose: Callable[[], AcknowledgeType]) -> list[Acknowledgement]:
    values = values_of(acquisition)
    verdicts: list[Acknowledgement] = []
    for first_offset, last_offset, _ in acquisition.ranges:
        for offset in range(first_offset, last_offset + 1):
            kind = choose() if offset in values else _GAP
            is_sequel = verdicts and verdicts[-1][1:3] == (offset - 1, kind)
            verdicts.append(Acknowledgement(verdicts.pop().first_offset if is_sequel else offset, offset, kind))
    return verdicts
