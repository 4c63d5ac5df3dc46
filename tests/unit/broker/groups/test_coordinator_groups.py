"""Group members through the coordinator: loading, failover, time-outs, changes of group type, and shutdown."""

import asyncio
from collections.abc import AsyncGenerator, Callable, Coroutine
from dataclasses import replace
from typing import Any
from uuid import UUID

import pytest
from harness import consumer_groups, streams_groups
from harness.coordinator import CoordinatorUnderTest, commit_request, fetch_request, join_request, sync_request
from harness.fake_clock import FakeClock
from harness.metadata_cluster import cluster_of
from harness.replicated_state_log import OFFSETS_TOPIC_ID, Batch, FakeStateLog, ReplicatedStateLog
from harness.virtual_loop import run_virtual
from klamm.broker.coordination import state_topic
from klamm.broker.coordination.effects import StateRecord
from klamm.broker.coordination.loader import load
from klamm.broker.coordination.replay import LogRecord
from klamm.broker.coordination.shard import ShardState
from klamm.broker.coordination.state_topic import StateTopic
from klamm.broker.groups.coordinator import GroupCoordinator
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.groups.group_request import (
    ConsumerGroupHeartbeatRequest,
    GroupState,
    GroupType,
    JoinResult,
    LeaveRequest,
    LeavingMember,
    OffsetFetchRequest,
)
from klamm.broker.groups.offsets_topic import offsets_topic_config
from klamm.broker.groups.records import (
    GroupMetadata,
    MemberMetadata,
    OffsetKey,
    OffsetValue,
    group_metadata_record,
    offset_record,
)
from klamm.broker.groups.shard import GroupShard
from klamm.broker.groups.share_request import ShareHeartbeatRequest
from klamm.proto.command_pb2 import Command, CommandResponse
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import LeaderEpoch, Offset
from klamm.proto.records.transaction_marker import TransactionMarker

NONE = ErrorCode.NONE


def run(scenario: Callable[[CoordinatorUnderTest], Coroutine[Any, Any, None]], **options: Any) -> None:
    async def main(loop: Any) -> None:
        async with CoordinatorUnderTest(loop, **options) as coordinator:
            await scenario(coordinator)

    run_virtual(main)


async def settled() -> None:
    for _ in range(20):
        await asyncio.sleep(0)


def consumer_heartbeat(group_id: str, member_id: str, epoch: int, **changes: Any) -> ConsumerGroupHeartbeatRequest:
    joins = epoch == 0
    values: dict[str, Any] = {
        "group_id": group_id,
        "member_id": member_id,
        "member_epoch": epoch,
        "group_instance_id": None,
        "rack_id": None,
        "rebalance_timeout_ms": 60_000 if joins else None,
        "subscribed_topic_names": ("t",) if joins else None,
        "subscribed_topic_regex": None,
        "server_assignor": None,
        "owned_partitions": {} if joins else None,
        "client_id": "client",
        "client_host": "/127.0.0.1",
    }
    return ConsumerGroupHeartbeatRequest(**{**values, **changes})


def test_a_group_and_its_offsets_are_there_after_a_failover() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        member_id, generation = await under_test.joined("g")
        request = commit_request("g", {("t", 0): 4}, generation=generation, member_id=member_id)
        assert (await coordinator.commit_offsets(request)).errors == (NONE,)
        await under_test.failover()
        assert under_test.heartbeat("g", member_id, generation) is NONE
        (described,) = await coordinator.describe_groups(["g"])
        assert (described.state, [member.assignment for member in described.members]) == (GroupState.STABLE, [b"a"])
        fetched = await coordinator.fetch_offsets(fetch_request("g", ("t", 0)))
        assert fetched.offsets[0].offset == 4
        request = commit_request("g", {("t", 0): 5}, generation=generation, member_id=member_id)
        assert (await coordinator.commit_offsets(request)).errors == (NONE,)

    run(scenario)


