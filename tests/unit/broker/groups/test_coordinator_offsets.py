"""Offsets through the coordinator: commit, fetch, deletion and expiry, and when each may be answered (rule 21)."""

import asyncio
import struct
from collections.abc import Callable, Coroutine
from dataclasses import replace
from typing import Any

import pytest
from harness import consumer_groups
from harness.coordinator import (
    KEEPS_A_WEEK,
    CoordinatorUnderTest,
    commit_request,
    end_marker,
    fetch_request,
    join_request,
    transactional,
)
from harness.replicated_state_log import Batch
from harness.virtual_loop import run_virtual
from klamm.broker.coordination.effects import StateRecord
from klamm.broker.groups import offsets as shard_offsets
from klamm.broker.groups.group_config import ConsumerGroupConfig, GroupConfig
from klamm.broker.groups.group_request import (
    GroupState,
    LeaveRequest,
    LeavingMember,
    OffsetCommitRequest,
    OffsetFetchRequest,
)
from klamm.broker.groups.offset_removal import OffsetRemoval
from klamm.broker.groups.records import OffsetKey, OffsetValue, offset_record
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import LeaderEpoch, Offset, TopicId

NONE = ErrorCode.NONE
DAY_MS = 24 * 3600 * 1000


def run(scenario: Callable[[CoordinatorUnderTest], Coroutine[Any, Any, None]], **options: Any) -> None:
    """Runs a scenario on a coordinator that leads its only partition."""

    async def main(loop: Any) -> None:
        async with CoordinatorUnderTest(loop, **options) as coordinator:
            await scenario(coordinator)

    run_virtual(main)


async def settled() -> None:
    """Lets all tasks run until each of them waits."""
    for _ in range(20):
        await asyncio.sleep(0)


async def committed(under_test: CoordinatorUnderTest, group: str = "g", *, stable: bool = False) -> dict[Any, Any]:
    result = await under_test.coordinator.fetch_offsets(OffsetFetchRequest(group, None, require_stable=stable))
    assert result.error is NONE
    return {(each.topic, each.partition): each.offset for each in result.offsets}


def test_a_commit_from_outside_makes_a_simple_group_and_is_fetched() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        result = await under_test.coordinator.commit_offsets(commit_request("g", {("t", 0): 5, ("t", 3): 7}))
        assert result.errors == (NONE, NONE)
        fetched = await under_test.coordinator.fetch_offsets(fetch_request("g", ("t", 3), ("t", 1)))
        assert [(each.partition, each.offset, each.metadata) for each in fetched.offsets] == [
            (3, 7, "m"),
            (1, None, ""),
        ]
        assert await committed(under_test) == {("t", 0): 5, ("t", 3): 7}
        error, groups = await under_test.coordinator.list_groups((), ())
        assert error is NONE
        assert [(group.group_id, group.state, group.protocol_type) for group in groups] == [("g", GroupState.EMPTY, "")]

    run(scenario)


def test_what_a_commit_must_not_name() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        commit = under_test.coordinator.commit_offsets
        result = await commit(commit_request("g", {("gone", 0): 1, ("t", 0): 2, ("t", 8): 3, ("t", -1): 4}))
        unknown = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert result.errors == (unknown, NONE, unknown, unknown)
        assert (await commit(commit_request("g", {("t", 0): 1}, metadata="x" * 4097))).errors == (
            ErrorCode.OFFSET_METADATA_TOO_LARGE,
        )
        assert (await commit(commit_request("g", {("t", 0): 9}, metadata="x" * 4096))).errors == (NONE,)
        assert (await commit(commit_request("x" * 40_000, {("t", 0): 9}))).errors == (ErrorCode.INVALID_GROUP_ID,)
        assert (await commit(commit_request("", {("t", 0): 9}))).errors == (NONE,)
        assert (await commit(commit_request("g", {}))).errors == ()

    run(scenario)


@pytest.mark.parametrize(
    ("understands", "error"), [(False, ErrorCode.ILLEGAL_GENERATION), (True, ErrorCode.GROUP_ID_NOT_FOUND)]
)
def test_a_member_of_an_unknown_group_cannot_commit(understands: bool, error: ErrorCode) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        request = commit_request("g", {("t", 0): 1}, generation=3, member_id="m", understands_member_epochs=understands)
        assert (await under_test.coordinator.commit_offsets(request)).errors == (error,)
        assert await under_test.coordinator.list_groups((), ()) == (NONE, [])

    run(scenario)


@pytest.mark.rules("21")
def test_a_commit_counts_for_the_current_generation_and_member_alone() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        member_id, generation = await under_test.joined("g")
        commit = under_test.coordinator.commit_offsets

        async def error_of(**options: Any) -> ErrorCode:
            error: ErrorCode = (await commit(commit_request("g", {("t", 0): 5}, **options))).errors[0]
            return error

        assert await error_of(generation=generation, member_id=member_id) is NONE
        assert await error_of(generation=generation - 1, member_id=member_id) is ErrorCode.ILLEGAL_GENERATION
        assert await error_of(generation=generation + 1, member_id=member_id) is ErrorCode.ILLEGAL_GENERATION
        assert await error_of(generation=generation, member_id="other") is ErrorCode.UNKNOWN_MEMBER_ID
        assert await error_of() is ErrorCode.UNKNOWN_MEMBER_ID
        assert under_test.log.batches_appended == 2  # the assignment and the one valid commit

    run(scenario)


