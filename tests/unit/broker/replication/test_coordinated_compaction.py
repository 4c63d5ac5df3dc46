"""Replicas of a compacted topic that are away, new, or old copies, while tombstones and markers come and go."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from unittest.mock import patch

import pytest
from harness.committed_reader import read_committed
from harness.keyed_logs import CleanedDisk, append_keyed, keyed_batch
from klamm.broker.log.compaction.progress import NO_LIMIT
from klamm.broker.log.errors import LogCorruptError
from klamm.broker.log.state_file import STATE_FILE
from klamm.broker.replication.rules.removals import Front, may_join
from klamm.broker.replication.streams import leader_session
from klamm.proto.identifiers import BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId
from klamm.proto.problems_pb2 import ProblemKind
from klamm.proto.records.transaction_marker import TransactionMarker
from simulator.worlds.replicas import ReplicaWorld, SimulatedBroker
from unit.broker.replication.test_replica_manager import cut_off, led, manager, partition, replica, simulated, topic

pytestmark = pytest.mark.slow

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
                    partition(self.cluster, number).log.producer_states.expire(now_ms, 0)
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
    async def run(cluster: ReplicaWorld) -> None:
        await test(Story(cluster, form))

    simulated(run)


every_form = pytest.mark.parametrize("form", ["deleted key", "aborted record", "open transaction"])


@pytest.mark.rules("41")
@every_form
def test_tombstones_and_markers_wait_for_a_replica_that_is_away(form: str, caplog: pytest.LogCaptureFixture) -> None:
    async def test(story: Story) -> None:
        await story.begin()
        await story.broker(3).stop()
        await story.end()
        assert story.reported(1) == ["COMPACTION_WAITS"]
        await story.broker(1).stop()  # the next leader has never heard from it
        await story.broker(1).start()
        await story.cluster.until(lambda: led(story.cluster, 2))
        await story.use()
        assert (story.has_ending(1), story.has_ending(2)) == (True, True)
        await story.broker(3).start()
        await story.check(3)
        await story.use()
        assert not story.reported(2)
        assert (story.has_ending(1), story.has_ending(2)) == (False, False)

    told(form, test)
    assert "recopy_started" not in caplog.text


@pytest.mark.rules("41")
def test_tombstones_and_markers_wait_for_a_replica_that_copies_and_does_not_compact() -> None:
    async def test(story: Story) -> None:
        await story.begin()
        partition(story.cluster, 3).log.compaction.uncleanable = "it is switched off"
        await story.end()
        assert (story.has_ending(1), story.has_ending(2), story.reported(1)) == (True, True, ["COMPACTION_WAITS"])
        story.cluster.reassign("t", 0, [1, 2])
        await story.cluster.until(lambda: not story.reported(story.leader))
        await story.use()
        assert not story.has_ending(1)

    told("deleted key", test)


@pytest.mark.rules("41")
@pytest.mark.parametrize(
    ("form", "marks"),
    [("deleted key", None), ("aborted record", b"1 0\ncrc32c 00000000\n"), ("open transaction", b"")],
    ids=["deleted key", "aborted record, damaged marks", "open transaction, no marks"],
)
def test_an_old_copy_of_a_folder_is_copied_again(form: str, marks: bytes | None) -> None:
    async def test(story: Story) -> None:
        await story.begin()
        await story.broker(3).stop()
        old_copy = story.broker(3).disk.copy()
        await story.broker(3).start()
        await story.end()
        assert not story.has_ending(1)
        for number in (3, 2, 1):
            await story.broker(number).stop()
            await asyncio.sleep(0.2)
        story.broker(3).disk = old_copy
        for number in (1, 2):
            if marks is not None:
                story.broker(number).disk.overwrite(f"/broker-{number}/t-0/{STATE_FILE}", marks or None)
            await story.broker(number).start()
        await story.cluster.until(lambda: led(story.cluster, 1) or led(story.cluster, 2))
        await story.broker(3).start()
        await story.check(3)
        kept = [data for path, data in old_copy.contents().items() if "stray" in path and path.endswith(".log")]
        assert [b"old" in data for data in kept] == [True], "its log was set aside first"

    told(form, test)


@pytest.mark.rules("41")
@pytest.mark.interpreted
def test_an_old_copy_that_counts_as_in_sync_leaves_the_isr_before_it_is_emptied() -> None:
    async def test(story: Story) -> None:
        await story.begin()
        await story.end()
        follower = partition(story.cluster, 3)
        start_over, was_electable = follower.log.truncate_fully_and_start_at, []

        def watched(offset: Offset) -> None:
            was_electable.append(3 in story.cluster.partition("t", 0).isr)
            start_over(offset)

        start_over(Offset(0))
        append_keyed(follower.log, (b"key", b"old"))
        follower._high_watermark = Offset(1)
        follower.compaction.begin_epoch(leads=False)
        follower.fetch_again()
        with patch.object(follower.log, "truncate_fully_and_start_at", watched):
            await story.cluster.until(lambda: was_electable, 0.5)
        assert was_electable == [False]
        await story.check(3)

    told("deleted key", test)


@pytest.mark.rules("41")
@pytest.mark.interpreted
def test_a_new_replica_goes_on_copying_from_the_next_leader(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def test(story: Story) -> None:
        cluster = story.cluster
        await story.begin(replicas=(1, 2))
        for number in range(20):
            story.write(b"kept-%d" % number, b"value")
        await story.end()
        assert not story.has_ending(2)
        monkeypatch.setattr(leader_session, "PARTITION_BYTES_MAX", 1)
        cluster.delays_ms = (10.0,)
        cluster.reassign("t", 0, [1, 2, 3])
        await cluster.until(lambda: replica(cluster, 3) and partition(cluster, 3).log.log_end_offset > 3)
        cut_off(cluster, 3, 1)
        assert partition(cluster, 3).log.log_end_offset < story.ending_offset
        await story.broker(1).stop()
        await cluster.until(lambda: led(cluster, 2))
        await story.check(3)
        assert partition(cluster, 3).log.state.removed_below > story.ending_offset, "for those that copy from it"

    told("deleted key", test)
    assert "recopy_started" not in caplog.text


async def with_one_behind(story: Story, number: int) -> None:
    """All have the whole log. The others have removed the ending, as if this replica had once been compacted too."""
    await story.begin()
    for each in {1, 2, 3} - {number}:
        partition(story.cluster, each).log.compaction.removable_below = lambda: NO_LIMIT
    partition(story.cluster, number).log.compaction.uncleanable = "not yet"
    for index in range(12):
        story.write(b"kept-%d" % index, b"value")
    await story.end()
    assert [story.has_ending(each) for each in (1, 2, 3)] == [each == number for each in (1, 2, 3)]


def damage(story: Story, number: int, offset: int) -> None:
    """Flips a bit in the first batch from this offset on, and has a read find it."""
    log = partition(story.cluster, number).log
    segment = log.segments.containing(offset)
    position = next(at for at, header in segment.headers() if header.base_offset >= offset)
    story.broker(number).disk.flip_bit(segment.path, (position + 30) * 8)
    with pytest.raises(LogCorruptError):
        log.read(Offset(offset), max_bytes=1, end_offset=log.log_end_offset)


@pytest.mark.rules("41")
@every_form
@pytest.mark.parametrize("number", [1, 3], ids=["the leader", "a follower"])
def test_a_damaged_ending_is_not_replaced_by_the_gap_of_a_peer(form: str, number: int) -> None:
    async def test(story: Story) -> None:
        await with_one_behind(story, number)
        damage(story, number, story.ending_offset)
        await story.cluster.until(lambda: not story.reported(number))
        await story.check(number)

    told(form, test)


@pytest.mark.rules("41")
@every_form
def test_a_repair_does_not_bring_back_what_a_removed_ending_stood_for(form: str) -> None:
    async def test(story: Story) -> None:
        await with_one_behind(story, 2)  # it is asked first
        damage(story, 3, 0)
        await story.cluster.until(lambda: not partition(story.cluster, 3).log.damage)
        await story.check(3)
        assert 3 in story.cluster.partition("t", 0).isr and story.cluster.partition("t", 0).leader_epoch == 0

    told(form, test)


@pytest.mark.rules("41")
def test_a_compaction_is_dropped_if_a_replica_has_fallen_behind_since_it_began() -> None:
    disk = CleanedDisk()
    append_keyed(disk.log, (b"key", None))
    answers = iter([0, 1, 0, 1, 1])  # asked when a compaction begins, and before it removes anything
    disk.log.compaction.removable_below = lambda: next(answers)
    for expected in (True, False, True):
        for index in range(20):
            append_keyed(disk.log, (b"other", b"%d" % index * 20))
        assert disk.log.state.removed_below == 0
        assert disk.clean() is expected
        disk.clock.advance(disk.config.delete_retention_ms)
    assert disk.restarted().log.state.removed_below == 1


@pytest.mark.rules("41")
@pytest.mark.parametrize(
    ("front", "expected"),
    [
        (Front(10, 0, True), True),
        (Front(9, 0, False), False),
        (Front(9, 9, False), False),
        (Front(5, 10, False), True),
        (Front(5, 10, True), False),
    ],
)
def test_a_front_must_not_need_what_the_rest_has_lost(front: Front, expected: bool) -> None:
    assert may_join(front, removed_below=10) is expected
