"""Further kinds of groups live in the real coordinator, and other protocols treat them as Apache Kafka does.

The two kinds here are as small as a group can be. `ShareLike` has no offsets, never expires and keeps its id, as a
share group (KIP-932). `StreamsLike` has offsets, expires, and gives up its id when it is empty, as a streams group
(KIP-1071).
"""

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, ClassVar, NamedTuple, cast

import pytest
from harness import consumer_groups
from harness.coordinator import CoordinatorUnderTest, commit_request, fetch_request, join_request, transactional
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.coordination.append_errors import error_of_append
from klamm.broker.coordination.effects import Append, Effects, Reply, StateRecord, Ticket, Token
from klamm.broker.coordination.replay import LogRecord
from klamm.broker.groups.coordinator import GroupCoordinator
from klamm.broker.groups.group import Group
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.groups.group_factory import GroupFactory
from klamm.broker.groups.group_loaders import GROUP_LOADERS
from klamm.broker.groups.group_request import (
    DescribedGroup,
    GroupState,
    GroupType,
    LeaveRequest,
    LeavingMember,
    ListedGroup,
    OffsetCommitRequest,
    SyncRequest,
)
from klamm.broker.groups.modern.member_deadlines import MemberDeadlines
from klamm.broker.groups.modern.topics_view import TopicKey
from klamm.proto.errors import ErrorCode

NONE, NOT_FOUND = ErrorCode.NONE, ErrorCode.GROUP_ID_NOT_FOUND
GROUP = "g"
SESSION_S = 30
RETENTION_S = 120
CONFIG = GroupConfig(offsets_retention_ms=RETENTION_S * 1000, offsets_retention_check_interval_ms=10_000, max_groups=2)


class Result(NamedTuple):
    error: ErrorCode


@dataclass(frozen=True)
class Member:
    member_epoch: int = 1
    revocation_timeout_ms: int | None = None


class ShareLike:
    """Its one record lists its members."""

    KEY: ClassVar[bytes] = b"\x7f\x01"  # a key version that Kafka does not use
    type = GroupType.SHARE
    metadata_bytes = 0
    mirrors_log = True
    classic_protocol = None
    may_expire = False
    offsets_expire_since_ms = None

    def __init__(self, group_id: str) -> None:
        self.group_id = group_id
        self.watched_topics = frozenset[TopicKey]({"new"})
        self.is_woken = False
        self._members: frozenset[str] | None = None  # None: it has no record
        self._deadlines = MemberDeadlines()
        self._pending: dict[Token, tuple[frozenset[str], Ticket | None, int]] = {}
        self._last_token = 0

    def heartbeat(self, member_id: str, before: Sequence[StateRecord], ticket: Ticket, now_ms: int) -> Effects:
        members = self._members or frozenset()
        if member_id not in members:
            return self._write(members | {member_id}, before, ticket, now_ms)
        self._deadlines.extend_session(member_id, SESSION_S * 1000, now_ms)
        return [Reply(ticket, Result(NONE))]

    def _write(
        self, members: frozenset[str], before: Sequence[StateRecord], ticket: Ticket | None, now_ms: int
    ) -> Effects:
        self._last_token += 1
        token = Token(self._last_token)
        self._pending[token] = members, ticket, now_ms
        record = StateRecord(self.KEY + self.group_id.encode(), json.dumps(sorted(members)).encode())
        return [Append(token, (*before, record))]

    def set_members(self, members: frozenset[str], now_ms: int) -> None:
        for member_id in members | (self._members or frozenset()):
            self._deadlines.set(member_id, Member() if member_id in members else None, SESSION_S * 1000, now_ms)
        self._members = members

    # --- StateMachine ---

    def next_deadline_ms(self) -> int | None:
        return self._deadlines.next_ms if self._members else None

    def tick(self, now_ms: int) -> Effects:
        overdue = self._deadlines.overdue(now_ms)
        self._deadlines.postpone(overdue, now_ms)
        return self._write(self._members.difference(overdue), (), None, now_ms) if self._members and overdue else []

    def appended(self, token: Token) -> None:
        members, _, now_ms = self._pending[token]
        self.set_members(members, now_ms)

    def committed(self, token: Token, now_ms: int) -> Effects:
        return self.failed(token, NONE, now_ms)

    def failed(self, token: Token, error: ErrorCode, now_ms: int) -> Effects:
        _, ticket, _ = self._pending.pop(token)
        return [] if ticket is None else [Reply(ticket, Result(error_of_append(error)))]

    def forget_ticket(self, ticket: Ticket) -> None:
        pass

    # --- Group ---

    @property
    def state(self) -> GroupState:
        return GroupState.STABLE if self._members else GroupState.EMPTY

    @property
    def member_count(self) -> int:
        return len(self._members or ())

    @property
    def member_ids(self) -> frozenset[str]:
        return self._members or frozenset()

    @property
    def is_gone(self) -> bool:
        return self._members is None and not self._pending

    @property
    def is_replaceable(self) -> bool:
        return False

    def metadata_changed(self, now_ms: int) -> Effects:
        self.is_woken = True
        return []

    def die(self) -> Effects:
        return []

    def check_offset_commit(self, request: OffsetCommitRequest, now_ms: int) -> ErrorCode:
        return self.check_offset_delete()

    def check_offset_fetch(self, member_id: str | None, member_epoch: int) -> ErrorCode:
        return self.check_offset_delete()

    def check_offset_delete(self) -> ErrorCode:
        return NOT_FOUND

    def is_subscribed_to(self, topic: str) -> bool:
        return bool(self._members)

    def listed(self) -> ListedGroup:
        return ListedGroup(self.group_id, self.type.value, self.state, self.type)

    def described(self) -> DescribedGroup:
        return DescribedGroup.not_classic(self.group_id, self.type)

    def check_delete(self) -> ErrorCode:
        return ErrorCode.NON_EMPTY_GROUP if self._members else NONE

    def tombstones(self) -> Sequence[StateRecord]:
        return [StateRecord(self.KEY + self.group_id.encode(), None)]