def test_waiting_requests_are_refused_at_once_when_the_leadership_is_lost() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator, log = under_test.coordinator, under_test.log
        joined = await coordinator.join(join_request("g"))
        await coordinator.sync(sync_request("g", joined))
        second = asyncio.create_task(coordinator.join(join_request("g")))  # waits for the first member to join again
        await settled()
        log.auto = False
        commit = asyncio.create_task(coordinator.commit_offsets(commit_request("other", {("t", 0): 1})))
        await settled()
        stable = asyncio.create_task(coordinator.fetch_offsets(OffsetFetchRequest("other", None, require_stable=True)))
        await settled()
        assert not second.done() and not commit.done() and not stable.done()
        log.elect(2)
        coordinator.resign(log.image())
        await settled()
        assert second.result().error is ErrorCode.NOT_COORDINATOR
        assert commit.result().errors == (ErrorCode.NOT_COORDINATOR,)
        assert stable.result().error is ErrorCode.NOT_COORDINATOR
        assert under_test.heartbeat("g", joined.member_id, joined.generation_id) is ErrorCode.NOT_COORDINATOR

    run(scenario, brokers=(1, 2, 3))


@pytest.mark.mutant("commit_without_leader_epoch")
@pytest.mark.rules("21")
def test_nothing_of_an_earlier_epoch_is_acked_in_a_later_one_of_the_same_broker() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator, log = under_test.coordinator, under_test.log
        log.auto = False
        commit = asyncio.create_task(coordinator.commit_offsets(commit_request("g", {("t", 0): 1})))
        await settled()
        log.elect(1)
        await under_test.metadata()
        await settled()
        assert commit.result().errors == (ErrorCode.NOT_COORDINATOR,)
        loading = await coordinator.fetch_offsets(fetch_request("g", ("t", 0)))
        assert loading.error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        log.replicate()
        await under_test.loaded()
        fetched = await coordinator.fetch_offsets(fetch_request("g", ("t", 0)))
        assert fetched.offsets[0].offset == 1  # it was in the log, so it counts

    run(scenario, brokers=(1, 2, 3))


@pytest.mark.mutant("deposed_coordinator_tells_offsets")
@pytest.mark.rules("21")
def test_a_deposed_coordinator_tells_nothing_once_another_has_begun() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator, log = under_test.coordinator, under_test.log
        await coordinator.commit_offsets(commit_request("g", {("t", 0): 1}))
        log.auto = False
        log.elect(2)
        assert (await coordinator.fetch_offsets(fetch_request("g", ("t", 0)))).offsets[0].offset == 1
        log.tell(2)
        assert (await coordinator.fetch_offsets(fetch_request("g", ("t", 0)))).error is ErrorCode.NOT_COORDINATOR

    run(scenario, brokers=(1, 2, 3))


@pytest.mark.rules("21")
def test_nothing_loaded_is_shown_before_the_replicas_have_it() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        log = under_test.log
        member_id, generation = await under_test.joined("g")
        log.auto = False
        commit = asyncio.create_task(under_test.coordinator.commit_offsets(commit_request("other", {("t", 0): 1})))
        await settled()
        log.elect(1)
        await under_test.metadata()
        assert (await commit).errors == (ErrorCode.NOT_COORDINATOR,)
        for _ in range(5):
            await asyncio.sleep(1)
            fetched = await under_test.coordinator.fetch_offsets(fetch_request("other", ("t", 0)))
            assert fetched.error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
            # Members need not notice the failover: they count as alive.
            assert under_test.heartbeat("g", member_id, generation) is NONE
        log.replicate()
        await under_test.loaded()
        assert under_test.heartbeat("g", member_id, generation) is NONE

    run(scenario, brokers=(1, 2, 3))