def test_commits_of_one_moment_are_one_batch_in_their_order() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        commit = under_test.coordinator.commit_offsets
        results = await asyncio.gather(*(commit(commit_request("g", {("t", 0): offset})) for offset in range(50)))
        assert all(result.errors == (NONE,) for result in results)
        assert under_test.log.batches_appended == 1
        assert await committed(under_test) == {("t", 0): 49}

    run(scenario)


def test_a_commit_that_no_batch_can_hold_fails_alone() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        under_test.log.max_batch_bytes = 3_000
        commit = under_test.coordinator.commit_offsets
        small, large, after = await asyncio.gather(
            commit(commit_request("a", {("t", 0): 1})),
            commit(commit_request("b", {("t", 0): 1, ("t", 1): 1}, metadata="x" * 2_000)),
            commit(commit_request("c", {("t", 0): 1})),
        )
        assert small.errors == after.errors == (NONE,)
        assert large.errors == (ErrorCode.INVALID_COMMIT_OFFSET_SIZE,) * 2
        assert await committed(under_test, "b") == {}
        _, groups = await under_test.coordinator.list_groups((), ())
        assert {group.group_id for group in groups} == {"a", "c"}  # nothing is left of the failed one

    run(scenario)


def test_a_commit_that_no_batch_can_hold_is_given_up_soon(monkeypatch: pytest.MonkeyPatch) -> None:
    """A request of 2 MB may name a partition a hundred thousand times, which would block the event loop for seconds."""
    made = []

    def counted(key: bytes, value: bytes, account: str) -> StateRecord:
        made.append(key)
        return StateRecord(key, value, account)

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        monkeypatch.setattr(shard_offsets, "StateRecord", counted)
        under_test.log.max_batch_bytes = 3_000
        request = commit_request("g", {("t", 0): 1})
        result = await under_test.coordinator.commit_offsets(replace(request, offsets=request.offsets * 10_000))
        assert result.errors == (ErrorCode.INVALID_COMMIT_OFFSET_SIZE,) * 10_000
        assert 10 < len(made) < 100

    run(scenario)


@pytest.mark.parametrize(
    ("of_append", "expected"),
    [
        (ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.COORDINATOR_NOT_AVAILABLE),
        (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.COORDINATOR_NOT_AVAILABLE),
        (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.NOT_COORDINATOR),
        (ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.NOT_COORDINATOR),
        (ErrorCode.KAFKA_STORAGE_ERROR, ErrorCode.NOT_COORDINATOR),
        (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.INVALID_COMMIT_OFFSET_SIZE),
    ],
)
def test_errors_of_the_log_in_the_words_of_a_coordinator(of_append: ErrorCode, expected: ErrorCode) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        under_test.log.append_errors.append(of_append)
        result = await under_test.coordinator.commit_offsets(commit_request("g", {("t", 0): 5}))
        assert result.errors == (expected,)
        assert await committed(under_test) == {}

    run(scenario)


@pytest.mark.rules("21")
def test_a_commit_is_neither_acked_nor_shown_before_the_replicas_have_it() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        assert (await coordinator.commit_offsets(commit_request("g", {("t", 0): 1}))).errors == (NONE,)
        under_test.log.auto = False
        commit = asyncio.create_task(coordinator.commit_offsets(commit_request("g", {("t", 0): 2})))
        await settled()
        assert not commit.done()
        assert await committed(under_test) == {("t", 0): 1}
        stable = asyncio.create_task(committed(under_test, stable=True))
        await settled()
        assert not stable.done()
        under_test.log.replicate()
        assert (await commit).errors == (NONE,)
        assert await stable == {("t", 0): 2}
        assert await committed(under_test) == {("t", 0): 2}

    run(scenario, brokers=(1, 2, 3))


@pytest.mark.rules("21")
def test_a_commit_whose_outcome_is_unknown_is_never_acked_and_may_still_appear() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        under_test.log.auto = False
        commit = asyncio.create_task(coordinator.commit_offsets(commit_request("g", {("t", 0): 2})))
        await settled()
        under_test.log.time_out(1)
        assert (await commit).errors == (ErrorCode.COORDINATOR_NOT_AVAILABLE,)
        assert await committed(under_test) == {}
        under_test.log.replicate()
        assert await committed(under_test) == {("t", 0): 2}

    run(scenario, brokers=(1, 2, 3))


@pytest.mark.rules("21")
def test_a_commit_is_seen_whatever_becomes_of_its_group_while_it_waits_for_its_turn() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        first = asyncio.create_task(coordinator.commit_offsets(commit_request("g", {("t", 0): 5})))
        refused = commit_request("g", {("t", 0): 6}, generation=3, member_id="m")
        second = asyncio.create_task(coordinator.commit_offsets(refused))  # refused: it writes nothing
        assert (await first).errors == (NONE,)
        assert (await second).errors == (ErrorCode.UNKNOWN_MEMBER_ID,)
        assert await committed(under_test) == {("t", 0): 5}
        _, groups = await coordinator.list_groups((), ())
        assert [group.group_id for group in groups] == ["g"]

    run(scenario)


