"""Released jobs on their way through a real ladder and back."""

import asyncio
import os
from typing import Any
from unittest import mock

import pytest
from harness.ladder import Ladder, ladder_of
from harness.share_leader import ADMIN, GROUP, ShareLeader, with_share_leader
from klamm.broker.delays import backlog, retry_copy
from klamm.broker.delays.ladder import batch_of, body_of
from klamm.broker.replication.partition_request import PartitionProduce
from klamm.broker.shares import postponer, share_partition
from klamm.broker.shares.delivery import Acknowledgement, AcknowledgeType, FetchLimits, Progress
from klamm.broker.shares.share_member import ShareMember
from klamm.broker.shares.stored_state import Snapshot
from klamm.cluster.group_settings import Author
from klamm.cluster.security.acls import Operation, Permission
from klamm.proto.errors import ErrorCode
from klamm.proto.records.batch import RETRY_FLAG
from klamm.proto.records_pb2 import Record

HOUR_MS = 3_600_000
LIMITS = FetchLimits(1_000, False, 1 << 24, 1, 5_000)


async def append(leader: ShareLeader, *bodies: bytes, flag: int = 0) -> None:
    batch = PartitionProduce("t", None, 0, None, batch_of(bodies, leader.wall_ms(), flag))
    assert not (await leader.broker.replica_manager.appender.produce([batch], 1, 1_000))[0].error


async def take(member: ShareMember) -> list[tuple[int, int, int]]:
    (got,) = await member.acquire(LIMITS)
    return list(got.ranges)


async def release(leader: ShareLeader, member: ShareMember, first: int, last: int, delay_ms: int = 0) -> ErrorCode:
    released = Acknowledgement(first, last, AcknowledgeType.RELEASE, "", delay_ms)
    return (await member.acknowledge({leader.partition(): [released]}))[leader.partition()]


def progress(leader: ShareLeader) -> Progress:
    found = leader.share_manager.progress(GROUP, leader.partition(), Snapshot(0))
    assert isinstance(found, Progress)
    return found


async def come_back(ladder: Ladder, count: int) -> None:
    ladder.skip(HOUR_MS)
    await ladder.until(lambda: len(ladder.arrived()) == count)


@pytest.mark.rules("D5")
@with_share_leader()
async def test_a_back_off_counts_on_and_a_delay_does_not_in_a_compressed_topic(leader: ShareLeader) -> None:
    leader.configure(share_retry_backoff_ms=60_000, share_retry_backoff_max_ms=60_000)
    leader.broker.cluster.configure("t", compression_type="gzip")
    async with ladder_of(leader) as ladder:
        await append(leader, *[body_of(0, b"a", b"job", [("trace", None)])] * 3)
        member = leader.member("a")
        for turn, (count, delay_ms) in enumerate(((1, 0), (2, HOUR_MS), (2, 0), (3, 0))):
            assert await take(member) == [(3 * turn, 3 * turn + 2, count)]
            assert not await release(leader, member, 3 * turn, 3 * turn + 2, delay_ms)
            assert leader.store.snapshots[leader.partition()] == Snapshot(3 * turn + 3)
            await come_back(ladder, 3 * turn + 6)
        own = [("__delay.origin", b"0:2:0"), ("__delay.copies", b"4")]
        own += [("__delay.group", b"g"), ("__delay.attempts", b"3")]
        assert ladder.records("t", 0)[-1].headers[:-1] == [("trace", None), *own]


@pytest.mark.rules("D5")
@with_share_leader()
async def test_only_true_copies_are_skipped_or_counted(leader: ShareLeader) -> None:
    def copy(group_id: str, attempts: int) -> bytes:
        return retry_copy.retry_body(Record(key=b"a", value=b"job"), group_id, attempts, 0) or b""

    async with ladder_of(leader) as ladder:
        await append(leader, copy("big", 1), copy(GROUP, 1), body_of(0, None, None, []), flag=RETRY_FLAG)
        await append(leader, copy("other", 1), copy(GROUP, 1))
        await ladder.send((b"a", b"forwarded", ladder.records("t", 0)[0].headers))
        await ladder.until(lambda: len(ladder.arrived()) == 6)
        await append(leader, copy(GROUP, 99), flag=RETRY_FLAG)
        member = leader.member("a")
        assert sorted(await take(member) + await take(member)) == [(1, 1, 2), (2, 5, 1), (6, 6, 5)]


