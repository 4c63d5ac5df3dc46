"""Deletes or aborts a record of a replicated, compacted topic, and checks that no replica brings it back."""

import asyncio
from collections.abc import Awaitable, Callable

from harness.committed_reader import read_committed
from harness.keyed_logs import keyed_batch
from harness.log_builder import expire
from harness.three_replicas import led, manager, partition, replica, simulated, topic
from klamm.proto.identifiers import BrokerId, LeaderEpoch, ProducerEpoch, ProducerId
from klamm.proto.problems_pb2 import ProblemKind
from klamm.proto.records.transaction_marker import TransactionMarker
from simulator.worlds.replicas import ReplicaWorld, SimulatedBroker

SETTINGS = {
    "cleanup_policy": "compact",
    "segment_bytes": "400",
    "min_cleanable_dirty_ratio": "0.01",
    "delete_retention_ms": "100",
    "min_insync_replicas": "1",
}


class Story:
    """A record at offset 0, and what a replica must not miss of what follows it."""

    def __init__(self, cluster: ReplicaWorld, form: str) -> None:
        self.cluster, self.form = cluster, form
        self.ending_offset = -1

    def broker(self, number: int) -> SimulatedBroker:
        return self.cluster.brokers[BrokerId(number)]

    @property
    def leader(self) -> int:
        return next(number for number in (1, 2, 3) if led(self.cluster, number))

    def write(self, key: bytes, value: bytes | None, *, producer_epoch: int | None = None) -> int:
        replica, clock = partition(self.cluster, self.leader), self.broker(self.leader).clock
        assert replica.leader is not None
        is_transactional = producer_epoch is not None
        batch = keyed_batch(
            [(key, value)],
            timestamp=clock.wall_ms(),
            producer_id=7 if is_transactional else -1,
            producer_epoch=producer_epoch or 0,
            transactional=is_transactional,
        )
        # Past the leader's checks, which would ask the coordinator of the transaction.
        epoch = replica.leader.leader_epoch
        replica.log.append_as_leader(batch, leader_epoch=epoch, now_ms=clock.wall_ms(), is_own_state=True)
        replica.leader._appended(len(batch), clock.monotonic_ms())
        return replica.log.log_end_offset - 1

    def mark(self, producer_epoch: int, *, commits: bool) -> int:
        leader, clock = partition(self.cluster, self.leader).leader, self.broker(self.leader).clock
        assert leader is not None
        marker = TransactionMarker(ProducerId(7), ProducerEpoch(producer_epoch), LeaderEpoch(0), commits, 0)
        return leader.append_marker(marker, 2, clock.monotonic_ms(), clock.wall_ms()) - 1

    async def begin(self, replicas: tuple[int, ...] = (1, 2, 3), **settings: str) -> None:
        await topic(self.cluster, replicas=replicas, **SETTINGS | settings)
        self.write(b"key", b"old", producer_epoch=None if self.form == "deleted key" else 0)
        await self.cluster.until(lambda: all(partition(self.cluster, each).high_watermark == 1 for each in replicas))

    async def end(self) -> None:
        """Deletes or aborts the record, and gives compaction the time to forget that."""
        if self.form == "deleted key":
            self.ending_offset = self.write(b"key", None)
        else:
            self.ending_offset = self.mark(1, commits=False)
        if self.form == "aborted record":
            self.write(b"next", b"committed", producer_epoch=1)
            self.mark(2, commits=True)
        elif self.form == "open transaction":
            await asyncio.sleep(0.1)
            for number in (each for each in (1, 2, 3) if replica(self.cluster, each)):
                for now_ms in (0, 1):
                    expire(partition(self.cluster, number).log.derived.producers, now_ms, 0)
        await self.use()

    async def use(self) -> None:
        for round_number in range(7):
            for number in range(4):
                self.write(b"filler-%d" % number, b"%d" % round_number * 40)
            await asyncio.sleep(0.3)

    def has_ending(self, number: int) -> bool:
        headers = (
            header for segment in partition(self.cluster, number).log.segments for _, header in segment.headers()
        )
        return any(header.base_offset == self.ending_offset and header.record_count for header in headers)

    def reported(self, number: int) -> list[str]:
        return [ProblemKind.Name(each.kind) for each in manager(self.cluster, number).partitions.problems.current()]

    async def check(self, number: int) -> None:
        """Waits until the replica is in sync. It must then serve what the leader does."""
        await self.cluster.until(lambda: replica(self.cluster, number) is not None)
        log, leaders = partition(self.cluster, number).log, partition(self.cluster, self.leader).log
        await self.cluster.until(lambda: log.log_end_offset == leaders.log_end_offset)
        await self.cluster.until(lambda: number in self.cluster.partition("t", 0).isr)
        assert log.last_stable_offset(log.log_end_offset) == log.log_end_offset
        served = [{each.key: each.value for each in read_committed(log, 0) if each.value} for log in (log, leaders)]
        assert served[0] == served[1]
        assert b"key" not in served[0]
        assert not self.reported(number)


def told(form: str, test: Callable[[Story], Awaitable[None]]) -> None:
    """Runs a test on three brokers. `form` says how the record ends: see `Story.end`."""

    async def run(cluster: ReplicaWorld) -> None:
        await test(Story(cluster, form))

    simulated(run)
