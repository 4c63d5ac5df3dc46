"""Members of share groups at the real coordinator: heartbeats, sessions, other kinds of groups, and failovers."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from random import Random
from typing import Any

import pytest
from harness import consumer_groups
from harness.coordinator import CoordinatorUnderTest, commit_request, join_request
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.groups.group_request import GroupState, GroupType
from klamm.broker.groups.share_config import ShareGroupConfig
from klamm.broker.groups.share_request import (
    GATEWAY_RACK,
    DescribedShareGroup,
    ShareHeartbeatRequest,
    ShareHeartbeatResult,
)
from klamm.cluster.group_settings import SMALL_GROUP_MEMBERS_MAX
from klamm.proto.errors import ErrorCode

NONE, NOT_FOUND = ErrorCode.NONE, ErrorCode.GROUP_ID_NOT_FOUND


class World(CoordinatorUnderTest):
    async def beat(self, member_id: str, epoch: int = 0, *names: str) -> ShareHeartbeatResult:
        topics = names or (("t",) if epoch == 0 else None)
        return await self.coordinator.share_heartbeat(ShareHeartbeatRequest("g", member_id, epoch, topics))

    async def described(self) -> DescribedShareGroup:
        return (await self.coordinator.share_group_describe(["g"]))[0]


def run(scenario: Callable[[World], Awaitable[None]], brokers: tuple[int, ...] = (1,), **share: Any) -> None:
    async def main(loop: VirtualLoop) -> None:
        config = GroupConfig(share=ShareGroupConfig(**share), offsets_retention_ms=60_000)
        async with World(loop, config=config, topics={"t": 2}, brokers=brokers) as world:
            await scenario(world)

    run_virtual(main)


def numbers(result: ShareHeartbeatResult) -> list[int]:
    assert result.error is NONE
    assert result.assignment is not None
    return [number for each in result.assignment.values() for number in each]


def test_every_join_has_partitions_and_heartbeats_slow_down_afterwards() -> None:
    async def scenario(world: World) -> None:
        first = await world.beat("a")
        assert (numbers(first), first.heartbeat_interval_ms) == ([0, 1], 250)
        assert [numbers(await world.beat(each)) for each in "bc"] == [[1], [0]]
        last = await world.beat("a", first.member_epoch)
        assert numbers(last) == [0]
        end_offset = next(iter(world.coordinator.shards())).log.log_end_offset()
        for _ in range(6):
            await asyncio.sleep(5)
            last = await world.beat("a", last.member_epoch)
            assert (last.error, last.assignment) == (NONE, None)
        assert next(iter(world.coordinator.shards())).log.log_end_offset() == end_offset
        for _ in range(8):  # the sessions of the others end
            await asyncio.sleep(30)
            last = await world.beat("a", last.member_epoch)
        assert last.heartbeat_interval_ms == 5_000
        assert [(each.member_id, *each.assignment.values()) for each in (await world.described()).members] == [
            ("a", (0, 1))
        ]

    run(scenario)


def test_no_partition_is_reserved_for_a_member_of_the_gateway_even_after_a_failover() -> None:
    async def scenario(world: World) -> None:
        join = ShareHeartbeatRequest("g", "sdk", 0, ("t",), rack_id=GATEWAY_RACK)
        assert numbers(await world.coordinator.share_heartbeat(join)) == [0, 1]
        await world.failover()
        assert numbers(await world.beat("a")) == [0, 1]
        assert numbers(await world.beat("b")) == [1]

    run(scenario)


def test_a_member_that_waits_for_its_topic_asks_every_second() -> None:
    async def scenario(world: World) -> None:
        last = await world.beat("a", 0, "u")
        assert numbers(last) == []
        for _ in range(8):
            await asyncio.sleep(30)
            last = await world.beat("a", last.member_epoch)
        assert last.heartbeat_interval_ms == 1_000
        await world.metadata({"t": 2, "u": 3})
        assert numbers(await world.beat("a", last.member_epoch)) == [0, 1, 2]

    run(scenario)


def test_lost_responses_are_repeated_and_other_epochs_are_fenced() -> None:
    async def scenario(world: World) -> None:
        oldest = (await world.beat("a")).member_epoch
        await world.beat("b")
        known = (await world.beat("a", oldest)).member_epoch
        for other in "cd":
            await world.beat(other)
            last = await world.beat("a", known)
        assert numbers(await world.beat("a", known)) == numbers(last)
        for epoch in (oldest, last.member_epoch + 1):
            assert (await world.beat("a", epoch)).error is ErrorCode.FENCED_MEMBER_EPOCH
        assert (await world.beat("a", -1)).member_epoch == -1
        assert (await world.beat("a", last.member_epoch)).error is ErrorCode.UNKNOWN_MEMBER_ID

    run(scenario)


def test_the_size_of_a_group_and_the_interval_of_assignments_are_kept() -> None:
    async def scenario(world: World) -> None:
        await world.beat("a")
        second = await world.beat("b")
        assert (numbers(second), (await world.beat("c")).error) == ([], ErrorCode.GROUP_MAX_SIZE_REACHED)
        await asyncio.sleep(1)
        assert numbers(await world.beat("b", second.member_epoch)) == [1]
        assert numbers(await world.beat("b")) == [1]

    run(scenario, max_size=2, assignment_interval_ms=1_000)


def test_a_large_group_assigns_new_members_and_new_subscriptions_together() -> None:
    async def scenario(world: World) -> None:
        await world.metadata({"t": 2, "u": 1})
        for number in range(SMALL_GROUP_MEMBERS_MAX + 1):
            early = await world.beat(f"early-{number}")
            assert len(numbers(early)) >= 1
        late = await world.beat("late")
        moved = await world.beat(f"early-{SMALL_GROUP_MEMBERS_MAX}", early.member_epoch, "u")
        assert (numbers(late), numbers(moved)) == ([], [])
        assert late.heartbeat_interval_ms <= 1_000
        await asyncio.sleep(1)
        assert len(numbers(await world.beat("late", late.member_epoch))) == 1
        assert numbers(await world.beat(f"early-{SMALL_GROUP_MEMBERS_MAX}", moved.member_epoch)) == [0]

    run(scenario)


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        ({"group_id": ""}, "GroupId can't be empty."),
        ({"member_id": " "}, "MemberId can't be empty."),
        ({"rack_id": "r" * 40_000}, "RackId is too long."),
        ({"member_epoch": -2}, "MemberEpoch is invalid."),
        ({"subscribed_topic_names": ()}, "SubscribedTopicNames must be set in first request."),
        ({"subscribed_topic_names": ("t" * 40_000,)}, "SubscribedTopicNames has a name that is too long."),
    ],
)
def test_an_invalid_join_leaves_no_group(wrong: dict[str, Any], message: str) -> None:
    async def scenario(world: World) -> None:
        result = await world.coordinator.share_heartbeat(replace(ShareHeartbeatRequest("g", "a", 0, ("t",)), **wrong))
        assert (result.error, result.message) == (ErrorCode.INVALID_REQUEST, message)
        assert not list(world.coordinator.groups())

    run(scenario)


def test_it_does_not_take_the_id_of_a_group_with_offsets() -> None:
    async def scenario(world: World) -> None:
        await world.coordinator.commit_offsets(commit_request("g", {("t", 0): 5}))
        for result in (await world.beat("a"), await world.described()):
            assert (result.error, result.message) == (NOT_FOUND, "Group g is not a share group.")

    run(scenario)


def test_an_empty_group_keeps_its_id_until_it_is_deleted() -> None:
    async def scenario(world: World) -> None:
        coordinator = world.coordinator
        await world.beat("a")
        assert await coordinator.delete_groups(["g"]) == [ErrorCode.NON_EMPTY_GROUP]
        await asyncio.sleep(1_300)  # its session ends, and two looks for expired offsets pass
        await world.failover()
        _, listed = await coordinator.list_groups(["empty"], ["Share"])
        assert [(each.protocol_type, each.state, each.type) for each in listed] == [
            ("share", GroupState.EMPTY, GroupType.SHARE)
        ]
        assert (await coordinator.join(join_request("g"))).error is ErrorCode.INCONSISTENT_GROUP_PROTOCOL
        assert (await coordinator.consumer_group_heartbeat(consumer_groups.join_request("c", "t"))).error is NOT_FOUND
        assert (await coordinator.commit_offsets(commit_request("g", {("t", 0): 5}))).errors == (NOT_FOUND,)
        assert await coordinator.delete_groups(["g"]) == [NONE]
        await world.failover()
        assert not list(coordinator.groups())

    run(scenario)


@pytest.mark.rules("21")
def test_no_member_hears_of_an_assignment_that_is_not_committed() -> None:
    async def scenario(world: World) -> None:
        world.log.auto = False
        beats = [asyncio.create_task(world.beat("a")) for _ in range(2)]
        await asyncio.sleep(3)
        assert not any(beat.done() for beat in beats)
        world.log.auto = True
        world.log.replicate()
        assert [numbers(await beat) for beat in beats] == [[0, 1]] * 2

    run(scenario, brokers=(1, 2))


class Members:
    """Clients that miss responses, and join again when they are told to."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.names: dict[str, tuple[str, ...]] = {}
        self.heard: dict[str, ShareHeartbeatResult] = {}

    async def beat(self, member_id: str, *, is_lost: bool = False, is_full: bool = False) -> None:
        last = self.heard.get(member_id, ShareHeartbeatResult(NONE))
        names = self.names[member_id] if is_full or not last.member_epoch else ()
        result = await self.world.beat(member_id, last.member_epoch, *names)
        if result.error is ErrorCode.UNKNOWN_MEMBER_ID:
            del self.heard[member_id]
            return
        assert (result.error, result.member_epoch >= last.member_epoch) == (NONE, True)
        if not is_lost:
            self.heard[member_id] = replace(result, assignment=last.assignment) if result.assignment is None else result

    async def step(self, random: Random, counts: dict[str, int]) -> None:
        world, member_id, choice = self.world, random.choice("abcde"), random.random()
        if member_id not in self.names or choice < 0.15:
            self.names[member_id] = tuple(random.sample("tuv", random.randint(1, 3)))
            await self.beat(member_id, is_lost=random.random() < 0.3, is_full=True)
        elif choice < 0.65:
            await self.beat(member_id, is_lost=random.random() < 0.3)
        elif choice < 0.72:
            await world.beat(member_id, -1)
            del self.names[member_id]
            self.heard.pop(member_id, None)
        elif choice < 0.82:
            name = random.choice("tuv")
            counts[name] = counts.get(name, 0) + random.randint(1, 2)
            await world.metadata(dict(counts))
        elif choice < 0.9:
            await asyncio.sleep(random.choice((1, 20, 44)))
        else:
            before = await world.described()
            await world.failover()
            assert replace(await world.described(), assignment_epoch=0) == replace(before, assignment_epoch=0)


@pytest.mark.parametrize("seed", range(15))
def test_whatever_happens_the_log_has_the_state_and_the_members_end_up_with_all_partitions(seed: int) -> None:
    async def scenario(world: World) -> None:
        members, random, counts = Members(world), Random(seed), {"t": 2}
        for _ in range(50):
            await members.step(random, counts)
        for member_id in [*members.names] * 3:
            await members.beat(member_id)
        described = await world.described()
        assert {each.member_id: (each.member_epoch, each.assignment) for each in described.members} == {
            member_id: (described.group_epoch, members.heard[member_id].assignment) for member_id in members.names
        }
        read = {
            (world.image.topic_names[topic_id], number)
            for each in described.members
            for topic_id, partitions in each.assignment.items()
            for number in partitions
        }
        subscribed = {name for names in members.names.values() for name in names}
        assert read == {(name, number) for name in subscribed for number in range(counts.get(name, 0))}

    run(scenario)
