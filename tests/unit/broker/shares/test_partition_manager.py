"""The share partition manager over real replicas: loading and storing, waiting members, and reads from the log."""

import asyncio
from dataclasses import replace
from functools import partial
from typing import Any
from unittest import TestCase
from unittest.mock import AsyncMock, patch

import pytest
from harness.kafka_listener import soon
from harness.share_leader import GROUP, ShareLeader, with_share_leader
from klamm.broker.monitoring.share_metrics import share_families
from klamm.broker.replication.partition import Partition
from klamm.broker.shares import leased_state
from klamm.broker.shares.delivery import Acknowledgement, AcknowledgeType, Acquisition, Claim, FetchLimits, Progress
from klamm.broker.shares.leased_state import STORED_TIMEOUT_MS
from klamm.broker.shares.led_partition import LedPartition
from klamm.broker.shares.share_member import ShareMember
from klamm.broker.shares.snapshot_codec import check_snapshot, decode_snapshot, encode_snapshot
from klamm.broker.shares.stored_state import LEASE_MS, Snapshot
from klamm.node.process.eager_start import start_eagerly
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import USUAL_BATCH_BYTES_MAX, LeaderEpoch, Offset, ProducerEpoch, ProducerId
from klamm.proto.records.batch import batches
from klamm.proto.records.codec import read_batch
from klamm.proto.records.transaction_marker import TransactionMarker

LONG_MS = 60_000
"""A test whose member is not woken runs into its time-out long before this."""
ACCEPT, RELEASE, RENEW = AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE, AcknowledgeType.RENEW
type Taking = asyncio.Task[list[Acquisition]]


def take(member: ShareMember, count: int = 500, **limits: Any) -> Taking:
    usual = FetchLimits(count, is_strict=False, max_bytes=1 << 20, min_bytes=1, max_wait_ms=LONG_MS)
    return asyncio.create_task(member.acquire(usual._replace(**limits)))


async def ranges(taking: Taking) -> list[tuple[int, int, int]]:
    return [tuple(each) for got in await taking for each in got.ranges]  # type: ignore[misc]


async def errors(taking: Taking) -> list[ErrorCode]:
    return [each.error for each in await taking]


async def waits(*tasks: asyncio.Future[Any]) -> None:
    """Lets everything happen that needs no time."""
    for _ in range(30):
        await asyncio.sleep(0)
    assert not any(task.done() for task in tasks)


def say(it: ShareLeader, member: ShareMember, first: int, last: int, kind: AcknowledgeType) -> asyncio.Task[ErrorCode]:
    async def acknowledge() -> ErrorCode:
        return (await member.acknowledge({it.partition(): [Acknowledgement(first, last, kind)]}))[it.partition()]

    return asyncio.create_task(acknowledge())


def sent(got: Acquisition) -> list[int]:
    each = (got.batches[position : position + header.size_bytes] for position, header in batches(got.batches))
    return [record.offset for batch in each for record in read_batch(batch)]


def replica(it: ShareLeader, topic: str = "t") -> Partition:
    found = it.broker.replica_manager.partitions.get(topic, 0)
    assert found is not None
    return found


@with_share_leader()
async def test_an_accept_is_answered_when_it_is_stored_and_the_next_write_takes_all(it: ShareLeader) -> None:
    member = it.member("a")
    await it.fill(3)
    assert await ranges(take(member)) == [(0, 2, 1)]
    it.store.may_write.clear()
    accepts = []
    for offset in range(3):
        accepts.append(say(it, member, offset, offset, ACCEPT))
        await waits(*accepts)
    it.store.may_write.set()
    assert await asyncio.gather(*accepts) == [ErrorCode.NONE] * 3
    assert (it.store.calls, it.store.snapshots) == (["load", "write", "write"], {it.partition(): Snapshot(3)})
    member.close()
    await waits()
    assert not it.share_manager.partitions