@pytest.mark.rules("21")
def test_a_commit_that_waits_for_its_turn_keeps_its_group_from_expiring() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        member_id, _ = await under_test.joined("g")
        await coordinator.leave(LeaveRequest("g", (LeavingMember(member_id, None),)))
        shard = coordinator._shards[0]
        commit = asyncio.create_task(coordinator.commit_offsets(commit_request("g", {("t", 0): 5})))
        expiry = asyncio.create_task(OffsetRemoval(shard).expire())  # in the same iteration of the event loop
        await expiry
        assert (await commit).errors == (NONE,)
        assert await committed(under_test) == {("t", 0): 5}

    run(scenario)


def test_commits_do_not_pile_up_where_nobody_fetches() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        offsets = under_test.coordinator._shards[0].offsets
        for offset in range(5):
            await under_test.coordinator.commit_offsets(commit_request("g", {("t", 0): offset}))
            assert offsets.pending_end_offset("g") is None
        assert len(offsets) == 1

    run(scenario)


def test_a_stable_fetch_gives_up_in_words_that_old_consumers_know() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        under_test.log.auto = False
        commit = asyncio.create_task(coordinator.commit_offsets(commit_request("g", {("t", 0): 2})))
        await settled()
        result = await coordinator.fetch_offsets(OffsetFetchRequest("g", None, require_stable=True))
        assert result.error is ErrorCode.NOT_COORDINATOR
        under_test.log.replicate()
        await commit

    run(scenario, brokers=(1, 2, 3))


def test_offset_delete_spares_what_the_group_reads() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        assert (await coordinator.delete_offsets("g", [("t", 0)])).error is ErrorCode.GROUP_ID_NOT_FOUND
        assert (await coordinator.delete_offsets("", [("t", 0)])).error is ErrorCode.INVALID_GROUP_ID
        member_id, generation = await under_test.joined("g", topics=("t",))
        request = commit_request(
            "g", {("t", 0): 1, ("u", 0): 2, ("u", 1): 3}, generation=generation, member_id=member_id
        )
        await coordinator.commit_offsets(request)
        result = await coordinator.delete_offsets("g", [("t", 0), ("u", 0), ("gone", 0), ("u", 7)])
        unknown = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert result.errors == (ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC, NONE, unknown, unknown)
        assert await committed(under_test) == {("t", 0): 1, ("u", 1): 3}
        await under_test.failover()
        assert await committed(under_test) == {("t", 0): 1, ("u", 1): 3}

    run(scenario, topics={"t": 8, "u": 2})


def test_deleted_groups_are_gone_with_their_offsets_for_good() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        await coordinator.commit_offsets(commit_request("simple", {("t", 0): 1}))
        member_id, _ = await under_test.joined("busy")
        results = await coordinator.delete_groups(["simple", "busy", "unknown"])
        assert results == [NONE, ErrorCode.NON_EMPTY_GROUP, ErrorCode.GROUP_ID_NOT_FOUND]
        left = await coordinator.leave(LeaveRequest("busy", (LeavingMember(member_id, None),)))
        assert left.error is NONE
        assert await coordinator.delete_groups(["busy"]) == [NONE]
        assert await committed(under_test, "simple") == {}
        await under_test.failover()
        assert await coordinator.list_groups((), ()) == (NONE, [])

    run(scenario)


def test_a_group_with_many_offsets_is_deleted_in_pieces_or_stays() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        wanted = {("t", number): number for number in range(4_000)}
        assert set((await coordinator.commit_offsets(commit_request("g", wanted))).errors) == {NONE}
        under_test.log.append_errors += [ErrorCode.NOT_ENOUGH_REPLICAS]
        assert await coordinator.delete_groups(["g"]) == [ErrorCode.COORDINATOR_NOT_AVAILABLE]
        assert await committed(under_test) == wanted
        before = under_test.log.batches_appended
        assert await coordinator.delete_groups(["g"]) == [NONE]
        assert under_test.log.batches_appended - before > 2
        assert await committed(under_test) == {}

    run(scenario, topics={"t": 4_000})


def test_a_group_is_deleted_although_its_tombstones_exceed_a_mebibyte() -> None:
    group_id = "g" * 2_000  # each tombstone repeats it, so few offsets are enough

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        for first in range(0, 600, 100):
            offsets = {("t", number): 1 for number in range(first, first + 100)}
            assert set((await coordinator.commit_offsets(commit_request(group_id, offsets))).errors) == {NONE}
        assert await coordinator.delete_groups([group_id]) == [NONE]
        await under_test.failover()
        assert await coordinator.list_groups((), ()) == (NONE, [])

    run(scenario, topics={"t": 600})


def test_offsets_of_a_simple_group_expire_each_after_its_own_commit() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        await coordinator.commit_offsets(commit_request("g", {("t", 0): 1}))
        await asyncio.sleep(3600)
        await coordinator.commit_offsets(commit_request("g", {("t", 1): 1}))
        await asyncio.sleep(7 * 24 * 3600 - 3600 + 600)
        assert await committed(under_test) == {("t", 1): 1}
        await asyncio.sleep(3600)
        assert await committed(under_test) == {}
        assert await coordinator.list_groups((), ()) == (NONE, [])
        await under_test.failover()
        assert await committed(under_test) == {}

    run(scenario)