class StreamsLike(ShareLike):
    KEY = b"\x7f\x02"
    type = GroupType.STREAMS
    may_expire = True

    @property
    def is_replaceable(self) -> bool:
        return not self._members

    def check_offset_delete(self) -> ErrorCode:
        return NONE


class Loader:
    def __init__(self, kind: type[ShareLike], factory: GroupFactory, partition: str) -> None:
        self._kind, self._clock = kind, factory.clock
        self._values: dict[str, bytes | None] = {}

    def replay(self, record: LogRecord) -> bool:
        if is_mine := record.key.startswith(self._kind.KEY):
            self._values[record.key.removeprefix(self._kind.KEY).decode()] = record.value
        return is_mine

    def groups(self) -> Iterator[Group]:
        for group_id, value in self._values.items():
            if value is not None:
                group = self._kind(group_id)
                group.set_members(frozenset(json.loads(value)), self._clock.monotonic_ms())
                yield group


class Coordinator(GroupCoordinator):
    """The real coordinator with the two kinds, and their one request."""

    def __init__(self, **arguments: Any) -> None:
        # Last, so that they would lose their ids to a group whose tombstones were missing.
        loaders = (*GROUP_LOADERS, partial(Loader, StreamsLike), partial(Loader, ShareLike))
        super().__init__(**arguments, loaders=loaders)

    async def kind_heartbeat(self, kind: type[ShareLike], group_id: str = GROUP) -> ErrorCode:
        shard = self._shard_of_group(group_id)
        if isinstance(shard, ErrorCode):
            return shard
        before: Sequence[StateRecord] = ()
        if (found := shard.find(group_id, kind)) is not None:
            entry, group = found
        else:
            claimed = shard.claim(group := kind(group_id), "")
            if isinstance(claimed, ErrorCode):
                return claimed
            entry, before = claimed
        return (await shard.ask_committed(entry, group, partial(group.heartbeat, "m", before), Result)).error