@with_share_leader()
async def test_a_lone_member_is_served_at_once_and_several_share_a_write(it: ShareLeader) -> None:
    first, second = it.member("a"), it.member("b")
    for _ in range(3):
        await it.fill(1)
    assert await ranges(take(first, 1)) == [(0, 0, 1)]
    outcome = start_eagerly(first.acknowledge({it.partition(): [Acknowledgement(0, 0, ACCEPT)]}))
    assert (outcome, it.store.snapshots) == ({it.partition(): ErrorCode.NONE}, {it.partition(): Snapshot(1)})
    assert await ranges(take(first, 1)) + await ranges(take(second, 1)) == [(1, 1, 1), (2, 2, 1)]
    it.store.calls.clear()
    assert await asyncio.gather(say(it, first, 1, 1, ACCEPT), say(it, second, 2, 2, ACCEPT)) == [ErrorCode.NONE] * 2
    assert (it.store.calls, it.store.snapshots) == (["write"], {it.partition(): Snapshot(3)})


@pytest.mark.mutant("unknown_outcome_counts_as_stored")
@with_share_leader()
async def test_a_write_is_repeated_even_after_its_acknowledgement_has_timed_out(it: ShareLeader) -> None:
    member = it.member("a")
    await it.fill(1)
    await take(member)
    it.store.error = ErrorCode.COORDINATOR_NOT_AVAILABLE
    it.skip(-STORED_TIMEOUT_MS)
    accept = say(it, member, 0, 0, ACCEPT)
    await asyncio.sleep(0)
    it.skip(STORED_TIMEOUT_MS)
    assert await accept is ErrorCode.REQUEST_TIMED_OUT
    it.store.error = ErrorCode.NONE
    await soon(lambda: it.store.snapshots == {it.partition(): Snapshot(1)})


@with_share_leader()
async def test_waiting_members_are_served_in_order_and_a_newcomer_does_not_overtake(it: ShareLeader) -> None:
    first, second, late = (it.member(name) for name in "abc")
    await take(late, max_wait_ms=1)
    waiting = [take(first, 1), take(second, 1)]
    await waits(*waiting)
    await it.fill(1)
    await it.fill(1)
    assert await late.acquire(FetchLimits(1, False, 1000, 1, 0)) == []
    assert [await ranges(each) for each in waiting] == [[(0, 0, 1)], [(1, 1, 1)]]


@with_share_leader()
async def test_each_partition_has_its_turn(it: ShareLeader) -> None:
    member = it.member("a", it.partition(0), it.partition(1))
    for number in (0, 0, 0, 1, 1, 1):
        await it.fill(1, number)
    assert [got.partition.partition for _ in range(6) for got in await take(member, 1)] == [0, 1] * 3


@with_share_leader()
async def test_a_waiting_member_is_woken_by_a_release_a_close_and_the_end_of_a_lock(it: ShareLeader) -> None:
    one, other, third = (it.member(name) for name in "abc")
    await it.fill(1)
    await take(one)
    waiting = take(other)
    await waits(waiting)
    await say(it, one, 0, 0, RELEASE)
    assert await ranges(waiting) == [(0, 0, 2)]
    waiting = take(one)
    await waits(waiting)
    it.configure(share_record_lock_duration_ms=10)
    other.close()
    assert await ranges(waiting) == [(0, 0, 3)]
    assert await ranges(take(third)) == [(0, 0, 4)]
    assert it.share_manager.context.expired_locks >= 1
    assert await say(it, other, 0, 0, ACCEPT) is ErrorCode.INVALID_RECORD_STATE


@with_share_leader()
async def test_a_waiting_member_is_woken_by_the_end_of_a_pause_and_by_free_locks(it: ShareLeader) -> None:
    it.configure(share_retry_backoff_ms=20, share_partition_max_record_locks=2)
    one, other = it.member("a"), it.member("b")
    await it.fill(3)
    assert await ranges(take(one)) == [(0, 1, 1)]
    waiting = take(other)
    await waits(waiting)
    await say(it, one, 0, 0, ACCEPT)
    assert await ranges(waiting) == [(2, 2, 1)]
    released_ms = it.monotonic_ms()
    await say(it, one, 1, 1, RELEASE)
    assert await ranges(take(other)) == [(1, 1, 2)]
    assert it.monotonic_ms() >= released_ms + 16  # jitter takes up to a fifth off


