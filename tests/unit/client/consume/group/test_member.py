"""When a group member's loop wakes up, tested without a cluster."""

import asyncio
from random import Random
from types import SimpleNamespace
from typing import cast
from unittest.mock import AsyncMock, Mock

import pytest
from harness.virtual_loop import VirtualClock, VirtualLoop, run_virtual
from klamm.client.consume.config import consumer_config
from klamm.client.consume.group.member import GroupMember
from klamm.client.network.cluster_client import ClusterClient
from klamm.client.network.coordinator import CoordinatorClient
from klamm.proto import broker_pb2
from klamm.proto.errors import KafkaError, NodeNotReadyError


class Member(GroupMember):
    """Counts how often its timer wakes it."""

    wakes = 0

    def _on_timer(self) -> None:
        self.wakes += 1
        super()._on_timer()


@pytest.mark.parametrize("error", [NodeNotReadyError("no broker answers"), RuntimeError("a bug")])
def test_while_the_cluster_is_away_it_does_not_wake_up_for_the_age_of_its_metadata(error: Exception) -> None:
    """It once woke up a thousand times a second while a metadata refresh was in flight or in backoff. After an
    unexpected error it must also wait before it tries again."""

    async def scenario(loop: VirtualLoop) -> tuple[int, int]:
        refreshes = 0

        async def refresh() -> None:
            nonlocal refreshes
            refreshes += 1
            await asyncio.sleep(1.5)
            raise error

        cluster = SimpleNamespace(
            clock=VirtualClock(loop), random=Random(1), on_change=[], refreshed_at_ms=-1, topics=set(), refresh=refresh,
            pause_ms=lambda wanted_ms: wanted_ms,
        )  # fmt: skip
        config = consumer_config({"bootstrap_servers": "127.0.0.1:1", "group_id": "g"})
        coordinator = cast("CoordinatorClient", SimpleNamespace(note=lambda _: None))
        member = Member(config, cast("ClusterClient", cluster), coordinator, lambda: (), lambda: None)
        member.subscribe(frozenset({"orders"}), None)
        await asyncio.sleep(10)
        await member.close()
        return refreshes, member.wakes

    refreshes, wakes = run_virtual(scenario)
    assert refreshes >= 5  # it keeps trying
    assert wakes <= 2 * refreshes


@pytest.mark.parametrize("failing_call", ["JoinGroup", "SyncGroup"])
def test_an_unexpected_error_reaches_the_program_and_the_member_joins_again(failing_call: str) -> None:
    """The member once waited forever for the answer of the task that had failed, and poll() returned nothing."""

    async def scenario(loop: VirtualLoop) -> None:
        bug = RuntimeError("a bug")
        calls = []

        async def call(name: str, *_: object) -> object:
            calls.append(name)
            if name == failing_call:
                raise bug
            return broker_pb2.JoinGroupResponse(generation_id=1, member_id="me", protocol_name="range")

        cluster = SimpleNamespace(
            clock=VirtualClock(loop), random=Random(1), on_change=[], refreshed_at_ms=10**12, topics=set(),
            waits=Mock(), refresh=AsyncMock(),
        )  # fmt: skip
        config = consumer_config({"bootstrap_servers": "127.0.0.1:1", "group_id": "g"})
        coordinator = cast("CoordinatorClient", Mock(call=call, call_patiently=call))
        member = Member(config, cast("ClusterClient", cluster), coordinator, lambda: (), lambda: None)
        member.subscribe(frozenset({"orders"}), None)
        await member.prepared(lost=False)
        await asyncio.sleep(1)
        error = await member.join()
        assert isinstance(error, KafkaError) and error.__cause__ is bug
        assert await member.join() is None
        await member.prepared(lost=True)  # other members may have its partitions by now
        await asyncio.sleep(1)
        assert calls.count("JoinGroup") == 2
        await member.close()

    run_virtual(scenario)
