"""A change of topics wakes the groups that it concerns, and no others."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import Any
from unittest.mock import patch

import pytest
from harness import consumer_groups, streams_groups
from harness.coordinator import CoordinatorUnderTest, commit_request, fetch_request, transactional
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.groups.classic.group import ClassicGroup
from klamm.broker.groups.consumer.group import ConsumerGroup
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.groups.offset_removal import OffsetRemoval
from klamm.broker.groups.share.group import ShareGroup
from klamm.broker.groups.share_request import ShareHeartbeatRequest
from klamm.broker.groups.streams.group import StreamsGroup
from klamm.broker.groups.streams.topology import Subtopology, Topology
from klamm.cluster.security.access_rules import AccessRules
from klamm.node.process.time_slice import next_turn
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import TopicId

KINDS = ("consumer", "share", "streams")
RETENTION_MS = 60_000
TOPIC_IDS = {name: TopicId(int=number) for number, name in enumerate(("t", "u", "new"), start=10)}


class World(CoordinatorUnderTest):
    """Each group has the one member "m". As in a real cluster, a new image shares what has not changed."""

    async def metadata(self, topics: dict[str, int] | None = None, topic_ids: Any = None, **changes: Any) -> None:
        self.topics = topics or self.topics
        old = self.image
        fresh = self.log.image(self.topics, TOPIC_IDS)
        self.image = replace(fresh, **{"access_rules": old.access_rules, **changes})
        self.coordinator.resign(self.image)
        self.log.tell(self.broker)
        await self.coordinator.on_metadata(old, self.image)

    async def beat(self, kind: str, group_id: str, epoch: int, *names: str, **fields: Any) -> Any:
        """Sends a heartbeat. With `names`, it also has a subscription."""
        result: Any
        if kind == "share":
            request = ShareHeartbeatRequest(group_id, "m", epoch, names or None)
            result = await self.coordinator.share_heartbeat(request)
        elif kind == "consumer":
            join = consumer_groups.join_request("m", *names, **fields)
            beat = join if epoch == 0 else consumer_groups.heartbeat_request("m", epoch)
            beat = replace(beat, group_id=group_id, subscribed_topic_names=names or beat.subscribed_topic_names)
            result = await self.coordinator.consumer_group_heartbeat(beat)
        else:
            topology = Topology(0, (Subtopology("0", names),))
            first = streams_groups.join_request("m", topology=topology)
            sent = first if epoch == 0 else streams_groups.heartbeat_request("m", epoch)
            result = await self.coordinator.streams_group_heartbeat(replace(sent, group_id=group_id))
        assert result.error is ErrorCode.NONE
        return result

    def stored_partitions(self, group_id: str) -> int:
        found = self.coordinator.share_state.find(group_id)
        assert not isinstance(found, ErrorCode)
        return len(found[1].stored.partitions)


def run(scenario: Callable[[World], Awaitable[None]]) -> None:
    async def main(loop: VirtualLoop) -> None:
        config = GroupConfig(offsets_retention_ms=RETENTION_MS, offsets_retention_check_interval_ms=RETENTION_MS)
        async with World(loop, config=config, topics={"t": 2, "u": 1}) as world:
            await scenario(world)

    run_virtual(main)


@contextmanager
def visited_groups() -> Iterator[set[str]]:
    """Collects the ids of the groups that are woken, or whose offsets are checked."""
    visited: set[str] = set()
    methods: list[tuple[type, str]] = [
        (kind, "metadata_changed") for kind in (ClassicGroup, ConsumerGroup, ShareGroup, StreamsGroup)
    ]
    with ExitStack() as stack:
        spies = [
            stack.enter_context(patch.object(owner, name, autospec=True, side_effect=getattr(owner, name)))
            for owner, name in (*methods, (OffsetRemoval, "expire_group"))
        ]
        yield visited
    *wakes, expiry = spies
    visited.update(call.args[0].group_id for spy in wakes for call in spy.call_args_list)
    visited.update(call.args[1].key for call in expiry.call_args_list)


def partition_count(kind: str, result: Any) -> int:
    if kind == "streams":
        return len(result.tasks.active)
    return sum(map(len, result.assignment.values()))


@pytest.mark.parametrize(
    ("topics", "expected"),
    [
        ({"t": 2, "u": 1}, set()),  # as after a change of a leader or an ISR
        ({"t": 2, "u": 1, "new": 1}, {"pattern"}),
        ({"t": 2, "u": 2}, {"pattern", "consumer-u", "share-u", "streams-u"}),
        ({"t": 2}, {"pattern", "consumer-u", "share-u", "streams-u", "offsets-u", "idle-share-u"}),
    ],
    ids=["unchanged", "created", "grown", "deleted"],
)
def test_only_the_groups_of_a_changed_topic_are_visited(topics: dict[str, int], expected: set[str]) -> None:
    async def scenario(world: World) -> None:
        for name in ("t", "u"):
            await world.coordinator.commit_offsets(commit_request(f"offsets-{name}", {(name, 0): 1}))
            await world.joined(f"classic-{name}", topics=(name,))
            for kind in KINDS:
                await world.beat(kind, f"{kind}-{name}", 0, name)
        for kind, name in (("consumer", "u"), ("share", "u"), *((kind, "t") for kind in KINDS)):
            await world.beat(kind, f"idle-{kind}-{name}", 0, name)
            await world.beat(kind, f"idle-{kind}-{name}", -1)
        await world.beat("consumer", "pattern", 0, subscribed_topic_regex="x.*")

        with visited_groups() as visited:
            await world.metadata(topics)
            await asyncio.sleep(1)
        assert visited == expected

    run(scenario)


def test_new_acls_wake_only_the_groups_with_a_pattern() -> None:
    async def scenario(world: World) -> None:
        await world.beat("consumer", "names", 0, "t")
        await world.beat("consumer", "pattern", 0, subscribed_topic_regex="t.*")
        with visited_groups() as visited:
            await world.metadata(access_rules=AccessRules())
        assert visited == {"pattern"}

    run(scenario)


@pytest.mark.parametrize("fails_over", [False, True])
@pytest.mark.parametrize("kind", KINDS)
def test_a_member_gets_a_topic_that_is_created_after_its_join(kind: str, fails_over: bool) -> None:
    async def scenario(world: World) -> None:
        last = await world.beat(kind, "g", 0, "new")
        if fails_over:
            await world.failover()
            last = await world.beat(kind, "g", last.member_epoch)
        for count in (3, 4):
            await world.metadata({"t": 2, "new": count})
            last = await world.beat(kind, "g", last.member_epoch)
            assert partition_count(kind, last) == count

    run(scenario)


@pytest.mark.parametrize("kind", KINDS)
def test_an_idle_group_sees_the_changes_for_which_it_was_not_woken(kind: str) -> None:
    async def scenario(world: World) -> None:
        await world.beat(kind, "g", 0, "t")
        await world.beat(kind, "g", -1)
        await world.metadata({"t": 3, "new": 1})
        assert partition_count(kind, await world.beat(kind, "g", 0, "t")) == 3

    run(scenario)


@pytest.mark.parametrize("kind", ["consumer", "share"])
def test_a_group_watches_the_topics_of_a_changed_subscription(kind: str) -> None:
    async def scenario(world: World) -> None:
        last = await world.beat(kind, "g", 0, "missing")
        last = await world.beat(kind, "g", last.member_epoch, "new")
        await world.metadata({"t": 2, "new": 3})
        assert partition_count(kind, await world.beat(kind, "g", last.member_epoch)) == 3

    run(scenario)


def test_idle_share_groups_forget_a_deleted_topic_in_several_time_slices() -> None:
    async def scenario(world: World) -> None:
        for group_id in "ab":
            await world.beat("share", group_id, 0, "t", "u")
            await world.beat("share", group_id, -1)
        with patch("klamm.node.process.scheduler.TIME_SLICE_SECONDS", 0):
            await world.metadata({"t": 2})
        assert [world.stored_partitions(group_id) for group_id in "ab"] == [2, 3]
        await next_turn()
        assert [world.stored_partitions(group_id) for group_id in "ab"] == [2, 2]

    run(scenario)


def test_a_refused_append_is_repeated_after_the_next_change_of_any_topic() -> None:
    async def scenario(world: World) -> None:
        await world.beat("share", "g", 0, "u")
        with patch("klamm.broker.groups.share.state_keeper.append", return_value=ErrorCode.NOT_COORDINATOR):
            await world.metadata({"t": 2, "u": 3})
        assert world.stored_partitions("g") == 1
        await world.metadata()
        assert world.stored_partitions("g") == 3

    run(scenario)


def test_a_deletion_also_removes_offsets_that_wait_for_a_transaction() -> None:
    async def scenario(world: World) -> None:
        result = await world.coordinator.commit_transaction_offsets(transactional(commit_request("g", {("u", 0): 1})))
        assert result.errors == (ErrorCode.NONE,)
        await world.metadata({"t": 2})
        await asyncio.sleep(1)
        assert not list(world.coordinator.groups())

    run(scenario)


def test_frequent_deletions_do_not_put_off_the_expiry_of_offsets() -> None:
    async def scenario(world: World) -> None:
        await world.coordinator.commit_offsets(commit_request("g", {("t", 0): 1}))
        assert (await world.coordinator.fetch_offsets(fetch_request("g", ("t", 0)))).error is ErrorCode.NONE
        for _ in range(5):
            await world.metadata({"t": 2, "new": 1})
            await world.metadata({"t": 2})
            await asyncio.sleep(RETENTION_MS / 2_000)
        assert not list(world.coordinator.groups())

    run(scenario)