@with_share_leader()
async def test_a_cancelled_fetch_leaves_nothing_delivered(it: ShareLeader) -> None:
    member = it.member("a")
    waiting = take(member)
    await waits(waiting)
    await it.fill(1)
    member.retry()  # it has its records now, but has not run yet
    waiting.cancel()
    await waits()
    assert waiting.cancelled()
    assert await ranges(take(it.member("b"))) == [(0, 0, 1)]


@with_share_leader()
async def test_a_fetch_waits_for_its_bytes_and_takes_what_there_is_at_the_end(it: ShareLeader) -> None:
    member = it.member("a")
    await it.fill(1, size=100)
    waiting = take(member, min_bytes=1000)
    await waits(waiting)
    await it.fill(1, size=1000)
    assert await ranges(waiting) == [(0, 1, 1)]
    await it.fill(1)
    assert await ranges(take(member, min_bytes=1000, max_wait_ms=1)) == [(2, 2, 1)]


@with_share_leader()
async def test_the_limit_of_bytes_holds_except_for_the_first_batch(it: ShareLeader) -> None:
    member = it.member("a", it.partition(0), it.partition(1))
    for number in (0, 0, 1):
        await it.fill(1, number, size=1000)
    assert [sent(got) for got in await take(member, max_bytes=10)] == [[0]]
    assert [sent(got) for got in await take(member, max_bytes=1500)] == [[0]]


@with_share_leader()
async def test_strict_members_are_sent_only_their_part_of_a_large_batch(it: ShareLeader) -> None:
    member = it.member("a")
    await it.fill(1000, size=100)
    await it.fill(1000, size=100, compression=1)
    assert [sent(got) for got in await take(member, 3, is_strict=True)] == [[0, 1, 2]]
    it.configure(share_acquire_mode="record_limit")
    assert [sent(got) for got in await take(member, 2)] == [[3, 4]]
    await take(member, 994)
    assert [sent(got) for got in await take(member, 3)] == [[999, 1000, 1001]]


@with_share_leader(racks=("", ""))
async def test_only_committed_records_are_delivered(it: ShareLeader) -> None:
    await it.broker.create_topic("copied", [1, 2])
    await it.fill(2, topic="copied")
    waiting = take(it.member("a", it.partition(0, "copied")))
    await waits(waiting)
    it.broker.cluster.fence(2)
    await it.replay()
    assert await ranges(waiting) == [(0, 1, 1)]


@with_share_leader()
async def test_under_read_committed_a_member_waits_for_the_outcome_and_gets_nothing_aborted(it: ShareLeader) -> None:
    it.configure(share_isolation_level="read_committed")
    member, leader = it.member("a"), replica(it).leader
    assert leader is not None
    waiting = take(member)
    for producer_id in (1, 2):
        await it.fill(2, transactional=True, producer_id=producer_id, base_sequence=0)
    for producer_id, commits in ((1, False), (2, True)):
        await waits(waiting)
        marker = TransactionMarker(ProducerId(producer_id), ProducerEpoch(1), LeaderEpoch(0), commits)
        leader.append_marker(marker, 2, it.monotonic_ms(), it.wall_ms())
    assert [(sent(got), got.ranges) for got in await waiting] == [([2, 3], ((2, 3, 1),))]
    await say(it, member, 2, 3, ACCEPT)
    await take(member, max_wait_ms=0)
    assert it.share_manager.progress(GROUP, it.partition(), Snapshot(0)) == Progress(6, 6, 0, 0, 0, 0, 0)


@with_share_leader()
async def test_a_new_group_has_its_settings_from_the_first_record_on_although_the_leader_lags(it: ShareLeader) -> None:
    await it.fill(2)
    await it.fill(2, transactional=True, producer_id=1, base_sequence=0)
    it.unseen_settings = {"share_isolation_level": "read_committed"}
    assert await ranges(take(it.member("a"))) == [(0, 1, 1)]


