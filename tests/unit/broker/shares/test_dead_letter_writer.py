"""Dead letters from a real share partition manager into a real log."""

import asyncio
import os
from collections.abc import Callable
from typing import Any
from unittest.mock import patch

import pytest
from harness.share_leader import ADMIN, GROUP, ShareLeader, with_share_leader
from klamm.broker.replication.partition_request import PartitionProduce
from klamm.broker.replication.record_deletion import RecordDeletion
from klamm.broker.shares import dead_letter_writer
from klamm.broker.shares.delivery import Acknowledgement, AcknowledgeType, FetchLimits, Progress
from klamm.broker.shares.share_member import ShareMember
from klamm.broker.shares.share_partition import EXHAUSTED, REJECTED
from klamm.broker.shares.stored_state import RecordState, Snapshot, StateRange
from klamm.cluster.group_settings import Author
from klamm.cluster.security.acls import Operation
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition
from klamm.proto.problems_pb2 import ProblemKind
from klamm.proto.records.codec import build_batch, new_builder
from klamm.proto.records.transaction_marker import TransactionMarker
from klamm.proto.records_pb2 import ReadRequest, Record

LIMITS = FetchLimits(1_000, False, 1 << 20, 1, 5_000)
ANN, BOB = Author("User:ann", "10.0.0.1"), Author("User:bob", "10.0.0.2")
FIT = {"errors_deadletterqueue_group_enable": "true"}


@pytest.fixture(autouse=True)
def quick_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dead_letter_writer, "RETRY_SECONDS", 0.002)


async def prepare(leader: ShareLeader, *, copies: bool = True, **topic: str) -> None:
    leader.broker.cluster.create_topic("dlq.t", 1, 1, **topic)
    await leader.replay()
    leader.configure(errors_deadletterqueue_topic_name="dlq.t", errors_deadletterqueue_copy_record_enable=copies)


async def produce(leader: ShareLeader, key: bytes | None, value: bytes | None, *headers: tuple[str, Any]) -> None:
    builder = new_builder(1)
    builder.append(0, leader.wall_ms(), key, value, list(headers))
    batch = PartitionProduce("t", None, 0, None, bytes(build_batch(builder, 0)))
    [outcome] = await leader.broker.replica_manager.appender.produce([batch], 1, 1_000)
    assert not outcome.error


async def reject_all(leader: ShareLeader, reason: str = "", member: ShareMember | None = None) -> ShareMember:
    member = member or leader.member("a")
    (got,) = await member.acquire(LIMITS)
    rejects = [Acknowledgement(first, last, AcknowledgeType.REJECT, reason) for first, last, _ in got.ranges]
    assert await member.acknowledge({got.partition: rejects}) == {got.partition: ErrorCode.NONE}
    return member


async def until(leader: ShareLeader, condition: Callable[[Progress], object], topic: str = "t") -> Progress:
    partition = leader.partition(topic=topic)
    while True:
        progress = leader.share_manager.progress(GROUP, partition, leader.store.snapshots.get(partition, Snapshot(0)))
        assert isinstance(progress, Progress)
        if condition(progress):
            return progress
        await asyncio.sleep(0.002)


async def dead_letters(leader: ShareLeader) -> list[Record]:
    found: list[Record] = []
    while True:
        request = ReadRequest(topic="dlq.t", offset=len(found), max_records=10_000)
        if not (more := (await leader.forwarder.read(request, 1 << 24, 1_000)).records):
            return found
        found += more


def facts(dead_letter: Record) -> dict[str, str]:
    return {header.key.removeprefix("__dlq.errors."): header.value.decode() for header in dead_letter.headers}


def problems(leader: ShareLeader) -> list[str]:
    current = leader.broker.replica_manager.partitions.problems.current()
    return [problem.message for problem in current if problem.kind == ProblemKind.DEAD_LETTERS_WAIT]