class World(CoordinatorUnderTest):
    coordinator: Coordinator

    async def listed(self, *types: str) -> list[tuple[GroupType, GroupState]]:
        error, groups = await self.coordinator.list_groups((), types)
        assert error is NONE
        return [(group.type, group.state) for group in groups]

    async def assert_lasting(self, *expected: tuple[GroupType, GroupState]) -> None:
        """These are the groups, also for the next coordinator."""
        assert await self.listed() == list(expected)
        await self.failover()
        assert await self.listed() == list(expected)

    async def empty_group(self, kind: type[ShareLike]) -> None:
        assert await self.coordinator.kind_heartbeat(kind) is NONE
        await asyncio.sleep(SESSION_S + 1)
        assert await self.listed() == [(kind.type, GroupState.EMPTY)]

    async def commit(self) -> ErrorCode:
        return (await self.coordinator.commit_offsets(commit_request(GROUP, {("t", 0): 5}))).errors[0]

    async def offset(self) -> int | None:
        result = await self.coordinator.fetch_offsets(fetch_request(GROUP, ("t", 0)))
        assert result.error is NONE
        return result.offsets[0].offset

    async def join(self, group_type: GroupType) -> ErrorCode:
        if group_type is GroupType.CLASSIC:
            return (await self.coordinator.join(join_request(GROUP))).error
        request = consumer_groups.join_request("c", "t")
        assert request.group_id == GROUP
        return (await self.coordinator.consumer_group_heartbeat(request)).error


def run(scenario: Callable[[World], Awaitable[None]], **options: Any) -> None:
    async def main(loop: VirtualLoop) -> None:
        async with World(loop, config=CONFIG, topics={"t": 1}, new_coordinator=Coordinator, **options) as world:
            await scenario(world)

    run_virtual(main)


both_kinds = pytest.mark.parametrize("kind", [ShareLike, StreamsLike])
built_in_types = pytest.mark.parametrize("group_type", [GroupType.CLASSIC, GroupType.CONSUMER])
REFUSALS = {GroupType.CLASSIC: ErrorCode.INCONSISTENT_GROUP_PROTOCOL, GroupType.CONSUMER: NOT_FOUND}


@both_kinds
def test_it_is_listed_and_loaded_by_the_next_coordinator(kind: type[ShareLike]) -> None:
    async def scenario(world: World) -> None:
        assert await world.coordinator.kind_heartbeat(kind) is NONE
        await world.assert_lasting((kind.type, GroupState.STABLE))
        assert await world.listed(kind.type.value) == [(kind.type, GroupState.STABLE)]
        assert await world.listed("classic", "consumer") == []
        (group,) = world.coordinator.groups()
        cast(ShareLike, group).is_woken = False
        await world.metadata({"t": 1, "new": 1})
        assert cast(ShareLike, group).is_woken

    run(scenario)


@both_kinds
def test_requests_of_other_protocols_get_kafkas_errors(kind: type[ShareLike]) -> None:
    async def scenario(world: World) -> None:
        coordinator, unknown = world.coordinator, ErrorCode.UNKNOWN_MEMBER_ID
        assert await coordinator.kind_heartbeat(kind) is NONE
        assert {group_type: await world.join(group_type) for group_type in REFUSALS} == REFUSALS
        assert (await coordinator.sync(SyncRequest(GROUP, 1, "m", None, None, None, {}))).error is unknown
        assert world.heartbeat(GROUP, "m", 1) is unknown
        leaving = LeavingMember("m", None)
        assert (await coordinator.leave(LeaveRequest(GROUP, (leaving,)))).members == ((leaving, unknown),)
        beat = await coordinator.consumer_group_heartbeat(consumer_groups.heartbeat_request("m", 1))
        assert (beat.error, beat.message) == (NOT_FOUND, "Group g is not a consumer group.")
        (classic,) = await coordinator.describe_groups([GROUP])
        assert (classic.error, classic.message) == (NOT_FOUND, "Group g is not a classic group.")
        (consumer,) = await coordinator.consumer_group_describe([GROUP])
        assert (consumer.error, consumer.message) == (NOT_FOUND, "Group g is not a consumer group.")
        await world.assert_lasting((kind.type, GroupState.STABLE))

    run(scenario)


@built_in_types
def test_it_cannot_take_the_id_of_a_group_with_members(group_type: GroupType) -> None:
    async def scenario(world: World) -> None:
        assert await world.join(group_type) is NONE
        assert await world.coordinator.kind_heartbeat(StreamsLike) is NOT_FOUND
        assert [listed[0] for listed in await world.listed()] == [group_type]

    run(scenario)