def test_a_coordinator_whose_replicas_are_too_few_reads_its_log_but_once(monkeypatch: pytest.MonkeyPatch) -> None:
    read, reads = FakeStateLog.read, 0

    def counted(log: FakeStateLog, slice_bytes: int) -> Any:
        nonlocal reads
        reads += 1
        return read(log, slice_bytes)

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        nonlocal reads
        log = under_test.log
        log.auto = False
        commit = asyncio.create_task(under_test.coordinator.commit_offsets(commit_request("g", {("t", 0): 1})))
        await settled()
        log.isr = {1}
        log.elect(1)
        reads = 0
        await under_test.metadata()
        assert (await commit).errors == (ErrorCode.NOT_COORDINATOR,)
        await asyncio.sleep(600)
        log.isr = {1, 2, 3}
        log.replicate()
        await under_test.loaded()
        assert reads == 1
        fetched = await under_test.coordinator.fetch_offsets(fetch_request("g", ("t", 0)))
        assert fetched.offsets[0].offset == 1

    monkeypatch.setattr(FakeStateLog, "read", counted)
    run(scenario, log=ReplicatedStateLog((1, 2, 3), min_isr=2))


def test_two_partitions_are_loaded_at_a_time_and_those_that_are_unloaded_make_room() -> None:
    reading: set[int] = set()

    class SlowLog(FakeStateLog):
        number = 0

        async def read(self, slice_bytes: int) -> AsyncGenerator[list[LogRecord] | TransactionMarker]:
            reading.add(self.number)
            try:
                await asyncio.sleep(1)
            finally:
                reading.remove(self.number)
            async for piece in super().read(slice_bytes):
                yield piece

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        context = under_test.coordinator._context
        loads = {}
        for number in range(6):
            log = SlowLog(under_test.log, 1, LeaderEpoch(0))
            log.number = number
            shard = GroupShard(log, OFFSETS_TOPIC_ID, context)
            loads[shard] = asyncio.create_task(load(shard))
        shards = tuple(loads)
        await settled()
        assert reading == {0, 1}
        for number in (0, 2):  # one is being loaded, and one waits
            shards[number].close()
            loads[shards[number]].cancel()
        await settled()
        assert reading == {1, 3}
        await asyncio.sleep(1.1)
        assert reading == {4, 5}
        await asyncio.gather(*loads.values(), return_exceptions=True)
        active = [number for number, shard in enumerate(shards) if shard.state is ShardState.ACTIVE]
        assert active == [1, 3, 4, 5]

    run(scenario)


def test_a_topic_made_while_the_log_is_suspended_is_assigned_once_it_is_back() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator, replica = under_test.coordinator, under_test.log.replicas[1]
        join = consumer_heartbeat("g", "m", 0, subscribed_topic_names=("t", "new"))
        joined = await coordinator.consumer_group_heartbeat(join)
        leads_in, replica.leads_in = replica.leads_in, None  # the disk failed
        await under_test.metadata({"t": 8, "new": 1})
        replica.leads_in = leads_in  # no other broker can lead: this one continues in the same epoch
        result = await coordinator.consumer_group_heartbeat(consumer_heartbeat("g", "m", joined.member_epoch))
        assert result.assignment == {UUID(int=2): tuple(range(8)), UUID(int=3): (0,)}

    run(scenario)


def test_a_member_that_asks_for_its_assignment_while_the_group_is_loaded_joins_again() -> None:
    """Consumers treat COORDINATOR_LOAD_IN_PROGRESS as a failure here."""

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator, log = under_test.coordinator, under_test.log
        joined = await coordinator.join(join_request("g"))
        log.auto = False
        log.elect(1)
        await under_test.metadata()
        assert (await coordinator.join(join_request("g"))).error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        assert (await coordinator.sync(sync_request("g", joined))).error is ErrorCode.REBALANCE_IN_PROGRESS

    run(scenario, brokers=(1, 2, 3))


def test_records_that_cannot_be_read_are_passed_over() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        log = under_test.log
        good = offset_record(OffsetKey("g", "t", 1), OffsetValue(Offset(3), None, "", 0))
        log.replicas[1].batches.append(
            Batch(
                0,
                (
                    StateRecord(b"", None),
                    StateRecord(b"\x00", b"x"),
                    StateRecord(b"\x00\x63rest", b"of a kind from the future"),
                    StateRecord(b"\x00\x02\x00\x01g", b"\x00\x63"),
                    StateRecord(b"\x00\x02\x00\x01h", b"\x00\x03garbage"),
                    StateRecord(offset_record(OffsetKey("g", "t", 0), None).key, b"\x00\x03"),
                    StateRecord(b"\x00\x05\x00\x01g\x00\x01m", b"\x00"),
                    good,
                ),
            )
        )
        log.replicate()
        await under_test.failover()
        _, groups = await under_test.coordinator.list_groups((), ())
        assert [group.group_id for group in groups] == ["g"]
        fetched = await under_test.coordinator.fetch_offsets(fetch_request("g", ("t", 0), ("t", 1)))
        assert [each.offset for each in fetched.offsets] == [None, 3]

    run(scenario)