@pytest.mark.rules("S7")
@with_share_leader()
async def test_a_copy_has_the_record_with_its_own_headers_and_the_reason(leader: ShareLeader) -> None:
    await prepare(leader, **FIT)
    await produce(leader, b"k", None, ("trace", b"17"), ("empty", None), ("__dlq.errors.topic", b"forged"))
    (await reject_all(leader, "no such user")).close()
    await until(leader, lambda it: not it.lag)
    (dead_letter,) = await dead_letters(leader)
    assert (dead_letter.key, dead_letter.HasField("value"), dead_letter.headers[1].HasField("value")) == (
        b"k",
        False,
        False,
    )
    assert [header.key for header in dead_letter.headers].count("__dlq.errors.topic") == 1
    assert facts(dead_letter) == {
        "trace": "17",
        "earlier.topics": "forged",
        "empty": "",
        "topic": "t",
        "partition": "0",
        "offset": "0",
        "group": GROUP,
        "delivery.count": "1",
        "message": "no such user",
    }


@with_share_leader()
async def test_many_dead_letters_without_copies_are_written_in_batches_that_fit(leader: ShareLeader) -> None:
    await prepare(leader, copies=False, max_message_bytes="2000", **FIT)
    await leader.fill(300)
    await reject_all(leader)
    await until(leader, lambda it: not it.lag)
    seen = [(facts(it)["offset"], facts(it)["message"], it.HasField("value")) for it in await dead_letters(leader)]
    assert seen == [(str(offset), REJECTED, False) for offset in range(300)]


@pytest.mark.rules("S7")
@with_share_leader()
async def test_records_wait_for_an_unfit_topic_and_the_reason_is_shown(leader: ShareLeader) -> None:
    await prepare(leader)
    await leader.fill(2)
    (await reject_all(leader)).close()
    progress = await until(leader, lambda it: it.problem)
    assert (progress.archiving, "errors.deadletterqueue.group.enable=true" in progress.problem) == (2, True)
    assert problems(leader) == [f"The dead letters of the share group 'g' wait. {progress.problem}."]
    leader.broker.cluster.configure("dlq.t", **FIT)
    await leader.replay()
    await until(leader, lambda it: not it.lag and not it.problem)
    assert ([dead_letter.value for dead_letter in await dead_letters(leader)], problems(leader)) == ([b"0", b"1"], [])


@pytest.mark.rules("S7")
@with_share_leader()
async def test_dead_letters_wait_for_a_compacted_topic_even_if_they_have_keys(leader: ShareLeader) -> None:
    await prepare(leader, cleanup_policy="compact,delete", **FIT)
    for value in (b"first", b"second"):
        await produce(leader, b"same key", value)
    (await reject_all(leader)).close()
    progress = await until(leader, lambda it: it.problem or not it.lag)
    assert (progress.archiving, "cleanup.policy=delete" in progress.problem) == (2, True)
    leader.broker.cluster.configure("dlq.t", cleanup_policy="delete")
    await leader.replay()
    await until(leader, lambda it: not it.lag and not it.problem)
    assert [dead_letter.value for dead_letter in await dead_letters(leader)] == [b"first", b"second"]


@pytest.mark.rules("S7")
@with_share_leader()
async def test_a_transaction_marker_gets_no_dead_letter(leader: ShareLeader) -> None:
    await prepare(leader, **FIT)
    await leader.fill(1, transactional=True, producer_id=1, base_sequence=0)
    partition_leader = leader.broker.replica_manager.partitions.by_name["t", 0].leader
    assert partition_leader is not None
    marker = TransactionMarker(ProducerId(1), ProducerEpoch(1), LeaderEpoch(0), True)
    partition_leader.append_marker(marker, 2, leader.monotonic_ms(), leader.wall_ms())
    await leader.fill(1)
    await reject_all(leader)
    await until(leader, lambda it: not it.lag)
    assert [facts(dead_letter)["offset"] for dead_letter in await dead_letters(leader)] == ["0", "2"]