@pytest.mark.rules("D6")
@with_share_leader()
async def test_a_copy_names_no_origin_if_the_coordinator_knows_no_fences(leader: ShareLeader) -> None:
    leader.store.retry_fence = b""
    async with ladder_of(leader) as ladder:
        await append(leader, body_of(0, b"a", b"job", []))
        await take(member := leader.member("a"))
        assert not await release(leader, member, 0, 0, HOUR_MS)
        await come_back(ladder, 2)
        assert "__delay.origin" not in dict(ladder.records("t", 0)[-1].headers)


@with_share_leader()
async def test_copies_do_not_pass_the_limit_of_unfinished_records(leader: ShareLeader) -> None:
    for _ in range(4):
        await append(leader, *[retry_copy.retry_body(Record(), GROUP, 1, 0) or b""] * 2, flag=RETRY_FLAG)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(share_partition, "UNFINISHED_MAX", 4)
        assert await take(leader.member("a")) == [(0, 3, 2)]


@pytest.mark.rules("D5")
@with_share_leader()
async def test_a_job_that_cannot_be_copied_waits_where_it_is(leader: ShareLeader) -> None:
    leader.configure(share_retry_backoff_ms=HOUR_MS, share_retry_backoff_max_ms=HOUR_MS)
    leader.broker.cluster.configure("t", max_message_bytes="1000")
    async with ladder_of(leader):
        for body in (body_of(0, None, os.urandom(900), []), body_of(0, None, None, [("__delay.copies", b"1000")])) * 2:
            await append(leader, body)
        await take(member := leader.member("a"))
        errors = [await release(leader, member, offset, offset, HOUR_MS * (offset < 2)) for offset in range(4)]
        assert errors == [ErrorCode.INVALID_RECORD] * 2 + [ErrorCode.NONE] * 2
        assert (progress(leader).delayed, progress(leader).problem) == (4, "")
        leader.skip(HOUR_MS)
        assert await take(member) == [(0, 1, 1), (2, 3, 2)]


@with_share_leader()
async def test_a_delay_is_refused_without_a_ladder_and_in_a_compacted_topic(leader: ShareLeader) -> None:
    async def is_refused() -> bool:
        assert await take(member) == [(0, 0, 1)]
        error = await release(leader, member, 0, 0, HOUR_MS)
        leader.skip(1_000)
        return error is ErrorCode.INVALID_TOPIC_EXCEPTION

    async def choose(**settings: Any) -> None:
        leader.broker.cluster.configure("t", **settings)
        await leader.replay()

    await append(leader, body_of(0, b"a", b"job", []))
    member = leader.member("a")
    assert await is_refused()
    async with ladder_of(leader):
        await choose(cleanup_policy="compact")
        assert await is_refused()
        await choose(cleanup_policy="delete")
        assert not await is_refused()


@pytest.mark.rules("D5")
@with_share_leader()
async def test_jobs_stay_and_the_reason_is_shown_while_the_ladder_takes_none(leader: ShareLeader) -> None:
    leader.configure(share_retry_backoff_ms=HOUR_MS, share_retry_backoff_max_ms=HOUR_MS)
    async with ladder_of(leader) as ladder:
        ladder.cluster.configure("t.ladder", max_message_bytes="10")
        await ladder.replay()
        await leader.fill(2)
        await take(member := leader.member("a"))
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(postponer, "RETRY_SECONDS", 0.002)
            assert await release(leader, member, 0, 0, HOUR_MS) is ErrorCode.REQUEST_TIMED_OUT
            assert not await release(leader, member, 1, 1)
            assert progress(leader).delayed == 2 and "ladder" in progress(leader).problem
            assert progress(leader).problem in ladder.problems()
            ladder.cluster.configure("t.ladder", max_message_bytes="100000")
            await ladder.replay()
            await ladder.until(lambda: not progress(leader).lag and not ladder.problems())
        await come_back(ladder, 4)