@with_share_leader()
async def test_a_damaged_batch_is_an_error_and_is_not_skipped(it: ShareLeader) -> None:
    for _ in range(3):
        await it.fill(1, size=100)
    (path,) = (it.broker.context.config.log_dirs[0] / "t-0").glob("*.log")
    with path.open("r+b") as file:
        file.seek(path.stat().st_size // 2)
        file.write(b"damage")
    member = it.member("a")
    assert await ranges(take(member)) == [(0, 0, 1)]
    await say(it, member, 0, 0, ACCEPT)
    assert await take(member) == [Acquisition(it.partition(), ErrorCode.KAFKA_STORAGE_ERROR)]  # this read finds it
    replica = it.broker.replica_manager.partitions.get("t", 0)
    it.broker.replica_manager.repairs.damage_found(replica)  # this broker runs no background work that would tell
    await soon(lambda: replica.log.unrepairable_ranges)
    member.close()
    member = it.member("b")
    assert await take(member) == [Acquisition(it.partition(), ErrorCode.CORRUPT_MESSAGE)]
    again = take(member)
    await waits(again)  # or the client would ask without a pause
    member.close()
    assert it.store.snapshots[it.partition()] == Snapshot(1)


@with_share_leader()
async def test_deleted_records_are_passed_over(it: ShareLeader) -> None:
    await it.fill(5)
    replica(it).log.advance_log_start_to(Offset(3))
    assert await ranges(take(it.member("a"))) == [(3, 4, 1)]


@with_share_leader()
async def test_a_new_member_finds_out_that_the_state_in_memory_was_reset(it: ShareLeader) -> None:
    old = it.member("a")
    await it.fill(2)
    await take(old)
    await say(it, old, 0, 1, ACCEPT)
    it.store.reset(it.partition(), 1)
    assert await ranges(take(it.member("b"))) == [(1, 1, 1)]


@with_share_leader()
async def test_a_leader_that_has_been_replaced_stops_delivering_when_its_lease_ends(it: ShareLeader) -> None:
    member = it.member("a")
    await it.fill(1)
    await take(member)
    it.store.error = ErrorCode.FENCED_LEADER_EPOCH
    it.skip(LEASE_MS + 1)
    await it.fill(1)
    assert await take(member) == [Acquisition(it.partition(), ErrorCode.NOT_LEADER_OR_FOLLOWER)]


@with_share_leader()
async def test_an_accept_fails_if_its_write_is_fenced(it: ShareLeader) -> None:
    member = it.member("a")
    await it.fill(1)
    await take(member)
    it.store.reset(it.partition(), 0)
    assert await say(it, member, 0, 0, ACCEPT) is ErrorCode.INVALID_RECORD_STATE
    assert await ranges(take(member)) == [(0, 0, 1)]


@with_share_leader()
async def test_a_member_waits_for_a_coordinator_and_hears_of_a_missing_group(it: ShareLeader) -> None:
    member = it.member("a")
    await it.fill(1)
    it.store.error = ErrorCode.GROUP_ID_NOT_FOUND
    assert await errors(take(member)) == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]
    it.store.error = ErrorCode.COORDINATOR_NOT_AVAILABLE
    waiting = take(member)
    await soon(lambda: len(it.store.calls) > 1)
    it.store.error = ErrorCode.NONE
    assert await ranges(waiting) == [(0, 0, 1)]


@with_share_leader()
async def test_records_in_the_place_of_lost_ones_are_delivered(it: ShareLeader) -> None:
    it.store.reset(it.partition(), 10)
    waiting = take(it.member("a"))
    await waits(waiting)
    await it.fill(1)
    assert await ranges(waiting) == [(0, 0, 1)]