def test_a_group_id_that_is_too_long_is_refused_before_it_is_hashed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator, invalid = under_test.coordinator, ErrorCode.INVALID_GROUP_ID
        longest = "x" * 32_767
        assert await coordinator.find(longest) == 1
        for group_id in (longest + "x", "\u00fc" * 16_384):
            monkeypatch.setattr(state_topic, "partition_of", None)
            assert await coordinator.find(group_id) is invalid
            assert [group.error for group in await coordinator.describe_groups([group_id])] == [invalid]
            assert await coordinator.delete_groups([group_id]) == [invalid]
            assert (await coordinator.fetch_offsets(fetch_request(group_id))).error is invalid
            request = replace(consumer_groups.join_request("m", "t"), group_id=group_id)
            assert (await coordinator.consumer_group_heartbeat(request)).message == "GroupId is too long."
            monkeypatch.undo()

    run(scenario)


def test_others_have_their_turn_while_many_long_group_ids_are_looked_up() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        group_ids = [f"{number:032000}" for number in range(20)]
        asked = asyncio.create_task(under_test.coordinator.describe_groups(group_ids))
        turns = 0
        while not asked.done():
            turns += 1
            await asyncio.sleep(0)
        assert turns > 10
        assert [group.group_id for group in asked.result()] == group_ids

    run(scenario)


def test_a_member_that_no_generation_could_hold_is_refused() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        of_metadata = (("range", bytes(600_000)), ("sticky", bytes(600_000)))
        of_names = tuple((f"{number:030000}", b"") for number in range(50))
        for protocols in (of_metadata, of_names):
            large = replace(join_request("g"), protocols=protocols)
            assert (await under_test.coordinator.join(large)).error is ErrorCode.INVALID_REQUEST

    run(scenario)


def test_members_of_all_groups_together_say_so_much_about_themselves_and_no_more() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator, context = under_test.coordinator, under_test.coordinator._context

        async def join(group_id: str, size: int, member_id: str = "") -> JoinResult:
            request = replace(join_request(group_id, member_id), protocols=(("range", bytes(size)),))
            result: JoinResult = await coordinator.join(request)
            return result

        first, second = await join("a", 40_000), await join("b", 40_000)
        assert (first.error, second.error) == (NONE, NONE)
        assert (await join("c", 40_000)).error is ErrorCode.GROUP_MAX_SIZE_REACHED
        assert (await join("a", 70_000, first.member_id)).error is ErrorCode.GROUP_MAX_SIZE_REACHED
        assert (await join("a", 39_000, first.member_id)).error is NONE
        _, groups = await coordinator.list_groups((), ())
        assert {group.group_id for group in groups} == {"a", "b"}
        await coordinator.leave(LeaveRequest("a", (LeavingMember(first.member_id, None),)))
        assert (await join("c", 40_000)).error is NONE
        await coordinator.sync(sync_request("b", second))
        await under_test.failover()  # the log has only b
        assert 40_000 < context.members.total < 41_000
        await asyncio.sleep(11)  # its session ends
        assert context.members.total == 0

    run(scenario, config=GroupConfig(member_metadata_bytes_max=100_000))


def test_silent_members_are_expired_and_the_empty_group_is_in_the_log() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        member_id, generation = await under_test.joined("g")
        await asyncio.sleep(9)
        assert under_test.heartbeat("g", member_id, generation) is NONE
        await asyncio.sleep(9)
        assert under_test.heartbeat("g", member_id, generation) is NONE
        await asyncio.sleep(11)
        assert under_test.heartbeat("g", member_id, generation) is ErrorCode.UNKNOWN_MEMBER_ID
        await under_test.failover()
        _, groups = await under_test.coordinator.list_groups((), ())
        assert [group.state for group in groups] == [GroupState.EMPTY]

    run(scenario)