@pytest.mark.hole("46-release-with-delay")
@with_share_leader()
async def test_a_group_uses_the_ladder_only_if_a_writer_of_the_topic_has_set_it_up(leader: ShareLeader) -> None:
    async def is_copied() -> bool:
        await leader.fill(1)
        offset = (await take(member))[-1][1]
        before = ladder.stored_bytes("t.ladder")
        error = await release(leader, member, offset, offset, HOUR_MS)
        assert (ladder.stored_bytes("t.ladder") == before) == bool(error)
        return not error

    ann = Author("User:ann", "10.0.0.1")
    async with ladder_of(leader) as ladder:
        member = leader.member("a")
        leader.configure(share_queue_topics="")
        assert not await is_copied()
        leader.configure(share_queue_topics="another")
        assert not await is_copied()
        leader.configure(share_queue_topics="another,t", share_queue_topics_author=ann)
        await leader.add_acl(ann, Operation.READ, "t")
        assert not await is_copied()
        await leader.add_acl(ann, Operation.WRITE, "t")
        assert await is_copied()
        await leader.add_acl(ann, Operation.WRITE, "t", Permission.DENY)
        assert not await is_copied()


@with_share_leader()
async def test_a_queue_without_a_list_of_topics_has_the_author_of_its_dead_letters(leader: ShareLeader) -> None:
    refusal = leader.share_manager.context.authors.retry_refusal
    leader.configure(share_queue_topics="")
    assert refusal("t", leader.settings, "t")
    leader.configure(errors_deadletterqueue_copy_record_enable_author=ADMIN)
    assert not refusal("t", leader.settings, "t")
    assert refusal(GROUP, leader.settings, "t")


@pytest.mark.work_for_users("Retrying a released job")
@with_share_leader()
async def test_retries_are_compressed_and_count_against_the_quota_of_their_author(leader: ShareLeader) -> None:
    async with ladder_of(leader) as ladder:
        await append(leader, body_of(0, b"a", bytes(100_000), []))
        await take(member := leader.member("a"))
        with mock.patch.object(leader.quotas, "admit_produce", wraps=leader.quotas.admit_produce) as admit:
            assert not await release(leader, member, 0, 0, HOUR_MS)
        user, _, _, charged_bytes = admit.call_args.args
        assert user == "admin"
        assert ladder.stored_bytes("t.ladder") == charged_bytes < 1_000
        await come_back(ladder, 2)
        assert await take(member) == [(1, 1, 1)]


@pytest.mark.work_for_users("Retrying a released job")
@with_share_leader()
async def test_retries_leave_half_of_the_waiting_bytes_to_producers(leader: ShareLeader) -> None:
    async def delay_a_job() -> ErrorCode:
        await append(leader, body_of(0, b"a", os.urandom(6_000), []))
        offset = (await take(member))[-1][1]
        return await release(leader, member, offset, offset, HOUR_MS)

    async def measure_once_stored(self: backlog.Backlog) -> None:
        await is_stored.wait()  # a broker's interval of a second leaves time for that, and this test's does not
        await measure(self)

    is_stored = asyncio.Event()
    measure = backlog.Backlog._measure
    leader.broker.cluster.configure("t", retention_bytes="10000")  # for each of two partitions
    with (
        mock.patch.object(backlog, "MEASURE_SECONDS", 0.01),
        mock.patch.object(backlog.Backlog, "_measure", measure_once_stored),
    ):
        async with ladder_of(leader) as ladder:
            member = leader.member("a")
            assert not await delay_a_job()
            is_stored.set()
            for _ in range(3):
                assert await delay_a_job() is ErrorCode.POLICY_VIOLATION
            assert ladder.stored_bytes("t.ladder") <= 10_000
            assert leader.store.snapshots[leader.partition()].start_offset == 1, "the refused jobs stay in the queue"

            await come_back(ladder, 5)
            await ladder.until(lambda: ladder.replicas.admit_retry("t", 6_000))