@pytest.mark.rules("S7")
@with_share_leader()
async def test_a_small_record_is_copied_although_its_batch_is_too_large_for_the_topic(leader: ShareLeader) -> None:
    await prepare(leader, max_message_bytes="1000", **FIT)
    await leader.fill(30, size=100)
    await reject_all(leader)
    await until(leader, lambda it: not it.lag)
    values = [dead_letter.value for dead_letter in await dead_letters(leader)]
    assert values == [b"%0100d" % number for number in range(30)]


@pytest.mark.rules("S7")
@with_share_leader()
async def test_a_copy_that_is_too_large_waits_and_holds_no_other_up(leader: ShareLeader) -> None:
    await prepare(leader, max_message_bytes="1000", **FIT)
    values = [os.urandom(2_000), b"small", b"compressible" * 1_000]
    for value in values:
        await produce(leader, None, value)
    await reject_all(leader)
    progress = await until(leader, lambda it: it.problem)
    assert (progress.archiving, progress.problem.startswith("The copy of offset 0 has")) == (1, True)
    leader.broker.cluster.configure("dlq.t", max_message_bytes="3000")
    await leader.replay()
    await until(leader, lambda it: not it.lag)
    assert [dead_letter.value for dead_letter in await dead_letters(leader)] == [*values[1:], values[0]]


@pytest.mark.rules("S7")
@with_share_leader()
async def test_a_copy_is_sent_again_if_the_topics_leader_learns_of_a_higher_limit_late(leader: ShareLeader) -> None:
    await prepare(leader, max_message_bytes="1000", **FIT)
    await produce(leader, None, value := os.urandom(2_000))
    leader.broker.cluster.configure("dlq.t", max_message_bytes="3000")  # only the writer sees this before `replay`
    await reject_all(leader)
    await until(leader, lambda it: it.problem)
    await leader.replay()
    await until(leader, lambda it: not it.lag)
    assert [dead_letter.value for dead_letter in await dead_letters(leader)] == [value]


@pytest.mark.rules("S7")
@with_share_leader()
async def test_a_new_leader_writes_the_dead_letters_and_says_if_the_record_is_gone(leader: ShareLeader) -> None:
    await prepare(leader, **FIT)
    await leader.fill(1)
    await leader.fill(1)
    leader.store.snapshots[leader.partition()] = Snapshot(0, (StateRange(0, 1, RecordState.ARCHIVING, 5),))
    await leader.broker.replica_manager.delete_records([RecordDeletion(TopicPartition("t", 0), Offset(1))], 1_000)
    assert "next reads" in (await until(leader, lambda it: it.archiving)).problem
    await leader.member("a").acquire(LIMITS._replace(max_wait_ms=1))
    await until(leader, lambda it: not it.lag)
    gone, kept = await dead_letters(leader)
    assert (gone.HasField("value"), "deleted" in facts(gone)["copy.missing"]) == (False, True)
    assert (kept.value, facts(kept)["message"], "copy.missing" in facts(kept)) == (b"0", EXHAUSTED, False)


@with_share_leader()
async def test_a_missing_topic_is_created_if_the_brokers_allow_it(leader: ShareLeader) -> None:
    leader.configure(errors_deadletterqueue_topic_name="dlq.t")
    await leader.fill(1)
    await reject_all(leader)
    assert "does not exist" in (await until(leader, lambda it: it.problem)).problem
    leader.configure(errors_deadletterqueue_auto_create_topics_enable=True)
    await until(leader, lambda it: not it.lag)
    assert len(await dead_letters(leader)) == 1


@with_share_leader()
async def test_a_group_that_reads_its_own_dead_letters_makes_no_loop(leader: ShareLeader) -> None:
    await prepare(leader, **FIT)
    await leader.fill(1, topic="dlq.t")
    await reject_all(leader, member=leader.member("a", leader.partition(topic="dlq.t")))
    assert (await until(leader, lambda it: not it.lag, "dlq.t")).end_offset == 1


