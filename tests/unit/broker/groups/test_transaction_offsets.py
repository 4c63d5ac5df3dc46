"""Offsets that are committed in transactions, through the coordinator: when they count, and who may commit them."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest
from harness import consumer_groups
from harness.coordinator import (
    TRANSACTION,
    CoordinatorUnderTest,
    commit_request,
    end_marker,
    fetch_request,
    join_request,
    transactional,
)
from harness.virtual_loop import run_virtual
from klamm.broker.coordination.client_connection import ClientConnection
from klamm.broker.groups.group_request import LeaveRequest, LeavingMember, OffsetFetchRequest
from klamm.broker.replication.transactions.verification import ProducerTransaction
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import ProducerEpoch, ProducerId, TopicId

NONE = ErrorCode.NONE
UNSTABLE = ErrorCode.UNSTABLE_OFFSET_COMMIT


def run(scenario: Callable[[CoordinatorUnderTest], Coroutine[Any, Any, None]], **options: Any) -> None:
    """Runs a scenario on a coordinator that leads its only partition."""

    async def main(loop: Any) -> None:
        async with CoordinatorUnderTest(loop, **options) as coordinator:
            await scenario(coordinator)

    run_virtual(main)


async def shown(under_test: CoordinatorUnderTest, group: str = "g", partition: int = 0) -> tuple[Any, Any]:
    """The offset of t-0 as two fetches show it: any, and one that requires a stable offset."""
    offsets = []
    for require_stable in (False, True):
        request = fetch_request(group, ("t", partition), require_stable=require_stable)
        result = await under_test.coordinator.fetch_offsets(request)
        assert result.error is NONE
        (fetched,) = result.offsets
        offsets.append(fetched.offset if fetched.error is NONE else fetched.error)
    return offsets[0], offsets[1]


async def put(under_test: CoordinatorUnderTest, offset: int, group: str = "g") -> None:
    result = await under_test.coordinator.commit_offsets(commit_request(group, {("t", 0): offset}))
    assert result.errors == (NONE,)


async def put_in_transaction(under_test: CoordinatorUnderTest, offset: int, **producer: Any) -> None:
    request = transactional(commit_request("g", {("t", 0): offset}), **producer)
    assert (await under_test.coordinator.commit_transaction_offsets(request)).errors == (NONE,)


async def end(under_test: CoordinatorUnderTest, **marker: Any) -> None:
    assert await under_test.coordinator.end_transaction(0, end_marker(**marker), 2) is NONE


# --- when they count --------------------------------------------------------------------------------------------


@pytest.mark.rules("T32")
@pytest.mark.parametrize(("commits", "after"), [(True, 5), (False, 1)])
@pytest.mark.parametrize("moves", [False, True])
def test_an_offset_waits_for_the_end_of_its_transaction_whoever_coordinates_then(
    commits: bool, after: int, moves: bool
) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        await put(under_test, 1)
        await put_in_transaction(under_test, 5)
        if moves:
            await under_test.failover()
        assert await shown(under_test) == (1, UNSTABLE)
        assert await shown(under_test, partition=1) == (None, None)
        await end(under_test, commits=commits)
        assert await shown(under_test) == (after, after)
        await under_test.failover()
        assert await shown(under_test) == (after, after)

    run(scenario)


@pytest.mark.mutant("late_commit_replaces_newer_offsets")
@pytest.mark.rules("T33")
def test_a_commit_of_protocol_1_that_comes_late_replaces_no_newer_offset() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        async def commit(offset: int, over: ClientConnection) -> ErrorCode:
            request = transactional(commit_request("g", {("t", 0): offset}), connection=over)
            (error,) = (await under_test.coordinator.commit_transaction_offsets(request)).errors
            return error

        given_up, current = ClientConnection(1, 0), ClientConnection(2, 10**9)
        assert await commit(1, current) is NONE
        assert await under_test.coordinator.end_transaction(0, end_marker(epoch=0), 1) is NONE
        assert await commit(2, current) is NONE
        assert await commit(1, given_up) is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        assert await under_test.coordinator.end_transaction(0, end_marker(epoch=0), 1) is NONE
        assert await shown(under_test) == (2, 2)

    run(scenario)


def test_a_fetch_of_all_offsets_names_those_that_a_transaction_will_decide() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        await coordinator.commit_offsets(commit_request("g", {("t", 0): 1, ("t", 1): 1}))
        request = transactional(commit_request("g", {("t", 1): 5, ("t", 2): 5}))
        assert (await coordinator.commit_transaction_offsets(request)).errors == (NONE, NONE)
        for require_stable, expected in ((False, [1, 1]), (True, [1, UNSTABLE, UNSTABLE])):
            result = await coordinator.fetch_offsets(OffsetFetchRequest("g", None, require_stable=require_stable))
            assert [each.offset if each.error is NONE else each.error for each in result.offsets] == expected
            assert {each.topic_id for each in result.offsets} == {under_test.image.topics["t"].topic_id}

    run(scenario)


@pytest.mark.rules("T33")
def test_the_later_commit_counts_not_the_one_whose_transaction_ended_later() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        await put_in_transaction(under_test, 5, producer_id=1)
        await put_in_transaction(under_test, 6, producer_id=2)
        await end(under_test, producer_id=2)
        assert await shown(under_test) == (6, 6)  # nothing can change it any more
        await end(under_test, producer_id=1)
        assert await shown(under_test) == (6, 6)
        await put_in_transaction(under_test, 7, producer_id=1, epoch=1)
        await put(under_test, 8)
        await end(under_test, producer_id=1, epoch=2)
        assert await shown(under_test) == (8, 8)
        await under_test.failover()
        assert await shown(under_test) == (8, 8)

    run(scenario)


@pytest.mark.rules("T35")
@pytest.mark.parametrize("has_offset", [False, True])
@pytest.mark.parametrize("whole_group", [False, True])
def test_a_deleted_offset_does_not_come_back_with_the_end_of_a_transaction(has_offset: bool, whole_group: bool) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        if has_offset:
            await put(under_test, 1)
        await put_in_transaction(under_test, 5)
        if whole_group:
            assert await coordinator.delete_groups(["g"]) == [NONE]
        else:
            assert (await coordinator.delete_offsets("g", [("t", 0)])).errors == (NONE,)
        assert await shown(under_test) == (None, None)
        await end(under_test)
        assert await shown(under_test) == (None, None)
        await under_test.failover()
        assert await shown(under_test) == (None, None)
        assert await coordinator.list_groups((), ()) == (NONE, [])

    run(scenario)


@pytest.mark.rules("T35")
def test_an_offset_of_a_deleted_topic_neither_comes_back_nor_holds_up_the_next_topic_of_the_name() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        await put_in_transaction(under_test, 5)
        under_test.log.append_errors.append(ErrorCode.NOT_ENOUGH_REPLICAS)  # its tombstone is not written at once
        await under_test.metadata(topic_ids={"t": TopicId(int=77)})
        await asyncio.sleep(0.1)
        assert under_test.log.append_errors == []
        assert await shown(under_test) == (None, None)
        await put_in_transaction(under_test, 6, producer_id=2)
        await end(under_test)
        assert await shown(under_test) == (None, UNSTABLE)
        await asyncio.sleep(601)  # the next expiry must not delete the offset of the new topic
        await end(under_test, producer_id=2)
        assert await shown(under_test) == (6, 6)

    run(scenario)


@pytest.mark.parametrize("has_offset", [False, True])
def test_a_group_does_not_expire_while_an_offset_waits(has_offset: bool) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        if has_offset:
            await put(under_test, 1)
        await put_in_transaction(under_test, 5)
        await asyncio.sleep(8 * 24 * 3600)
        assert await shown(under_test) == (1 if has_offset else None, UNSTABLE)
        _, groups = await under_test.coordinator.list_groups((), ())
        assert [group.group_id for group in groups] == ["g"]
        await end(under_test, commits=False)
        await asyncio.sleep(601)
        assert await under_test.coordinator.list_groups((), ()) == (NONE, [])

    run(scenario)


# --- markers ----------------------------------------------------------------------------------------------------


@pytest.mark.rules("T31")
def test_a_marker_is_answered_when_the_replicas_have_it_and_fetches_show_its_effect() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator, log = under_test.coordinator, under_test.log
        await put(under_test, 1)
        await put_in_transaction(under_test, 5)
        log.auto = False
        first = asyncio.create_task(coordinator.end_transaction(0, end_marker(), 2))
        repeated = asyncio.create_task(coordinator.end_transaction(0, end_marker(), 2))
        await asyncio.sleep(0.1)
        assert not first.done() and not repeated.done()
        result = await coordinator.fetch_offsets(fetch_request("g", ("t", 0)))
        assert [each.offset for each in result.offsets] == [1]
        log.replicate()
        assert (await first, await repeated) == (NONE, NONE)
        assert await shown(under_test) == (5, 5)
        assert log.batches_appended == 3

    run(scenario, brokers=(1, 2))


def test_a_repeated_marker_does_not_end_the_next_transaction() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        await put_in_transaction(under_test, 5)
        await end(under_test)
        await put_in_transaction(under_test, 6, epoch=1)
        repeated = await under_test.coordinator.end_transaction(0, end_marker(), 2)
        assert repeated is ErrorCode.INVALID_PRODUCER_EPOCH
        assert await shown(under_test) == (5, UNSTABLE)
        await end(under_test, epoch=2)
        assert await shown(under_test) == (6, 6)

    run(scenario)


def test_a_marker_whose_outcome_is_unknown_is_sent_again_and_has_its_effect_once() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator, log = under_test.coordinator, under_test.log
        await put_in_transaction(under_test, 5)
        log.auto = False
        marker = asyncio.create_task(coordinator.end_transaction(0, end_marker(), 2))
        await asyncio.sleep(0.1)
        log.time_out(1)
        assert await marker is ErrorCode.REQUEST_TIMED_OUT
        log.auto = True
        log.replicate()
        await put(under_test, 6)
        await end(under_test)
        assert await shown(under_test) == (6, 6)

    run(scenario, brokers=(1, 2))


def test_a_marker_is_sent_to_the_next_leader_if_this_one_cannot_apply_it() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator, log = under_test.coordinator, under_test.log
        sent_again = ErrorCode.NOT_LEADER_OR_FOLLOWER
        await put_in_transaction(under_test, 5)
        assert await coordinator.end_transaction(1, end_marker(), 2) is sent_again  # there is no such partition
        log.auto = False
        interrupted = asyncio.create_task(coordinator.end_transaction(0, end_marker(), 2))
        await asyncio.sleep(0.1)
        log.elect(1)
        await under_test.metadata()
        assert await interrupted is sent_again
        assert await coordinator.end_transaction(0, end_marker(), 2) is sent_again  # it is being loaded
        log.auto = True
        log.replicate()
        await under_test.loaded()
        await end(under_test)
        assert await shown(under_test) == (5, 5)
        await coordinator.shutdown()
        assert await coordinator.end_transaction(0, end_marker(), 2) is sent_again

    run(scenario, brokers=(1, 2))


def test_a_commit_that_waits_for_its_turn_is_part_of_the_transaction_that_ends_now() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        await put_in_transaction(under_test, 5)
        request = transactional(commit_request("g", {("t", 0): 6}))
        commit = asyncio.create_task(coordinator.commit_transaction_offsets(request))
        while not coordinator._shards[0].queue._queue:  # noqa: ASYNC110  # there is no event to wait for
            await asyncio.sleep(0)
        await end(under_test)
        assert (await commit).errors == (NONE,)
        assert await shown(under_test) == (6, 6)

    run(scenario)


# --- who may commit ---------------------------------------------------------------------------------------------


async def error_of(under_test: CoordinatorUnderTest, transaction: ProducerTransaction = TRANSACTION, **who: Any) -> Any:
    """The answer to a commit in a transaction, which must have written nothing if it is an error."""
    before = under_test.log.batches_appended
    request = transactional(commit_request("g", {("t", 0): 5}, **who), transaction=transaction)
    (error,) = (await under_test.coordinator.commit_transaction_offsets(request)).errors
    assert under_test.log.batches_appended == before + (error is NONE)
    return error


@pytest.mark.rules("T34")
@pytest.mark.parametrize(
    ("answered", "expected", "expected_of_older_clients"),
    [
        (ErrorCode.INVALID_TXN_STATE, ErrorCode.TRANSACTION_ABORTABLE, ErrorCode.INVALID_TXN_STATE),
        (ErrorCode.CONCURRENT_TRANSACTIONS,) * 3,
        (ErrorCode.INVALID_PRODUCER_EPOCH,) * 3,
        (ErrorCode.INVALID_PRODUCER_ID_MAPPING,) * 3,
        (ErrorCode.NOT_ENOUGH_REPLICAS, *(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,) * 2),
        (ErrorCode.NOT_LEADER_OR_FOLLOWER, *(ErrorCode.NOT_COORDINATOR,) * 2),
    ],
)
def test_the_coordinator_of_the_transaction_is_asked_before_the_first_offset(
    answered: ErrorCode, expected: ErrorCode, expected_of_older_clients: ErrorCode
) -> None:
    asked: list[Any] = []

    async def result(*question: Any) -> ErrorCode:
        asked.append(question)
        return answered

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        consent = under_test.log.verifier
        under_test.log.verifier = result
        older = ProducerTransaction("id", adds_partitions=False, knows_abortable=False)
        assert await error_of(under_test) is expected
        assert await error_of(under_test, older) is expected_of_older_clients
        assert asked == [(each, ProducerId(7), ProducerEpoch(0)) for each in (TRANSACTION, older)]
        assert await under_test.coordinator.list_groups((), ()) == (NONE, [])
        under_test.log.verifier = consent
        assert await error_of(under_test) is NONE
        under_test.log.verifier = result
        assert await error_of(under_test) is NONE  # the log shows that the transaction is open

    run(scenario)


@pytest.mark.rules("T34")
def test_nothing_is_written_if_the_transaction_ends_while_its_coordinator_is_asked() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        async def slow(*_: Any) -> ErrorCode:
            await end(under_test, commits=False)
            return NONE

        under_test.log.verifier = slow
        request = transactional(commit_request("g", {("t", 0): 5}))
        result = await under_test.coordinator.commit_transaction_offsets(request)
        assert result.errors == (ErrorCode.INVALID_PRODUCER_EPOCH,)
        assert await shown(under_test) == (None, None)

    run(scenario)


def test_a_commit_that_waits_for_verification_is_refused_when_the_leadership_ends() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        async def never(*_: Any) -> ErrorCode:
            await asyncio.Event().wait()
            return NONE

        under_test.log.verifier = never
        request = transactional(commit_request("g", {("t", 0): 5}))
        commit = asyncio.create_task(under_test.coordinator.commit_transaction_offsets(request))
        await asyncio.sleep(0.1)
        under_test.log.elect(2)
        await under_test.metadata()
        assert (await commit).errors == (ErrorCode.NOT_COORDINATOR,)

    run(scenario, brokers=(1, 2))


def test_members_of_an_earlier_generation_are_refused() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        stale = ErrorCode.ILLEGAL_GENERATION
        assert await error_of(under_test, generation=3, member_id="m") is stale  # there is no such group
        member_id, generation = await under_test.joined("g")
        assert await error_of(under_test, generation=generation, member_id=member_id) is NONE
        assert await error_of(under_test, generation=generation - 1, member_id=member_id) is stale
        assert await error_of(under_test, generation=generation, member_id="other") is ErrorCode.UNKNOWN_MEMBER_ID
        assert await error_of(under_test) is NONE  # an old client, which does not say who it is
        rebalance = asyncio.create_task(under_test.coordinator.join(join_request("g")))
        await asyncio.sleep(0.1)
        assert await error_of(under_test, generation=generation, member_id=member_id) is NONE
        rebalance.cancel()

    run(scenario)


def test_members_of_an_earlier_epoch_are_refused_in_groups_of_kip_848() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        heartbeat = under_test.coordinator.consumer_group_heartbeat
        joined = await heartbeat(consumer_groups.join_request("m", "t"))
        epoch = joined.member_epoch
        assert await error_of(under_test, generation=epoch, member_id="m") is NONE
        assert await error_of(under_test, generation=epoch + 1, member_id="m") is ErrorCode.ILLEGAL_GENERATION
        newer = {"generation": epoch + 1, "member_id": "m", "understands_member_epochs": True}  # KIP-1319
        assert await error_of(under_test, **newer) is ErrorCode.STALE_MEMBER_EPOCH
        assert await error_of(under_test, generation=epoch, member_id="other") is ErrorCode.UNKNOWN_MEMBER_ID
        assert await error_of(under_test) is NONE
        await heartbeat(consumer_groups.heartbeat_request("m", -1))
        assert await error_of(under_test, generation=epoch, member_id="m") is ErrorCode.UNKNOWN_MEMBER_ID

    run(scenario)


def test_a_commit_in_a_transaction_is_no_sign_of_life_of_the_consumer() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        member_id, generation = await under_test.joined("g", session_timeout_ms=10_000)
        await asyncio.sleep(6)
        assert await error_of(under_test, generation=generation, member_id=member_id) is NONE
        await asyncio.sleep(6)
        assert await error_of(under_test, generation=generation, member_id=member_id) is ErrorCode.UNKNOWN_MEMBER_ID
        left = await under_test.coordinator.leave(LeaveRequest("g", (LeavingMember(member_id, None),)))
        assert [error for _, error in left.members] == [ErrorCode.UNKNOWN_MEMBER_ID]

    run(scenario)


def test_what_a_commit_in_a_transaction_must_not_name() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        commit = under_test.coordinator.commit_transaction_offsets
        named = commit_request("g", {("gone", 0): 1, ("t", 0): 2, ("t", 8): 3})
        unknown = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert (await commit(transactional(named))).errors == (unknown, NONE, unknown)
        invalid = ErrorCode.INVALID_REQUEST
        for producer_id, epoch in ((-1, 0), (7, -1), (7, 2**15)):
            assert (await commit(transactional(named, producer_id, epoch))).errors == (invalid,) * 3
        without_group = commit_request("", {("t", 0): 1})
        assert (await commit(transactional(without_group))).errors == (ErrorCode.INVALID_GROUP_ID,)

    run(scenario)
