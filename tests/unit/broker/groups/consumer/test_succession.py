"""Who takes the place of a static member that was killed, and that nobody takes the place of a living one."""

from typing import Any

import pytest
from harness.consumer_groups import FakeTopics, GroupUnderTest, assigned, join_request
from klamm.broker.coordination.effects import Ticket
from klamm.broker.groups.group_request import ConsumerGroupHeartbeatResult
from klamm.broker.groups.modern.succession import RECONNECT_MS
from klamm.proto.errors import ErrorCode

SESSION_MS = 45_000


class World:
    """Static member `a` of instance `i` has both partitions, and sends heartbeats over connection 1."""

    def __init__(self) -> None:
        self.test = GroupUnderTest(FakeTopics({"t": 2}))
        result = self.test.join("a", "t", group_instance_id="i", connection_id=1)
        while result.heartbeat_interval_ms < 5_000:
            self.test.now_ms += result.heartbeat_interval_ms
            result = self.beat(1)
        self.due_ms = self.test.now_ms + result.heartbeat_interval_ms

    def beat(self, connection_id: int) -> ConsumerGroupHeartbeatResult:
        return self.test.beat("a", 2, group_instance_id="i", connection_id=connection_id)

    def join(self, member_id: str = "b") -> Ticket:
        """Another process wants the place."""
        ticket = self.test.new_ticket()
        request = join_request(member_id, "t", group_instance_id="i", connection_id=9)
        self.test.carry_out(self.test.group.heartbeat(request, ticket, self.test.now_ms))
        return ticket

    def response(self, ticket: Ticket) -> ConsumerGroupHeartbeatResult:
        """Lets the time pass until the answer comes."""
        while ticket not in self.test.responses:
            deadline_ms = self.test.group.next_deadline_ms()
            assert deadline_ms is not None
            self.test.tick(max(deadline_ms, self.test.now_ms))
        result: Any = self.test.responses[ticket]
        return result


@pytest.fixture
def world() -> World:
    return World()


def test_the_successor_of_a_killed_member_gets_its_partitions_when_no_heartbeat_comes(world: World) -> None:
    world.test.closed_connections.add(1)
    result = world.response(world.join())
    assert (result.error, result.member_id, assigned(result)) == (ErrorCode.NONE, "b", {"t": [0, 1]})
    assert world.test.now_ms == world.due_ms + RECONNECT_MS
    assert world.beat(2).error is ErrorCode.FENCED_INSTANCE_ID


def test_a_successor_that_comes_later_waits_only_for_a_connection_to_be_made(world: World) -> None:
    world.test.closed_connections.add(1)
    world.test.tick(world.due_ms + 10_000)
    assert world.response(world.join()).error is ErrorCode.NONE
    assert world.test.now_ms == world.due_ms + 10_000 + RECONNECT_MS


def test_a_member_that_is_connected_keeps_its_place(world: World) -> None:
    assert world.response(world.join()).error is ErrorCode.UNRELEASED_INSTANCE_ID
    world.test.tick(world.due_ms + 10_000)  # it is slow
    assert world.response(world.join()).error is ErrorCode.UNRELEASED_INSTANCE_ID


def test_a_member_whose_connection_was_replaced_keeps_its_place(world: World) -> None:
    world.test.closed_connections.add(1)
    early = world.join()
    assert early not in world.test.responses
    world.test.now_ms = world.due_ms + RECONNECT_MS - 1
    assert world.beat(2).error is ErrorCode.NONE
    assert world.response(early).error is ErrorCode.UNRELEASED_INSTANCE_ID
    assert world.response(world.join()).error is ErrorCode.UNRELEASED_INSTANCE_ID
    assert world.beat(2).error is ErrorCode.NONE


def test_an_older_connection_that_closes_late_means_nothing(world: World) -> None:
    world.beat(2)
    world.test.closed_connections.add(1)
    assert world.response(world.join()).error is ErrorCode.UNRELEASED_INSTANCE_ID


def test_of_two_successors_the_first_gets_the_place(world: World) -> None:
    world.test.closed_connections.add(1)
    first, second = world.join("b"), world.join("c")
    assert world.response(first).error is ErrorCode.NONE
    assert world.response(second).error is ErrorCode.UNRELEASED_INSTANCE_ID


def test_a_successor_that_no_longer_waits_takes_nobodys_place(world: World) -> None:
    world.test.closed_connections.add(1)
    ticket = world.join()
    world.test.group.forget_ticket(ticket)
    world.test.tick(world.due_ms + RECONNECT_MS)
    assert ticket not in world.test.responses
    assert world.beat(2).error is ErrorCode.NONE


def test_a_successor_joins_at_once_when_the_member_is_removed(world: World) -> None:
    world.test.closed_connections.add(1)
    ticket = world.join()
    world.test.beat("a", -1, group_instance_id="i")
    began_ms = world.test.now_ms
    assert world.response(ticket).error is ErrorCode.NONE
    assert world.test.now_ms == began_ms


def test_a_new_coordinator_leaves_members_their_session_time_to_come(world: World) -> None:
    """It does not know their connections."""
    world.test.closed_connections.add(1)
    world.test.reload()
    world.test.tick(world.test.now_ms)
    assert world.response(world.join()).error is ErrorCode.UNRELEASED_INSTANCE_ID
    world.test.tick(world.test.now_ms + SESSION_MS)
    assert world.response(world.join()).error is ErrorCode.NONE