def test_a_client_that_is_gone_while_it_waits_is_forgotten() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        first = await coordinator.join(join_request("g"))
        await coordinator.sync(sync_request("g", first))
        second = asyncio.create_task(coordinator.join(join_request("g")))
        await settled()
        second.cancel()
        await asyncio.gather(second, return_exceptions=True)
        rejoined = await coordinator.join(join_request("g", first.member_id))
        assert rejoined.error is NONE
        assert [member.member_id for member in rejoined.members] == [first.member_id]

    run(scenario)


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"group_id": ""}, ErrorCode.INVALID_GROUP_ID),
        ({"group_id": "x" * 40_000}, ErrorCode.INVALID_GROUP_ID),
        ({"session_timeout_ms": 5_999}, ErrorCode.INVALID_SESSION_TIMEOUT),
        ({"session_timeout_ms": 1_800_001}, ErrorCode.INVALID_SESSION_TIMEOUT),
        ({"client_id": "ü" * 20_000}, ErrorCode.INVALID_REQUEST),
        ({"member_id": "gone"}, ErrorCode.UNKNOWN_MEMBER_ID),
    ],
)
def test_joins_that_are_refused(changes: dict[str, Any], error: ErrorCode) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        assert (await under_test.coordinator.join(replace(join_request("g"), **changes))).error is error
        assert await under_test.coordinator.list_groups((), ()) == (NONE, [])

    run(scenario)


def test_leaving_a_group_that_is_not_there() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        member = LeavingMember("m", None)
        result = await under_test.coordinator.leave(LeaveRequest("g", (member,)))
        assert (result.error, result.members) == (NONE, ((member, ErrorCode.UNKNOWN_MEMBER_ID),))

    run(scenario)


def test_empty_groups_change_their_type_and_keep_their_offsets() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        member_id, generation = await under_test.joined("g")
        await coordinator.commit_offsets(commit_request("g", {("t", 0): 4}, generation=generation, member_id=member_id))
        await coordinator.leave(LeaveRequest("g", (LeavingMember(member_id, None),)))
        result = await coordinator.consumer_group_heartbeat(consumer_heartbeat("g", "new", 0))
        assert (result.error, result.assignment) == (NONE, {UUID(int=2): tuple(range(8))})
        await under_test.failover()
        (group,) = (await coordinator.list_groups((), ("Consumer",)))[1]
        assert (group.type, group.state) == (GroupType.CONSUMER, GroupState.STABLE)
        (described,) = await coordinator.consumer_group_describe(["g"])
        assert [member.member_id for member in described.members] == ["new"]
        left = await coordinator.consumer_group_heartbeat(consumer_heartbeat("g", "new", -1))
        assert left.error is NONE
        await under_test.joined("g")
        await under_test.failover()
        (group,) = (await coordinator.list_groups((), ()))[1]
        assert (group.type, group.state) == (GroupType.CLASSIC, GroupState.STABLE)
        fetched = await coordinator.fetch_offsets(fetch_request("g", ("t", 0)))
        assert fetched.offsets[0].offset == 4

    run(scenario)


@pytest.mark.parametrize(("epoch", "error"), [(-3, "MemberEpoch is invalid."), (-2, "InstanceId can't be null.")])
def test_an_invalid_heartbeat_is_refused_also_where_there_is_no_group(epoch: int, error: str) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        result = await under_test.coordinator.consumer_group_heartbeat(consumer_heartbeat("g", "m", epoch))
        assert (result.error, result.message) == (ErrorCode.INVALID_REQUEST, error)
        result = await under_test.coordinator.consumer_group_heartbeat(consumer_heartbeat("g", "m", 5))
        assert result.error is ErrorCode.GROUP_ID_NOT_FOUND

    run(scenario)