@pytest.mark.hole("41-unreadable-source")
@pytest.mark.work_for_users("Writing a dead letter")
@with_share_leader()
async def test_a_copy_needs_read_on_its_source_for_both_users_who_asked_for_it(leader: ShareLeader) -> None:
    await prepare(leader, **FIT)
    await leader.add_acl(ANN, Operation.WRITE, "dlq.t")
    await leader.add_acl(BOB, Operation.WRITE, "dlq.t")
    await leader.add_acl(BOB, Operation.READ, "t")
    member = leader.member("a")
    for named, turned_on in ((ANN, ANN), (ANN, BOB), (BOB, ANN), (BOB, BOB)):
        leader.configure(
            errors_deadletterqueue_topic_name_author=named, errors_deadletterqueue_copy_record_enable_author=turned_on
        )
        await produce(leader, b"key", b"value", ("card", b"1234"))
        await reject_all(leader, member=member)
        await until(leader, lambda it: not it.lag)
    seen = [(it.key, it.value, "card" in facts(it), "copy.missing" in facts(it)) for it in await dead_letters(leader)]
    assert seen == [(b"", b"", False, True)] * 3 + [(b"key", b"value", True, False)]


@pytest.mark.hole("42-dead-letter-topic")
@with_share_leader()
async def test_dead_letters_wait_while_the_user_who_named_their_topic_may_not_write_or_create_it(
    leader: ShareLeader,
) -> None:
    leader.configure(
        errors_deadletterqueue_topic_name="dlq.t",
        errors_deadletterqueue_topic_name_author=ANN,
        errors_deadletterqueue_auto_create_topics_enable=True,
    )
    await leader.fill(1)
    await reject_all(leader)
    await until(leader, lambda it: "User:ann needs Write on the topic dlq.t" in it.problem)
    await leader.add_acl(ANN, Operation.WRITE, "dlq.t")
    await until(leader, lambda it: "has failed" in it.problem)
    assert "dlq.t" not in leader.broker.cluster.image.topics
    await leader.add_acl(ANN, Operation.CREATE, "dlq.t")
    await until(leader, lambda it: not it.lag)
    assert len(await dead_letters(leader)) == 1


@pytest.mark.work_for_users("Writing a dead letter")
@with_share_leader()
async def test_dead_letters_are_compressed_and_count_against_the_quota_of_their_author(leader: ShareLeader) -> None:
    await prepare(leader, **FIT)
    leader.configure(errors_deadletterqueue_topic_name_author=ADMIN)
    await produce(leader, None, bytes(100_000))
    with patch.object(leader.quotas, "admit_produce", wraps=leader.quotas.admit_produce) as admit:
        await reject_all(leader)
        await until(leader, lambda progress: not progress.lag)
    user, _, _, charged_bytes = admit.call_args.args
    assert user == "admin"
    assert leader.broker.replica_manager.partitions.by_name["dlq.t", 0].log.size_bytes == charged_bytes < 1_000
    assert [dead_letter.value for dead_letter in await dead_letters(leader)] == [bytes(100_000)]


@with_share_leader()
async def test_with_acls_a_failed_job_waits_for_the_setup_and_others_go_on(leader: ShareLeader) -> None:
    leader.configure(needs_dead_letter_topic=True)
    await leader.fill(1)
    member = await reject_all(leader)
    progress = await until(leader, lambda progress: progress.problem)
    assert progress.archiving == 1 and f"queues setup {GROUP} --topic t" in progress.problem
    (problem,) = leader.broker.replica_manager.partitions.problems.current()
    assert problem.kind == ProblemKind.DEAD_LETTERS_WAIT and "queues setup" in problem.message
    assert set(leader.broker.cluster.image.topics) == {"t"}
    await leader.fill(1)
    (got,) = await member.acquire(LIMITS)
    assert [each.first_offset for each in got.ranges] == [1]

    await prepare(leader, **FIT)
    await until(leader, lambda progress: not progress.archiving)
    assert [record.value for record in await dead_letters(leader)] == [b"0"]