@with_share_leader()
async def test_so_are_those_below_a_start_offset_that_no_leader_has_loaded(it: ShareLeader) -> None:
    await it.fill(2)
    for change in (it.broker.cluster.fence, it.broker.cluster.unfence):
        change(1)
        await it.replay()
    await it.fill(5)
    stored = it.store.snapshots[it.partition()] = Snapshot(6, log_epoch=0)  # that leader had six records
    assert it.share_manager.progress(GROUP, it.partition(), stored) == Progress(2, 7, 5, 5, 0, 0, 0)
    assert await ranges(take(it.member("a"))) == [(2, 6, 1)]


@pytest.mark.mutant("successor_ignores_the_lease")
@with_share_leader()
async def test_a_new_leader_waits_for_as_long_as_the_stored_lease(it: ShareLeader) -> None:
    await it.fill(1)
    for change in (it.broker.cluster.fence, it.broker.cluster.unfence):
        change(1)
        await it.replay()
    stored = Snapshot(0, leader_epoch=0, lease_ms=8 * LEASE_MS)
    it.store.snapshots[it.partition()] = decode_snapshot(check_snapshot(encode_snapshot(stored)))
    with patch.object(leased_state, "asyncio", wraps=asyncio) as seen:
        seen.sleep = AsyncMock()
        assert await ranges(take(it.member("a"))) == [(0, 0, 1)]
    seen.sleep.assert_awaited_once_with(stored.lease_ms / 1000)


@with_share_leader()
async def test_the_lease_follows_the_time_that_the_coordinator_takes(it: ShareLeader) -> None:
    member, check, write = it.member("a"), it.store.check, it.store.write
    await it.fill(1)
    await take(member)

    async def slowly(call: Any, *arguments: Any) -> Any:
        await asyncio.sleep(0)
        it.skip(2 * LEASE_MS)
        return await call(*arguments)

    it.skip(LEASE_MS + 1)
    with patch.multiple(it.store, check=partial(slowly, check), write=partial(slowly, write)):
        await it.fill(1)
        assert await ranges(take(member)) == [(1, 1, 1)]
        assert it.store.snapshots[it.partition()].lease_ms > 2 * LEASE_MS  # a successor waits for this long
    await say(it, member, 0, 1, ACCEPT)
    await soon(lambda: it.store.snapshots[it.partition()].lease_ms == LEASE_MS)


@with_share_leader()
async def test_one_pause_does_not_lengthen_the_lease_for_which_a_successor_waits(it: ShareLeader) -> None:
    member, write, leases = it.member("a"), it.store.write, list[int]()
    await it.fill(2)
    await take(member)

    async def paused_once(group_id: str, writes: Any) -> Any:
        it.skip(0 if leases else 4 * LEASE_MS)
        leases.append(writes[0].snapshot.lease_ms)
        return await write(group_id, writes)

    with patch.object(it.store, "write", paused_once):
        for offset in (0, 1):
            await say(it, member, offset, offset, ACCEPT)
    assert leases == [LEASE_MS, LEASE_MS]


@pytest.mark.rules("S9")
@with_share_leader()
async def test_locks_do_not_expire_while_the_member_waits_for_a_late_write(it: ShareLeader) -> None:
    member = it.member("a")
    await it.fill(2)
    await take(member)
    it.store.may_write.clear()
    accept = say(it, member, 0, 0, ACCEPT)
    await waits(accept)
    it.skip(member.lock_duration_ms + 1)
    it.store.may_write.set()
    await accept
    assert await say(it, member, 1, 1, ACCEPT) is ErrorCode.NONE


@with_share_leader(racks=("", ""))
async def test_the_end_of_the_leadership_ends_waits_and_locks(it: ShareLeader) -> None:
    await it.broker.create_topic("copied", [1, 2])
    member = it.member("a", it.partition(0, "copied"))
    waiting = take(member)
    await waits(waiting)
    it.broker.cluster.fence(1)
    await it.replay()
    assert await errors(waiting) == [ErrorCode.NOT_LEADER_OR_FOLLOWER]
    accept = {it.partition(0, "copied"): [Acknowledgement(0, 0, ACCEPT)]}
    assert set((await member.acknowledge(accept)).values()) == {ErrorCode.NOT_LEADER_OR_FOLLOWER}
    assert not it.share_manager.partitions