def test_a_refused_first_heartbeat_leaves_nothing_behind() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        request = consumer_heartbeat("g", "m", 0, server_assignor="unheard-of")
        assert (await coordinator.consumer_group_heartbeat(request)).error is ErrorCode.UNSUPPORTED_ASSIGNOR
        under_test.log.append_errors.append(ErrorCode.NOT_ENOUGH_REPLICAS)
        result = await coordinator.consumer_group_heartbeat(consumer_heartbeat("g", "m", 0))
        assert result.error is ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert await coordinator.list_groups((), ()) == (NONE, [])

    run(scenario)


def test_lists_are_filtered_by_state_and_type_in_any_case() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator = under_test.coordinator
        await coordinator.commit_offsets(commit_request("empty", {("t", 0): 1}))
        await under_test.joined("stable")
        await coordinator.consumer_group_heartbeat(consumer_heartbeat("new", "m", 0))

        async def names(states: tuple[str, ...], types: tuple[str, ...]) -> set[str]:
            error, groups = await coordinator.list_groups(states, types)
            assert error is NONE
            return {group.group_id for group in groups}

        assert await names((), ()) == {"empty", "stable", "new"}
        assert await names(("stable",), ()) == {"stable", "new"}
        assert await names(("EMPTY", "Dead"), ()) == {"empty"}
        assert await names((), ("classic",)) == {"empty", "stable"}
        assert await names(("Stable",), ("consumer",)) == {"new"}
        assert await names(("NoSuchState",), ()) == set()

    run(scenario)


def test_groups_are_found_once_their_topic_is_there() -> None:
    async def main(loop: Any) -> None:
        under_test = CoordinatorUnderTest(loop)
        coordinator = under_test.coordinator
        under_test.create_error = ErrorCode.INVALID_REPLICATION_FACTOR
        for _ in range(10):
            assert await coordinator.find("g") is ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert len(under_test.commands) == 1
        under_test.create_error = NONE
        await asyncio.sleep(1)
        found = await asyncio.gather(*(coordinator.find(f"g{number}") for number in range(10)))
        assert found == [1] * 10
        assert len(under_test.commands) == 2  # one command per attempt, however many requests wait
        (topic,) = under_test.commands[1].create_topics.topics
        assert (topic.num_partitions, topic.replication_factor) == (50, 1)
        assert dict(topic.configs) == {
            "cleanup.policy": "compact",
            "compression.type": "producer",
            "segment.bytes": "8388608",
            "min.cleanable.dirty.ratio": "0.2",
        }
        await coordinator.shutdown()

    run_virtual(main)


@pytest.mark.parametrize(("brokers", "factor"), [(2, 2), (3, 3), (5, 3)])
async def test_their_topic_has_three_replicas_whatever_others_get_by_default(brokers: int, factor: int) -> None:
    commands: list[Command] = []

    async def submit(command: Command, _: int) -> CommandResponse:
        commands.append(command)
        return CommandResponse(error_code=ErrorCode.NOT_CONTROLLER)

    image = cluster_of(*range(1, brokers + 1)).image
    await StateTopic(offsets_topic_config(GroupConfig()), lambda: image, submit, FakeClock()).ensure()
    assert [topic.replication_factor for command in commands for topic in command.create_topics.topics] == [factor]


@pytest.mark.rules("21")
def test_no_heartbeat_response_rests_on_an_append_of_unknown_outcome() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        log, coordinator = under_test.log, under_test.coordinator
        log.auto = False
        join = consumer_heartbeat("g", "m", 0)
        first = asyncio.create_task(coordinator.consumer_group_heartbeat(join))
        await settled()
        log.time_out(1)
        assert (await first).error is ErrorCode.COORDINATOR_NOT_AVAILABLE
        second = asyncio.create_task(coordinator.consumer_group_heartbeat(join))
        await settled()
        assert not second.done()  # the replicas do not have the record yet
        log.time_out(1)
        assert (await second).error is ErrorCode.COORDINATOR_NOT_AVAILABLE
        third = asyncio.create_task(coordinator.consumer_group_heartbeat(join))
        await settled()
        log.replicate()
        result = await third
        assert (result.error, result.member_epoch) == (NONE, 2)
        assert result.assignment

    run(scenario, brokers=(1, 2))


