"""No delayed job is early, lost or stalled under random faults. `make simulate` runs many more histories."""

import asyncio

import pytest
from klamm.broker.delays.ladder import WAITS_MS
from klamm.broker.replication.partition_request import ACKS_ALL, PartitionProduce
from klamm.proto.delays import BINDING, REQUIRED_SETTINGS
from klamm.proto.identifiers import BrokerId
from klamm.proto.records.codec import build_batch, new_builder
from simulator.worlds.delays import INBOX, LADDER, DelayWorld, play
from simulator.worlds.share_broker import ShareBroker
from simulator.worlds.share_clients import JOBS
from simulator.worlds.transactions import play_in

LEVEL = 1
"""Jobs wait on this level of the ladder for longer than a change of leaders takes."""


@pytest.mark.rules("D1", "D2", "D3", "D4", "D5")
@pytest.mark.parametrize("seed", range(2, 5))
def test_delayed_records_survive_random_faults(seed: int) -> None:
    world = play(seed)
    assert world.delays.acknowledged and world.retries.copies_delivered


async def add_to_ladder(broker: ShareBroker, value: bytes, acks: int) -> None:
    """Appends a job that is due when it has waited on the level once."""
    assert broker.manager is not None
    now_ms = broker.clock.wall_ms()
    builder = new_builder(1_000)
    builder.append(0, now_ms, None, value, [("deliverAfter", b"%d" % (now_ms + WAITS_MS[LEVEL]))])
    request = PartitionProduce(LADDER, None, LEVEL, None, bytes(build_batch(builder, 0)))
    [outcome] = await broker.manager.appender.produce([request], acks, 1_000)
    assert not outcome.error


class OutOfSyncLeader(DelayWorld):
    """A replica of the ladder misses the deletion of a moved job, and is then elected because its log is longer."""

    async def play(self, faults: int, appends: int) -> None:
        self.trouble = 0.0
        self.late_requests = 0.0
        longer = self.brokers[BrokerId(1)]
        shorter = self.brokers[BrokerId(2)]
        await self.start()
        self.create_topic(JOBS, [[2]])
        settings = {**REQUIRED_SETTINGS, BINDING: str(self.image.topics[JOBS].topic_id)}
        self.create_topic(LADDER, [[1, 2], [1, 2]], **settings)
        self.create_topic(INBOX, [[2]], **settings)
        await self.until(self._is_at_rest)

        await add_to_ladder(longer, b"moved", ACKS_ALL)
        await asyncio.sleep(0.8 * WAITS_MS[LEVEL] / 1000)  # so that the next job is left for a later step
        await add_to_ladder(longer, b"waiting", ACKS_ALL)
        self.break_link(1, 2, break_streams=True)
        await add_to_ladder(longer, b"not replicated", acks=1)
        await longer.kill()
        ladder = self.partition(LADDER, LEVEL).topic_id_partition
        await self.until(lambda: self.delays._finished[ladder] == 1)

        await shorter.kill()
        self.fence(shorter.broker_id)
        self.reconnect_all()
        await longer.start()
        await self.until(lambda: self.image.is_active(longer.broker_id))
        await shorter.start()
        await self.until(lambda: self._is_at_rest() and not self._waiting())

        self.check()
        jobs = await self._read(JOBS, 0, read_committed=True)
        assert [job.value for job in jobs] == [b"moved", b"moved", b"waiting", b"not replicated"]


def test_a_leader_that_was_out_of_sync_may_repeat_a_step_but_loses_nothing() -> None:
    play_in(OutOfSyncLeader, seed=0, faults=0, appends=0)
