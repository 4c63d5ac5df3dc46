"""What a new leader grants to members that say they are working on a record (rule S10)."""

import asyncio
from unittest.mock import patch
from uuid import uuid4

import pytest
from harness.kafka_listener import soon
from harness.share_leader import ShareLeader, with_share_leader
from klamm.broker.gateway.job_claim import decode_claim, encode_claim
from klamm.broker.shares.claims import Claims
from klamm.broker.shares.delivery import Acknowledgement, AcknowledgeType, Claim, Demand, FetchLimits, LogSlice
from klamm.broker.shares.delivery_rules import DeliveryRules
from klamm.broker.shares.share_member import ShareMember
from klamm.broker.shares.share_partition import UNFINISHED_MAX, SharePartition
from klamm.broker.shares.stored_state import RecordState, Snapshot, StateRange
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import ProducerEpoch, ProducerId

FINISHED, FAILED_TWICE, FRESH, LOCKED = 10, 11, 12, 13


def loaded_state(max_record_locks: int = 10) -> SharePartition:
    ranges = (
        StateRange(FINISHED, FINISHED, RecordState.ARCHIVED, 0),
        StateRange(FAILED_TWICE, FAILED_TWICE, RecordState.AVAILABLE, 2),
    )
    core = SharePartition(Snapshot(9, ranges), DeliveryRules(5, 30_000, max_record_locks))
    core.take_in(LogSlice(FRESH, 20, [(FRESH, 19)]), LOCKED + 1)
    assert core.claim("other", Claim(LOCKED, 0, 1), 0)
    return core


@pytest.mark.mutant("claim_sets_the_delivery_count", "claim_takes_any_record")
@pytest.mark.rules("S10")
@pytest.mark.parametrize(
    ("offset", "delivery_count", "is_granted"),
    [
        pytest.param(FRESH, 1, True, id="the first attempt"),
        pytest.param(FAILED_TWICE, 3, True, id="the next attempt"),
        pytest.param(FAILED_TWICE, 2, False, id="an attempt that has failed"),
        pytest.param(FRESH, 5, False, id="a later attempt"),
        pytest.param(FINISHED, 1, False, id="finished"),
        pytest.param(8, 1, False, id="below the start offset"),
        pytest.param(LOCKED, 2, False, id="locked by another member"),
        pytest.param(LOCKED + 1, 1, False, id="not read from the log"),
    ],
)
def test_only_the_next_attempt_of_an_available_record_is_granted(
    offset: int, delivery_count: int, is_granted: bool
) -> None:
    core = loaded_state()
    assert core.claim("a", Claim(offset, 0, delivery_count), 0) == is_granted
    assert core.held_ranges("a") == ([range(offset, offset + 1)] if is_granted else [])
    assert core.next_write() is None


@pytest.mark.rules("S10")
def test_claims_do_not_pass_the_limit_of_locks_or_of_unfinished_records() -> None:
    core = loaded_state(max_record_locks=1)
    assert not core.claim("a", Claim(FRESH, 0, 1), 0)
    core.take_in(LogSlice(core.end_offset, 10**6, [(core.end_offset, 10**6 - 1)]), 10**6)
    assert core.progress(core.end_offset, 0).lag == UNFINISHED_MAX


@pytest.mark.rules("S10")
def test_a_claim_does_not_end_a_pause() -> None:
    core = SharePartition(Snapshot(0), DeliveryRules())
    core.acquire(Demand("a", 1), LogSlice(0, 1, [(0, 0)]), 0)
    core.acknowledge("a", [Acknowledgement(0, 0, AcknowledgeType.RELEASE, delay_ms=500)], 0)
    assert not core.claim("a", Claim(0, 0, 1), 499)


def test_a_claim_is_valid_only_for_its_topic() -> None:
    topic_id = uuid4().bytes
    encoded = encode_claim(topic_id, 3, 2)
    assert decode_claim(encoded, topic_id, 7) == Claim(7, 3, 2)
    assert decode_claim(encoded, uuid4().bytes, 7) is None
    assert decode_claim(encoded[:-1], topic_id, 7) is None


async def fetch_offsets(member: ShareMember) -> list[int]:
    (acquisition,) = await member.acquire(FetchLimits(100, True, 1 << 20, 1, 60_000))
    return [offset for first, last, _ in acquisition.ranges for offset in range(first, last + 1)]


@pytest.mark.rules("S10")
@with_share_leader()
async def test_claims_are_decided_before_a_member_that_came_earlier_is_served(it: ShareLeader) -> None:
    for _ in range(4):
        await it.fill(1)
    worker = it.member("worker")
    fetching = asyncio.create_task(fetch_offsets(it.member("idle")))
    await asyncio.sleep(0)
    of_another_log, beyond_the_log = Claim(2, 7, 1), Claim(4, 0, 1)
    worker.claim(it.partition(), 0, [Claim(1, 0, 1), of_another_log, Claim(3, 0, 1), beyond_the_log])
    assert worker.is_claiming(it.partition(), 1, 1)
    assert worker.is_claiming(it.partition(), 0, 9)
    assert not worker.is_claiming(it.partition(), 0, 0)

    assert await fetching == [0, 2]

    accept = {it.partition(): [Acknowledgement(1, 1, AcknowledgeType.ACCEPT)]}
    assert await worker.acknowledge(accept) == {it.partition(): ErrorCode.NONE}
    context = it.share_manager.context
    assert (context.granted_claims, context.refused_claims) == (2, 2)


@pytest.mark.rules("S10")
@with_share_leader()
async def test_a_record_of_an_open_transaction_cannot_be_claimed(it: ShareLeader) -> None:
    it.configure(share_isolation_level="read_committed")
    await it.fill(1)
    await it.fill(1, transactional=True, producer_id=ProducerId(7), producer_epoch=ProducerEpoch(0), base_sequence=0)
    worker = it.member("worker")
    worker.claim(it.partition(), 0, [Claim(0, 0, 1), Claim(1, 0, 1)])
    await soon(lambda: not worker.is_claiming(it.partition(), 0, 0))
    assert it.share_manager.context.granted_claims == 1


@pytest.mark.rules("S10")
@with_share_leader()
async def test_a_leader_that_a_member_has_left_for_its_successor_keeps_the_locks(it: ShareLeader) -> None:
    await it.fill(1)
    worker = it.member("worker")
    assert await fetch_offsets(worker) == [0]
    worker.stop_fetching([it.partition()])
    await it.fill(1)
    assert await fetch_offsets(it.member("other")) == [1]


@with_share_leader()
async def test_claims_that_must_wait_are_not_checked_again_by_each_fetch(it: ShareLeader) -> None:
    it.configure(share_isolation_level="read_committed")
    await it.fill(1, transactional=True, producer_id=ProducerId(7), producer_epoch=ProducerEpoch(0), base_sequence=0)
    worker = it.member("worker")
    with patch.object(Claims, "_is_in_log", return_value=True) as is_in_log:
        worker.claim(it.partition(), 0, [Claim(0, 0, 1)])
        await soon(lambda: is_in_log.called)
        is_in_log.reset_mock()
        assert await worker.acquire(FetchLimits(1, True, 1 << 20, 1, 0)) == []
        assert not is_in_log.called

    it.configure(share_isolation_level="read_uncommitted")
    await soon(lambda: it.share_manager.context.granted_claims == 1)