def test_records_of_a_group_ahead_of_those_that_say_that_it_exists_are_loaded() -> None:
    """Compaction leaves such logs: a record that was written early and never again comes first."""

    async def scenario(under_test: CoordinatorUnderTest) -> None:
        coordinator, replica = under_test.coordinator, under_test.log.replicas[1]
        await coordinator.consumer_group_heartbeat(consumer_heartbeat("g", "m", 0))
        result = await coordinator.consumer_group_heartbeat(
            consumer_heartbeat("g", "m", 2, subscribed_topic_names=("t", "not there"))
        )
        assert (result.error, result.member_epoch) == (NONE, 3)
        before = await coordinator.consumer_group_describe(["g"])
        assert before[0].members[0].target_assignment
        last = {record.key: record for batch in replica.batches for record in batch.records}
        newest_last: dict[bytes, StateRecord] = {}
        for batch in replica.batches:
            for record in batch.records:
                if last[record.key] is record:
                    newest_last[record.key] = record
        replica.batches[:] = [Batch(0, tuple(newest_last.values()))]
        replica.high_watermark = 1
        await under_test.failover()
        assert await coordinator.consumer_group_describe(["g"]) == before

    run(scenario)


def test_a_record_that_names_a_member_twice_is_passed_over() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        member = MemberMetadata("m", None, "c", "/h", 10_000, 10_000, b"", b"")
        metadata = GroupMetadata("consumer", 3, "range", "m", 0, (member, member))
        under_test.log.replicas[1].batches.append(Batch(0, (group_metadata_record("g", metadata, 0),)))
        under_test.log.replicate()
        await under_test.failover()
        assert await under_test.coordinator.list_groups((), ()) == (NONE, [])

    run(scenario)


def test_others_have_their_turn_while_many_groups_are_described() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        names = [f"g{number}" for number in range(5_000)]
        asked = asyncio.create_task(under_test.coordinator.describe_groups(names))
        tasks = 0
        while not asked.done():
            tasks = max(tasks, len(asyncio.all_tasks()))
            await asyncio.sleep(0)
        assert tasks < 1_000
        assert [group.group_id for group in await asked] == names

    run(scenario)


async def join_group_of(kind: GroupType, coordinator: GroupCoordinator, group_id: str, member_id: str) -> Any:
    if kind is GroupType.CONSUMER:
        return await coordinator.consumer_group_heartbeat(consumer_heartbeat(group_id, member_id, 0))
    if kind is GroupType.SHARE:
        return await coordinator.share_heartbeat(ShareHeartbeatRequest(group_id, member_id, 0, ("missing",)))
    return await coordinator.streams_group_heartbeat(replace(streams_groups.join_request(member_id), group_id=group_id))


@pytest.mark.parametrize("kind", [GroupType.CONSUMER, GroupType.SHARE, GroupType.STREAMS])
def test_members_that_join_together_do_not_block_other_groups(kind: GroupType) -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        answered = []

        async def join(group_id: str, member_id: str) -> None:
            result = await join_group_of(kind, under_test.coordinator, group_id, member_id)
            assert result.error is ErrorCode.NONE
            answered.append(member_id)

        crowd = [f"member-{number}" for number in range(20)]
        await asyncio.gather(*(join("g", member_id) for member_id in crowd), join("small", "other"))
        assert answered == [crowd[0], "other", *crowd[1:]]

    run(scenario)


def test_a_leave_does_not_overtake_its_queued_join() -> None:
    async def scenario(under_test: CoordinatorUnderTest) -> None:
        requests = [
            consumer_heartbeat("g", "staying", 0),
            consumer_heartbeat("g", "leaving", 0),
            consumer_heartbeat("g", "leaving", -1),
        ]
        results = await asyncio.gather(*map(under_test.coordinator.consumer_group_heartbeat, requests))
        assert [result.error for result in results] == [NONE, NONE, NONE]

    run(scenario)