def test_the_offsets_that_mark_retried_dead_letters_do_not_expire() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        for group in ("mailers", "klamm-sent-back.mailers"):
            await under_test.coordinator.commit_offsets(commit_request(group, {("t", 0): 1}))
        await asyncio.sleep(8 * 24 * 3600)
        assert await committed(under_test, "mailers") == {}
        assert await committed(under_test, "klamm-sent-back.mailers") == {("t", 0): 1}

    run(scenario)


def test_offsets_of_an_empty_group_expire_together_once_it_is_empty_long_enough() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        member_id, generation = await under_test.joined("g", session_timeout_ms=1_800_000)
        request = commit_request("g", {("t", 0): 1, ("t", 1): 2}, generation=generation, member_id=member_id)
        await coordinator.commit_offsets(request)
        for _ in range(9 * 24 * 3):  # nine days in which it stays active
            await asyncio.sleep(1200)
            assert under_test.heartbeat("g", member_id, generation) is NONE
        assert await committed(under_test) == {("t", 0): 1, ("t", 1): 2}
        await coordinator.leave(LeaveRequest("g", (LeavingMember(member_id, None),)))
        await asyncio.sleep(7 * 24 * 3600 - 600)
        assert len(await committed(under_test)) == 2
        await asyncio.sleep(1300)
        assert await committed(under_test) == {}
        assert await coordinator.list_groups((), ()) == (NONE, [])

    run(scenario)


def test_offsets_of_a_consumer_group_expire_once_it_is_empty_long_enough_whoever_coordinates_it() -> None:
    """Its last commit is older than the retention time when its member leaves."""

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        joined = await coordinator.consumer_group_heartbeat(consumer_groups.join_request("m", "t"))
        request = commit_request(
            "g", {("t", 0): 1}, generation=joined.member_epoch, member_id="m", understands_member_epochs=True
        )
        assert (await coordinator.commit_offsets(request)).errors == (NONE,)
        for _ in range(8 * 24 * 3):  # eight days in which it only sends heartbeats
            await asyncio.sleep(1200)
            result = await coordinator.consumer_group_heartbeat(consumer_groups.heartbeat_request("m", 2))
            assert result.error is NONE
        await coordinator.consumer_group_heartbeat(consumer_groups.heartbeat_request("m", -1))
        await asyncio.sleep(3 * 24 * 3600)
        await under_test.failover()
        await asyncio.sleep(4 * 24 * 3600 - 600)
        assert await committed(under_test) == {("t", 0): 1}
        await asyncio.sleep(1300)
        assert await committed(under_test) == {}
        assert await coordinator.list_groups((), ()) == (NONE, [])

    run(scenario, config=replace(KEEPS_A_WEEK, consumer=ConsumerGroupConfig(session_timeout_ms=1_800_000)))


@pytest.mark.parametrize("member_id", ["", "stale"])
def test_a_classic_consumer_that_never_finishes_to_join_keeps_the_offsets_of_an_empty_consumer_group(
    member_id: str,
) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        joined = await coordinator.consumer_group_heartbeat(consumer_groups.join_request("m", "t"))
        request = commit_request(
            "g", {("t", 0): 1}, generation=joined.member_epoch, member_id="m", understands_member_epochs=True
        )
        assert (await coordinator.commit_offsets(request)).errors == (NONE,)
        for _ in range(8 * 24 * 3):
            await asyncio.sleep(1200)
            await coordinator.consumer_group_heartbeat(consumer_groups.heartbeat_request("m", 2))
        await coordinator.consumer_group_heartbeat(consumer_groups.heartbeat_request("m", -1))
        await asyncio.sleep(3 * 24 * 3600)
        refused = await coordinator.join(replace(join_request("g", member_id), require_known_member_id=True))
        assert refused.error is (ErrorCode.UNKNOWN_MEMBER_ID if member_id else ErrorCode.MEMBER_ID_REQUIRED)
        await asyncio.sleep(1300)
        assert await committed(under_test) == {("t", 0): 1}
        await under_test.failover()
        await asyncio.sleep(4 * 24 * 3600 - 1900)
        assert await committed(under_test) == {("t", 0): 1}
        await asyncio.sleep(1300)
        assert await committed(under_test) == {}
        assert await coordinator.list_groups((), ()) == (NONE, [])

    run(scenario, config=replace(KEEPS_A_WEEK, consumer=ConsumerGroupConfig(session_timeout_ms=1_800_000)))


def test_an_offset_committed_after_the_group_became_empty_has_the_whole_retention_time() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        member_id, generation = await under_test.joined("g")
        request = commit_request("g", {("t", 0): 1, ("t", 1): 1}, generation=generation, member_id=member_id)
        await coordinator.commit_offsets(request)
        await coordinator.leave(LeaveRequest("g", (LeavingMember(member_id, None),)))
        await asyncio.sleep(6 * 24 * 3600)
        await coordinator.commit_offsets(commit_request("g", {("t", 0): 0}))  # an operator resets it
        await asyncio.sleep(24 * 3600 + 600)
        assert await committed(under_test) == {("t", 0): 0}
        await asyncio.sleep(6 * 24 * 3600)
        assert await committed(under_test) == {}

    run(scenario)


def test_an_expiry_time_of_its_own_counts_instead_of_the_retention() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        expires_ms = under_test.clock.wall_ms() + 3_000_000
        request = commit_request("g", {("t", 0): 1}, expire_timestamp_ms=expires_ms)
        await under_test.coordinator.commit_offsets(request)
        await under_test.failover()
        await asyncio.sleep(2_400)
        assert await committed(under_test) == {("t", 0): 1}
        await asyncio.sleep(1_300)
        assert await committed(under_test) == {}

    run(scenario)


