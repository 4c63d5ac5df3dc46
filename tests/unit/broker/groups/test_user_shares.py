"""No user can fill a group coordinator for the others, whatever it stores there."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any
from unittest.mock import Mock

import pytest
from harness import consumer_groups, streams_groups
from harness.coordinator import (
    CoordinatorUnderTest,
    commit_request,
    end_marker,
    fetch_request,
    join_request,
    sync_request,
    transactional,
)
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.access.client import Client
from klamm.broker.access.groups import ClientGroups
from klamm.broker.coordination.ledger import account_of
from klamm.broker.groups.coordinator import GroupCoordinator
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.groups.share_request import ShareHeartbeatRequest
from klamm.broker.groups.streams.topology import TaskId
from klamm.broker.security.identity import ClientIdentity
from klamm.proto.errors import ErrorCode

NONE = ErrorCode.NONE
FULL = ErrorCode.GROUP_MAX_SIZE_REACHED
type Add = Callable[[GroupCoordinator, str, int], Awaitable[ErrorCode]]


def run(scenario: Callable[[CoordinatorUnderTest], Awaitable[None]], **limits: Any) -> None:
    async def main(loop: VirtualLoop) -> None:
        async with CoordinatorUnderTest(loop, config=GroupConfig(**limits), topics={"t": 2, "wide": 200}) as broker:
            await scenario(broker)

    run_virtual(main)


async def offset(groups: GroupCoordinator, user: str, number: int) -> ErrorCode:
    request = commit_request("shared", {("wide", number): 5}, metadata="x" * 4_000)
    return (await groups.commit_offsets(replace(request, user=user))).errors[0]


async def offset_in_transaction(groups: GroupCoordinator, user: str, number: int) -> ErrorCode:
    request = replace(commit_request(user, {("t", 0): 5}, metadata="x" * 4_000), user=user)
    return (await groups.commit_transaction_offsets(transactional(request, number))).errors[0]


async def classic_group(groups: GroupCoordinator, user: str, number: int) -> ErrorCode:
    group_id = f"{user}-{number}"
    joined = await groups.join(replace(join_request(group_id), user=user, protocols=(("range", bytes(4_000)),)))
    return joined.error or (await groups.sync(sync_request(group_id, joined, user=user))).error


async def pending_id(groups: GroupCoordinator, user: str, number: int) -> ErrorCode:
    joined = await groups.join(
        replace(join_request(user), user=user, client_id="x" * 4_000, require_known_member_id=True)
    )
    return NONE if joined.error is ErrorCode.MEMBER_ID_REQUIRED else joined.error


async def consumer_member(groups: GroupCoordinator, user: str, number: int) -> ErrorCode:
    request = consumer_groups.join_request(f"m{number}", "t", user=user)
    return (await groups.consumer_group_heartbeat(replace(request, group_id=user))).error


async def share_group(groups: GroupCoordinator, user: str, number: int) -> ErrorCode:
    return (await groups.share_heartbeat(ShareHeartbeatRequest(f"{user}-{number}", "m", 0, ("t",), user=user))).error


async def streams_member(groups: GroupCoordinator, user: str, number: int) -> ErrorCode:
    subtopology_id = streams_groups.word_count().subtopologies[0].subtopology_id
    offsets = {TaskId(subtopology_id, partition): 1 for partition in range(20)}
    request = streams_groups.join_request(f"m{number}", user=user, task_offsets=offsets)
    return (await groups.streams_group_heartbeat(replace(request, group_id=user))).error


async def fill(groups: GroupCoordinator, add: Add, user: str = "greedy") -> int:
    """Adds until the user is refused, and returns how often it has succeeded."""
    for number in range(100):
        if error := await add(groups, user, number):
            assert error is FULL
            return number
    pytest.fail("there is no limit")


@pytest.mark.buffers("group_state")
@pytest.mark.parametrize(
    "add", [offset, offset_in_transaction, classic_group, consumer_member, share_group, streams_member]
)
def test_the_stored_state_of_one_user_leaves_room_for_another(add: Add) -> None:
    async def scenario(broker: CoordinatorUnderTest) -> None:
        groups = broker.coordinator
        _, memory, _ = groups.budgets
        await fill(groups, add)
        used = memory.total
        assert 0.85 * 150_000 < used <= 0.9 * 150_000
        await broker.failover()
        assert memory.total == used
        assert await add(groups, "greedy", 100) is FULL
        assert await add(groups, "modest", 101) is NONE

    run(scenario, max_bytes=150_000)


@pytest.mark.buffers("groups")
def test_the_groups_of_one_user_leave_room_for_another() -> None:
    async def scenario(broker: CoordinatorUnderTest) -> None:
        assert await fill(broker.coordinator, classic_group) == 9
        assert (await broker.coordinator.join(replace(join_request("more"), user="greedy"))).lacks_room
        await broker.failover()
        assert await consumer_member(broker.coordinator, "greedy", 0) is FULL
        assert await consumer_member(broker.coordinator, "modest", 0) is NONE

    run(scenario, max_groups=10)


@pytest.mark.buffers("group_members")
@pytest.mark.parametrize("add", [classic_group, pending_id, streams_member])
def test_the_members_of_one_user_leave_room_for_another(add: Add) -> None:
    async def scenario(broker: CoordinatorUnderTest) -> None:
        await fill(broker.coordinator, add)
        assert await add(broker.coordinator, "modest", 0) is NONE
        await asyncio.sleep(100)
        _, _, members = broker.coordinator.budgets
        assert members.total == 0

    run(scenario, member_metadata_bytes_max=60_000)


@pytest.mark.parametrize("writer", ["greedy", ""], ids=["with an account", "without one"])
def test_state_beyond_the_limit_is_taken_over_and_shuts_nobody_out(writer: str) -> None:
    async def main(loop: VirtualLoop) -> None:
        topics = {"wide": 200}
        async with CoordinatorUnderTest(loop, config=GroupConfig(max_bytes=150_000), topics=topics) as first:
            count = await fill(first.coordinator, offset, writer)
        first.log.elect(1)
        async with CoordinatorUnderTest(
            loop, config=GroupConfig(max_bytes=60_000), topics=topics, log=first.log
        ) as second:
            groups = second.coordinator
            fetched = await groups.fetch_offsets(
                fetch_request("shared", *(("wide", number) for number in range(count)))
            )
            assert [committed.offset for committed in fetched.offsets] == [5] * count
            assert await offset(groups, writer, count) is FULL
            assert await offset(groups, "greedy", 0) is NONE
            assert await offset(groups, "modest", count) is NONE
            assert await groups.delete_groups(["shared"]) == [NONE]
            _, memory, _ = groups.budgets
            assert (memory.total, memory.limit) == (0, 60_000)

    run_virtual(main)


@pytest.mark.parametrize("commits", [True, False])
def test_only_committed_offsets_count_after_their_transactions(commits: bool) -> None:
    async def scenario(broker: CoordinatorUnderTest) -> None:
        groups = broker.coordinator
        _, memory, _ = groups.budgets
        assert await offset_in_transaction(groups, "ann", 1) is NONE
        expected = memory.total if commits else 0
        assert await offset_in_transaction(groups, "ann", 2) is NONE
        for producer_id in (1, 2):
            assert await groups.end_transaction(0, end_marker(producer_id, commits=commits), 2) is NONE
        assert memory.total == expected
        await broker.failover()
        assert memory.total == expected

    run(scenario)


def test_a_user_without_room_cannot_relieve_another_by_rewriting_its_offsets() -> None:
    async def scenario(broker: CoordinatorUnderTest) -> None:
        groups = broker.coordinator
        await fill(groups, offset)
        for number in range(100, 110):
            await offset(groups, "accomplice", number)
            await offset(groups, "greedy", number)
        _, memory, _ = groups.budgets
        assert memory.held_by(account_of("greedy")) <= 0.9 * 150_000

    run(scenario, max_bytes=150_000)


@pytest.mark.parametrize("add", [offset, offset_in_transaction, classic_group, consumer_member, share_group])
def test_a_request_counts_for_the_user_who_has_logged_in(add: Add) -> None:
    async def scenario(broker: CoordinatorUnderTest) -> None:
        client = Client(ClientIdentity("User:ann"), Mock(enabled=False))
        groups: Any = ClientGroups(broker.coordinator, client, lambda: broker.image, Mock())
        assert await add(groups, "somebody else", 0) is NONE
        for budget in broker.coordinator.budgets:
            assert budget.held_by(account_of("User:ann")) == budget.total

    run(scenario)