@with_share_leader()
async def test_a_group_may_forbid_renewals(it: ShareLeader) -> None:
    member = it.member("a")
    await it.fill(1)
    await take(member)
    assert await say(it, member, 0, 0, RENEW) is ErrorCode.NONE
    it.configure(share_renew_acknowledge_enable=False)
    assert await say(it, member, 0, 0, RENEW) is ErrorCode.INVALID_RECORD_STATE


@with_share_leader()
async def test_a_member_that_may_hold_one_suspect_gets_the_next_when_it_has_accepted_the_first(it: ShareLeader) -> None:
    both = it.partition(0), it.partition(1)
    member = it.member("b", *both)
    for number in (0, 1):
        await it.fill(1, number)
    for name in ("first to crash", "second to crash"):
        crashed = it.member(name, *both)
        assert len(await take(crashed, min_bytes=100)) == 2
        crashed.close()
    (first,) = await take(member)
    waiting = take(member)
    await waits(waiting)
    await member.acknowledge({first.partition: [Acknowledgement(0, 0, ACCEPT)]})
    assert {got.partition for got in (first, *await waiting)} == set(both)


@with_share_leader()
async def test_a_second_crash_halves_what_the_member_held_in_all_partitions_even_if_it_was_the_only_one(
    it: ShareLeader,
) -> None:
    both = it.partition(0), it.partition(1)
    for number in (0, 1):
        await it.fill(8, number)
    for count in (1, 2):
        crashed = it.member(f"crash {count}", *both)
        assert await ranges(take(crashed, min_bytes=200)) == [(0, 7, count)] * 2
        crashed.close()
    assert await ranges(take(it.member("b", *both), min_bytes=200)) == [(0, 7, 3)]


@with_share_leader()
async def test_a_large_batch_waits_for_memory(it: ShareLeader) -> None:
    await it.broker.create_topic("large", [1], **{"max.message.bytes": str(2 * USUAL_BATCH_BYTES_MAX)})
    await it.fill(1, topic="large", size=USUAL_BATCH_BYTES_MAX)
    responses = it.broker.replica_manager.large_responses
    free_bytes = responses.free_bytes
    responses.hold("another", free_bytes, lambda: None)
    waiting = take(it.member("a", it.partition(0, "large")))
    await waits(waiting)
    responses.release("another")
    assert await ranges(waiting) == [(0, 0, 1)]
    await soon(lambda: responses.free_bytes == free_bytes)


@with_share_leader()
async def test_locks_outlast_a_new_leader_epoch_of_the_same_leader(it: ShareLeader) -> None:
    member = it.member("a")
    await it.fill(1)
    await take(member)
    waiting = take(member)
    await waits(waiting)
    partition = it.broker.cluster.partition("t")
    replica(it).lead(replace(partition, leader_epoch=LeaderEpoch(partition.leader_epoch + 1)), it.monotonic_ms())
    assert await say(it, member, 0, 0, ACCEPT) is ErrorCode.NONE
    await it.fill(1)
    assert await ranges(waiting) == [(1, 1, 1)]


@pytest.mark.mutant("early_claims_are_dropped")
@pytest.mark.rules("S10")
@with_share_leader()
async def test_a_claim_that_arrives_before_its_leader_epoch_is_granted_when_that_begins(it: ShareLeader) -> None:
    await it.fill(1)
    await it.fill(1)
    partition = it.broker.cluster.partition("t")
    next_epoch = LeaderEpoch(partition.leader_epoch + 1)
    it.member("worker").claim(it.partition(), next_epoch, [Claim(0, partition.leader_epoch, 1)])

    replica(it).lead(replace(partition, leader_epoch=next_epoch), it.monotonic_ms())
    it.share_manager.refresh_all()
    assert await ranges(take(it.member("other"))) == [(1, 1, 1)]