@pytest.mark.rules("28")
def test_a_jump_of_the_clock_moves_expiry_alone() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        await under_test.coordinator.commit_offsets(commit_request("g", {("t", 0): 1}))
        under_test.clock.wall_offset_ms -= 30 * DAY_MS
        await asyncio.sleep(700)
        await under_test.coordinator.commit_offsets(commit_request("g", {("t", 0): 2}))
        assert await committed(under_test) == {("t", 0): 2}
        under_test.clock.wall_offset_ms += 60 * DAY_MS
        await asyncio.sleep(700)
        assert await committed(under_test) == {}

    run(scenario)


async def create_again(under_test: CoordinatorUnderTest, first_epoch: int) -> None:
    """Replaces the topic t with a new one."""
    under_test.log.first_leader_epoch = first_epoch
    await under_test.metadata({"t": 3}, {"t": TopicId(int=100 + first_epoch)})


async def join_as(under_test: CoordinatorUnderTest, protocol: str | None) -> dict[str, Any]:
    """Joins the group g, unless there is no protocol. Returns the sender's arguments for `commit_request`."""
    if protocol is None:
        return {}
    if protocol == "classic":
        member_id, generation = await under_test.joined("g", session_timeout_ms=600_000)
        return {"member_id": member_id, "generation": generation}
    joined = await under_test.coordinator.consumer_group_heartbeat(consumer_groups.join_request("m", "t"))
    return {"member_id": joined.member_id, "generation": joined.member_epoch, "understands_member_epochs": True}


async def commit_5(
    under_test: CoordinatorUnderTest, sender: dict[str, Any], epoch: int, in_transaction: bool = False
) -> ErrorCode:
    """Commits offset 5 of t-0 with this leader epoch, and returns the error."""
    request = read_in_epoch(commit_request("g", {("t", 0): 5}, **sender), epoch)
    if in_transaction:
        result = await under_test.coordinator.commit_transaction_offsets(transactional(request))
        assert await under_test.coordinator.end_transaction(0, end_marker(), 2) is NONE
    else:
        result = await under_test.coordinator.commit_offsets(request)
    return result.errors[0]


@pytest.mark.rules("21")
@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("protocol", ["classic", "consumer", None])
@pytest.mark.parametrize(("epoch", "stored_epoch"), [(0, None), (2, 2), (3, 3), (99, None)])
def test_a_commit_is_stored_if_its_sender_was_no_member_when_the_topic_was_deleted(
    epoch: int, stored_epoch: int | None, protocol: str | None, in_transaction: bool
) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        await create_again(under_test, first_epoch=3)
        sender = await join_as(under_test, protocol)
        for topics in ({"t": 3, "other": 1}, {"t": 3}):  # the deletion of another topic changes nothing
            await under_test.metadata(topics, {"t": under_test.image.topics["t"].topic_id})
        assert await commit_5(under_test, sender, epoch, in_transaction) is NONE
        (fetched,) = (await under_test.coordinator.fetch_offsets(fetch_request("g", ("t", 0)))).offsets
        assert (fetched.offset, fetched.leader_epoch) == (5, stored_epoch)

    run(scenario)


@pytest.mark.rules("21")
@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("protocol", ["classic", "consumer"])
@pytest.mark.parametrize("epoch", [0, 2])
def test_an_offset_of_a_deleted_topic_gets_an_error(epoch: int, protocol: str, in_transaction: bool) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        member = await join_as(under_test, protocol)
        await create_again(under_test, first_epoch=3)
        expected = ErrorCode.ILLEGAL_GENERATION if in_transaction else ErrorCode.OFFSET_OUT_OF_RANGE
        assert await commit_5(under_test, member, epoch, in_transaction) is expected
        assert await committed(under_test) == {}
        assert await commit_5(under_test, member, epoch=3) is NONE
        assert await committed(under_test) == {("t", 0): 5}

    run(scenario)


@pytest.mark.parametrize("epoch", [0, 2])
def test_a_leader_epoch_that_the_deleted_topic_never_had_is_stored_as_unknown(epoch: int) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        await create_again(under_test, first_epoch=3)
        member = await join_as(under_test, "classic")
        await create_again(under_test, first_epoch=5)
        assert await commit_5(under_test, member, epoch) is NONE
        (fetched,) = (await under_test.coordinator.fetch_offsets(fetch_request("g", ("t", 0)))).offsets
        assert (fetched.offset, fetched.leader_epoch) == (5, None)

    run(scenario)


@pytest.mark.parametrize("epoch", [0, 2])
def test_an_offset_is_refused_after_its_topic_was_replaced_twice(epoch: int) -> None:
    """That happens if a client creates the topic by using it, and the operator deletes it again."""

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        member = await join_as(under_test, "classic")
        await create_again(under_test, first_epoch=3)
        await create_again(under_test, first_epoch=5)
        assert await commit_5(under_test, member, epoch) is ErrorCode.OFFSET_OUT_OF_RANGE
        assert await committed(under_test) == {}

    run(scenario)