def test_it_takes_over_an_empty_group_with_its_offsets() -> None:
    async def scenario(world: World) -> None:
        await world.joined(GROUP)
        await asyncio.sleep(SESSION_S)
        assert await world.commit() is NONE
        assert await world.coordinator.kind_heartbeat(StreamsLike) is NONE
        await world.assert_lasting((GroupType.STREAMS, GroupState.STABLE))
        assert await world.offset() == 5

    run(scenario)


@built_in_types
def test_a_replaceable_group_gives_way_with_its_offsets(group_type: GroupType) -> None:
    async def scenario(world: World) -> None:
        await world.empty_group(StreamsLike)
        assert await world.commit() is NONE
        assert await world.join(group_type) is NONE
        assert [listed[0] for listed in await world.listed()] == [group_type]
        assert await world.offset() == 5
        await asyncio.sleep(60)  # the member's session ends
        assert await world.coordinator.delete_groups([GROUP]) == [NONE]
        await world.assert_lasting()  # so the first group has left no record either

    run(scenario)


@built_in_types
def test_another_one_keeps_its_id_when_it_is_empty(group_type: GroupType) -> None:
    async def scenario(world: World) -> None:
        await world.empty_group(ShareLike)
        assert await world.join(group_type) is REFUSALS[group_type]
        await world.assert_lasting((GroupType.SHARE, GroupState.EMPTY))

    run(scenario)


def test_a_kind_without_offsets_refuses_them() -> None:
    async def scenario(world: World) -> None:
        await world.empty_group(ShareLike)
        assert await world.commit() is NOT_FOUND
        in_transaction = transactional(commit_request(GROUP, {("t", 0): 5}))
        assert (await world.coordinator.commit_transaction_offsets(in_transaction)).errors == (NOT_FOUND,)
        assert await world.offset() is None
        assert (await world.coordinator.delete_offsets(GROUP, [("t", 0)])).error is NOT_FOUND

    run(scenario)


@both_kinds
def test_it_is_deleted_once_it_is_empty(kind: type[ShareLike]) -> None:
    async def scenario(world: World) -> None:
        assert await world.coordinator.kind_heartbeat(kind) is NONE
        assert await world.coordinator.delete_groups([GROUP]) == [ErrorCode.NON_EMPTY_GROUP]
        await world.empty_group(kind)
        assert await world.coordinator.delete_groups([GROUP]) == [NONE]
        await world.assert_lasting()

    run(scenario)


def test_it_expires_with_its_last_offset() -> None:
    async def scenario(world: World) -> None:
        assert await world.coordinator.kind_heartbeat(StreamsLike) is NONE
        assert await world.commit() is NONE
        await asyncio.sleep(RETENTION_S - 1)
        await world.assert_lasting((GroupType.STREAMS, GroupState.EMPTY))
        await asyncio.sleep(20)
        await world.assert_lasting()
        assert await world.offset() is None

    run(scenario)


def test_a_kind_that_may_not_expire_stays() -> None:
    async def scenario(world: World) -> None:
        await world.empty_group(ShareLike)
        await asyncio.sleep(2 * RETENTION_S)
        await world.assert_lasting((GroupType.SHARE, GroupState.EMPTY))

    run(scenario)


def test_it_counts_towards_the_limit_of_groups() -> None:
    async def scenario(world: World) -> None:
        errors = [await world.coordinator.kind_heartbeat(ShareLike, group_id) for group_id in "abc"]
        assert errors == [NONE, NONE, ErrorCode.GROUP_MAX_SIZE_REACHED]
        assert await world.join(GroupType.CLASSIC) is ErrorCode.GROUP_MAX_SIZE_REACHED

    run(scenario)


@pytest.mark.rules("21")
def test_a_response_without_a_record_waits_for_earlier_records() -> None:
    async def scenario(world: World) -> None:
        world.log.auto = False
        beats = [asyncio.create_task(world.coordinator.kind_heartbeat(ShareLike)) for _ in range(2)]
        await asyncio.sleep(1)
        assert not any(beat.done() for beat in beats)
        world.log.replicate()
        assert await asyncio.gather(*beats) == [NONE, NONE]

    run(scenario, brokers=(1, 2))