@with_share_leader()
async def test_the_metrics_count_members_and_records(it: ShareLeader) -> None:
    member = it.member("a")
    await it.fill(6)
    await take(member)
    await say(it, member, 0, 2, ACCEPT)
    await say(it, member, 3, 3, RELEASE)
    it.skip(it.settings.share_record_lock_duration_ms)
    await take(member)
    await waits()
    values = [[sample.value for sample in family.samples] for family in share_families(it.share_manager)]
    assert values == [[1], [1], [0, 3, 1, 0, 0, 0], [2], [0, 0], [0]]


@with_share_leader()
async def test_records_that_are_archived_without_dead_letters_are_counted_and_logged(it: ShareLeader) -> None:
    member = it.member("a")
    await it.fill(4)
    await take(member)
    with TestCase().assertLogs("klamm.broker.shares.context", "WARNING") as log:
        await say(it, member, 0, 1, AcknowledgeType.REJECT)
        await say(it, member, 2, 3, ACCEPT)
    [line] = log.output
    assert f"jobs_dropped group={GROUP!r} partition=t-0 count=2" in line
    counts = {family.name: [each.value for each in family.samples] for family in share_families(it.share_manager)}
    assert counts["klamm_share_dropped_records_total"] == [2]


@pytest.mark.buffers("share_partitions")
@with_share_leader()
async def test_the_partitions_of_one_user_leave_room_for_another(it: ShareLeader) -> None:
    async def read(group_id: str, user: str) -> list[ErrorCode]:
        member = it.share_manager.open(group_id, "a", user)
        assert isinstance(member, ShareMember)
        member.change_partitions([it.partition()], ())
        return await errors(take(member))

    places = it.share_manager.places
    places.limit = 10
    places.set("other partitions", "greedy", 9)
    await it.fill(1)
    assert await read("greedy", "greedy") == [ErrorCode.UNKNOWN_SERVER_ERROR]
    assert await read(GROUP, "modest") == [ErrorCode.NONE]
    assert places.held_by("modest") == 1
    await it.share_manager.shutdown()
    assert places.held_by("modest") == 0


@with_share_leader()
async def test_a_change_of_one_topic_visits_only_its_share_partitions_and_members(it: ShareLeader) -> None:
    await it.broker.create_topic("u", [1])
    await it.replay()
    of_t = take(it.member("of-t"))
    of_u = take(it.member("of-u", it.partition(0, "u")))
    await waits(of_t, of_u)

    with patch.object(LedPartition, "refresh", autospec=True, side_effect=LedPartition.refresh) as refresh:
        it.broker.cluster.run(delete_topics={"topics": [{"name": "u"}]})
        await it.replay()

    assert {call.args[0].partition.topic for call in refresh.call_args_list} == {"u"}
    assert await errors(of_u) == [ErrorCode.UNKNOWN_TOPIC_ID]
    await it.fill(1)
    assert await ranges(of_t) == [(0, 0, 1)]


@with_share_leader()
async def test_new_settings_reach_all_share_partitions_in_several_time_slices(it: ShareLeader) -> None:
    taking = take(it.member("worker", it.partition(0), it.partition(1)))
    await waits(taking)

    with patch("klamm.node.process.scheduler.TIME_SLICE_SECONDS", 0):
        it.configure(share_delivery_count_limit=9)
    assert sorted(led.settings.share_delivery_count_limit for led in it.share_manager.partitions) == [5, 9]

    await waits(taking)
    assert [led.settings.share_delivery_count_limit for led in it.share_manager.partitions] == [9, 9]
    taking.cancel()


@with_share_leader()
async def test_a_refresh_that_raises_does_not_stop_the_later_ones(it: ShareLeader) -> None:
    taking = take(it.member("worker", it.partition(0), it.partition(1)))
    await waits(taking)
    with patch.object(LedPartition, "refresh", side_effect=RuntimeError), pytest.raises(RuntimeError):
        it.share_manager.refresh_all()

    it.configure(share_delivery_count_limit=9)
    await waits(taking)
    assert [led.settings.share_delivery_count_limit for led in it.share_manager.partitions] == [9, 9]
    taking.cancel()