def test_only_the_latest_deletions_are_remembered(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        member = await join_as(under_test, "classic")
        await create_again(under_test, first_epoch=3)
        await asyncio.sleep(400)
        assert await commit_5(under_test, member, epoch=2) is ErrorCode.OFFSET_OUT_OF_RANGE
        for topics in ({"t": 3, "other": 1}, {"t": 3}):
            await under_test.metadata(topics, {"t": under_test.image.topics["t"].topic_id})
        assert await commit_5(under_test, member, epoch=2) is NONE
        # The epoch stays, so that the next consumer notices the new topic instead of skipping its first records.
        (fetched,) = (await under_test.coordinator.fetch_offsets(fetch_request("g", ("t", 0)))).offsets
        assert (fetched.offset, fetched.leader_epoch) == (5, 2)

    monkeypatch.setattr("klamm.broker.groups.commit_topics.DELETIONS_MAX", 1)
    run(scenario)


def test_a_commit_by_name_for_a_topic_that_was_created_again_does_not_count_for_the_new_one() -> None:
    """The consumer has not noticed yet. The leader epoch of the last record that it read is that of the old topic."""

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        member = await join_as(under_test, "classic")
        await create_again(under_test, first_epoch=3)
        request = commit_request("g", {("t", 0): 100, ("t", 1): 5, ("t", 2): 7, ("t", 3): 1}, **member)
        epochs = (LeaderEpoch(2), LeaderEpoch(3), None, None)
        offsets = (offset._replace(leader_epoch=epoch) for offset, epoch in zip(request.offsets, epochs, strict=True))
        result = await under_test.coordinator.commit_offsets(replace(request, offsets=tuple(offsets)))
        assert result.errors == (ErrorCode.OFFSET_OUT_OF_RANGE, NONE, NONE, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        assert await committed(under_test) == {("t", 1): 5, ("t", 2): 7}

    run(scenario)


def read_in_epoch(request: OffsetCommitRequest, epoch: int) -> OffsetCommitRequest:
    """As a consumer commits that has read its last record in this leader epoch."""
    leader_epoch = LeaderEpoch(epoch)
    return replace(request, offsets=tuple(offset._replace(leader_epoch=leader_epoch) for offset in request.offsets))


@pytest.mark.parametrize("delay_s", [0.05, None])
def test_a_commit_for_a_new_topic_is_kept_though_the_coordinator_knows_only_the_old_one_of_the_name(
    delay_s: float | None,
) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        async def learn_of_topic() -> None:
            under_test.log.first_leader_epoch = 3
            await under_test.metadata(topic_ids={"t": TopicId(int=77)})

        under_test.on_command = learn_of_topic
        request = read_in_epoch(commit_request("g", {("t", 0): 5}), 3)
        commit = asyncio.create_task(under_test.coordinator.commit_offsets(request))
        if delay_s is not None:
            await asyncio.sleep(delay_s)
            await learn_of_topic()
        assert (await commit).errors == (NONE,)
        assert await committed(under_test) == {("t", 0): 5}
        assert len(under_test.commands) == (delay_s is None)  # it asks only if the metadata do not arrive in time

    run(scenario)


def test_commits_with_a_leader_epoch_that_nobody_knows_count_once_the_controllers_have_said_so() -> None:
    """A tool has copied the offsets from another cluster."""

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        commit = under_test.coordinator.commit_offsets
        requests = [read_in_epoch(commit_request("g", {("t", number): 5}), 99) for number in range(8)]
        under_test.command_error = ErrorCode.REQUEST_TIMED_OUT
        for result in await asyncio.gather(*map(commit, requests)):
            assert result.errors == (ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,)
        under_test.command_error = NONE
        for result in await asyncio.gather(*map(commit, requests)):
            assert result.errors == (NONE,)
        assert await committed(under_test) == {("t", number): 5 for number in range(8)}
        assert len(under_test.commands) == 2 * 2  # one question for the first, and one for all others

    run(scenario)


def with_epoch_0(request: OffsetCommitRequest) -> OffsetCommitRequest:
    return read_in_epoch(request, 0)


@pytest.mark.parametrize("is_member", [False, True])
def test_leader_epoch_0_means_unknown_in_a_topic_that_began_later(is_member: bool) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        member: dict[str, Any] = {}
        if is_member:
            member["member_id"], member["generation"] = await under_test.joined("g")
        for first_epoch in (0, 3):
            under_test.log.first_leader_epoch = first_epoch
            await under_test.metadata(topics={"t": 3})
            request = with_epoch_0(commit_request("g", {("t", 0): 100 + first_epoch, ("t", 3): 1}, **member))
            result = await under_test.coordinator.commit_offsets(request)
            assert result.errors == (NONE, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
            (fetched,) = (await under_test.coordinator.fetch_offsets(fetch_request("g", ("t", 0)))).offsets
            assert (fetched.offset, fetched.leader_epoch) == (100 + first_epoch, None if first_epoch else 0)

    run(scenario)


def test_leader_epoch_0_of_a_member_means_a_topic_of_the_name_that_was_deleted_just_now(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """A consumer of the first topic has not noticed yet. A tool that sets the offsets of the new one has."""

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        member_id, generation = await under_test.joined("g", session_timeout_ms=600_000)
        under_test.log.first_leader_epoch = 3
        await under_test.metadata(topic_ids={"t": TopicId(int=77)})
        request = with_epoch_0(commit_request("g", {("t", 0): 1000}, generation=generation, member_id=member_id))
        assert (await coordinator.commit_offsets(request)).errors == (ErrorCode.OFFSET_OUT_OF_RANGE,)
        assert await committed(under_test) == {}
        assert "commit_for_deleted_topic_refused group=g" in caplog.text
        assert (await coordinator.commit_offsets(with_epoch_0(commit_request("tool", {("t", 0): 5})))).errors == (NONE,)
        assert await committed(under_test, "tool") == {("t", 0): 5}
        await asyncio.sleep(300)
        assert (await coordinator.commit_offsets(request)).errors == (NONE,)
        assert await committed(under_test) == {("t", 0): 1000}

    caplog.set_level("INFO")
    run(scenario)


def test_offsets_of_a_deleted_topic_go_at_once_and_after_a_failover() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        await coordinator.commit_offsets(commit_request("g", {("t", 0): 1, ("u", 0): 2}))
        await under_test.metadata(topics={"t": 8, "u": 2}, topic_ids={"u": TopicId(int=77)})  # created again
        assert await committed(under_test) == {("t", 0): 1}
        await coordinator.commit_offsets(commit_request("g", {("u", 1): 5}))
        await under_test.failover(topics={"t": 8})  # deleted while there was no coordinator
        assert await committed(under_test) == {("t", 0): 1}
        await under_test.failover(topics={"t": 8, "u": 2})
        assert await committed(under_test) == {("t", 0): 1}

    run(scenario, topics={"t": 8, "u": 2})


def test_the_tombstones_of_a_deleted_topic_are_written_group_by_group_once_others_had_their_turn() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        log = under_test.log
        for group in ("a", "b", "c"):
            await under_test.coordinator.commit_offsets(commit_request(group, {("t", 0): 1, ("u", 0): 2, ("u", 1): 3}))
        before = log.batches_appended
        await under_test.metadata(topics={"t": 8})
        assert log.batches_appended == before
        assert await committed(under_test, "a") == {("t", 0): 1}
        await settled()
        assert [len(batch.records) for batch in log.replicas[1].batches[before:]] == [2, 2, 2]
        under_test.log.elect(1)
        await under_test.metadata(topics={"t": 8})
        await under_test.loaded()
        await settled()
        assert log.batches_appended == before + 3  # a new coordinator finds nothing left to do

    run(scenario, topics={"t": 8, "u": 2})


def test_the_last_of_an_offsets_records_counts_that_can_be_read() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        def record(partition: int, offset: int | None, *, version: int = 1) -> StateRecord:
            value = None if offset is None else OffsetValue(Offset(offset), None, "", under_test.clock.wall_ms())
            made = offset_record(OffsetKey("g", "t", partition), value)
            return StateRecord(struct.pack(">h", version) + made.key[2:], made.value)

        newer = StateRecord(record(2, None).key, b"\0\5of a version from the future")
        under_test.log.replicas[1].batches += [
            Batch(0, (record(0, 1), record(1, 1), record(2, 1), record(3, 1))),
            Batch(0, (record(0, 2, version=0), record(1, None, version=0), newer, record(3, None))),
            Batch(0, (record(0, 3), record(3, 4))),
        ]
        under_test.log.replicate()
        await under_test.failover()
        assert await committed(under_test) == {("t", 0): 3, ("t", 2): 1, ("t", 3): 4}

    run(scenario)


MADE_AGAIN: Any = {"topics": {"t": 8, "u": 2}, "topic_ids": {"u": TopicId(int=77)}}


def test_a_topic_made_again_is_read_from_its_beginning_though_the_tombstones_were_refused() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        await under_test.coordinator.commit_offsets(commit_request("g", {("t", 0): 1, ("u", 0): 1000}))
        under_test.log.append_errors.append(ErrorCode.NOT_ENOUGH_REPLICAS)
        await under_test.metadata(topics={"t": 8})
        await settled()
        assert under_test.log.append_errors == []
        await under_test.metadata(**MADE_AGAIN)
        assert await committed(under_test) == await committed(under_test, stable=True) == {("t", 0): 1}
        fetched = await under_test.coordinator.fetch_offsets(fetch_request("g", ("u", 0)))
        assert [each.offset for each in fetched.offsets] == [None]
        before = under_test.log.batches_appended
        await asyncio.sleep(601)
        assert under_test.log.batches_appended == before + 1  # the next expiry writes them
        await asyncio.sleep(601)
        assert under_test.log.batches_appended == before + 1

    run(scenario, topics={"t": 8, "u": 2})


def test_a_topic_made_again_while_nobody_coordinates_is_read_from_its_beginning() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        await under_test.coordinator.commit_offsets(commit_request("g", {("t", 0): 1, ("u", 0): 1000}))
        under_test.log.elect(1)
        await under_test.metadata(**MADE_AGAIN)
        under_test.log.replicate()
        await under_test.loaded()
        assert await committed(under_test) == {("t", 0): 1}
        await under_test.coordinator.commit_offsets(commit_request("g", {("u", 1): 5}))
        under_test.log.elect(1)
        await under_test.metadata(**MADE_AGAIN)
        await under_test.loaded()
        assert await committed(under_test) == {("t", 0): 1, ("u", 1): 5}

    run(scenario, topics={"t": 8, "u": 2})


def test_a_topic_made_again_while_its_offsets_are_loaded_is_read_from_its_beginning() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        log = under_test.log
        await under_test.coordinator.commit_offsets(commit_request("g", {("t", 0): 1, ("u", 0): 1000}))
        log.auto = False
        late = asyncio.create_task(under_test.coordinator.commit_offsets(commit_request("g", {("t", 0): 2})))
        await settled()
        log.elect(1)
        await under_test.metadata()
        await settled()  # everything is read, and waits for the other replica
        assert under_test.coordinator._shards[0].check() is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        await under_test.metadata(topics={"t": 8})
        await under_test.metadata(**MADE_AGAIN)
        log.replicate()
        await under_test.loaded()
        assert await committed(under_test) == {("t", 0): 2}
        assert (await late).errors == (ErrorCode.NOT_COORDINATOR,)

    run(scenario, topics={"t": 8, "u": 2}, brokers=(1, 2))


def version_3(under_test: CoordinatorUnderTest, topic: str) -> StateRecord:
    """Offset 1000 of partition 0, in the record version without topic ids."""
    value = b"\0\3" + struct.pack(">qi", 1000, -1) + b"\0\0" + struct.pack(">q", under_test.clock.wall_ms())
    return StateRecord(offset_record(OffsetKey("g", topic, 0), None).key, value)


def test_offsets_without_a_topic_id_count_for_the_topic_that_has_the_name_when_they_are_loaded() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        records = tuple(version_3(under_test, topic) for topic in ("t", "u", "gone"))
        under_test.log.replicas[1].batches.append(Batch(0, records))
        under_test.log.replicate()
        await under_test.failover()
        assert await committed(under_test) == {("t", 0): 1000, ("u", 0): 1000}
        under_test.log.append_errors.append(ErrorCode.NOT_ENOUGH_REPLICAS)
        await under_test.metadata(**MADE_AGAIN)
        assert await committed(under_test) == {("t", 0): 1000}

    run(scenario, topics={"t": 8, "u": 2})


def test_offsets_without_a_topic_id_do_not_count_for_a_topic_made_again_while_they_are_loaded() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        log = under_test.log
        log.replicas[1].batches += [Batch(0, (version_3(under_test, topic),)) for topic in ("t", "u", "t", "t", "t")]
        log.elect(1)
        await under_test.metadata()
        for _ in range(4):
            await asyncio.sleep(0)
        assert under_test.coordinator._shards[0].check() is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        await under_test.metadata(**MADE_AGAIN)
        await under_test.loaded()
        assert await committed(under_test) == {("t", 0): 1000}

    run(scenario, topics={"t": 8, "u": 2})


def test_a_commit_for_a_topic_id_is_not_taken_for_another_topic_of_the_name() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        request = commit_request("g", {("t", 0): 1, ("u", 0): 2})
        ids = [under_test.image.topics["t"].topic_id, TopicId(int=77)]
        offsets = tuple(offset._replace(topic_id=each) for offset, each in zip(request.offsets, ids, strict=True))
        result = await under_test.coordinator.commit_offsets(replace(request, offsets=offsets))
        assert result.errors == (NONE, ErrorCode.UNKNOWN_TOPIC_ID)
        assert await committed(under_test) == {("t", 0): 1}

    run(scenario, topics={"t": 8, "u": 2})


def test_a_commit_of_which_nothing_is_taken_makes_no_group() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        result = await under_test.coordinator.commit_offsets(commit_request("g", {("t", 0): 1}, metadata="x" * 5_000))
        assert result.errors == (ErrorCode.OFFSET_METADATA_TOO_LARGE,)
        assert await under_test.coordinator.list_groups((), ()) == (NONE, [])

    run(scenario)


def test_so_many_groups_and_no_more() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        for number in range(3):
            assert (await coordinator.commit_offsets(commit_request(f"g{number}", {("t", 0): 1}))).errors == (NONE,)
        full = ErrorCode.GROUP_MAX_SIZE_REACHED
        assert (await coordinator.commit_offsets(commit_request("g3", {("t", 0): 1}))).errors == (full,)
        assert (await coordinator.join(join_request("g4"))).error is full
        await coordinator.delete_groups(["g0"])
        assert (await coordinator.commit_offsets(commit_request("g3", {("t", 0): 1}))).errors == (NONE,)

    run(scenario, config=GroupConfig(max_groups=3))


def test_without_the_topic_nobody_coordinates() -> None:
    async def main(loop: Any) -> None:
        under_test = CoordinatorUnderTest(loop)
        coordinator = under_test.coordinator
        assert (await coordinator.commit_offsets(commit_request("g", {}))).errors == ()
        assert (await coordinator.fetch_offsets(fetch_request("g"))).error is ErrorCode.NOT_COORDINATOR
        assert await coordinator.list_groups((), ()) == (NONE, [])
        await coordinator.shutdown()
        assert (await coordinator.list_groups((), ()))[0] is ErrorCode.COORDINATOR_NOT_AVAILABLE

    run_virtual(main)


def test_a_coordinator_that_stops_says_so_in_words_that_old_consumers_know() -> None:
    """Java consumers up to 3.8 give up after any other error of OffsetFetch."""

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        await under_test.coordinator.commit_offsets(commit_request("g", {("t", 0): 1}))
        await under_test.coordinator.shutdown()
        result = await under_test.coordinator.fetch_offsets(fetch_request("g", ("t", 0)))
        assert result.error is ErrorCode.NOT_COORDINATOR

    run(scenario)
