"""After a restore, groups of every kind have no members, and their epochs continue above the lost ones (rule 51)."""

from collections.abc import Awaitable, Callable

import pytest
from harness import consumer_groups, streams_groups
from harness.coordinator import CoordinatorUnderTest
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.groups.share_request import ShareHeartbeatRequest
from klamm.broker.tiering.restored_groups import RestoredGroups
from klamm.cluster.records import CONFIG_RESOURCE_TOPIC, config_record
from klamm.proto.restores import RESTORES, Restore, id_floor, with_restore

type Join = Callable[[CoordinatorUnderTest], Awaitable[int]]
"""Joins the group `g`, and returns the member's epoch."""
TOPICS = {"t": 1, **streams_groups.all_topics(1)}


async def classic(test: CoordinatorUnderTest) -> int:
    _, generation = await test.joined("g")
    return generation


async def consumer(test: CoordinatorUnderTest) -> int:
    return (await test.coordinator.consumer_group_heartbeat(consumer_groups.join_request("m", "t"))).member_epoch


async def share(test: CoordinatorUnderTest) -> int:
    return (await test.coordinator.share_heartbeat(ShareHeartbeatRequest("g", "m", 0, ("t",)))).member_epoch


async def streams(test: CoordinatorUnderTest) -> int:
    return (await test.coordinator.streams_group_heartbeat(streams_groups.join_request("m"))).member_epoch


async def note_restore(test: CoordinatorUnderTest, time_ms: int) -> None:
    test.on_command = lambda: note_restore(test, time_ms)  # a refresh of the metadata must not drop the setting
    old = test.image
    setting = config_record(CONFIG_RESOURCE_TOPIC, "t", RESTORES, with_restore("", Restore(time_ms, (0,))))
    test.image = old.replay([setting], old.end_offset)
    await test.coordinator.on_metadata(old, test.image)


async def restore_log(test: CoordinatorUnderTest) -> None:
    """Changes the coordinator's log as a restore from a bucket does, and loads it again."""
    (shard,) = test.coordinator.shards()
    groups = RestoredGroups()
    async for records in shard.log.read(1 << 20):
        assert isinstance(records, list)
        for record in records:
            groups.replay(record)
    shard.log.append(list(groups.changes(test.image, test.clock.wall_ms())), timeout_ms=1_000)
    await test.failover()


@pytest.mark.rules("51")
@pytest.mark.parametrize("is_in_backup", [True, False])
@pytest.mark.parametrize("join", [classic, consumer, share, streams])
def test_no_member_gets_an_epoch_of_the_lost_history(join: Join, is_in_backup: bool) -> None:
    async def main(loop: VirtualLoop) -> None:
        async with CoordinatorUnderTest(loop, topics=TOPICS) as test:
            if is_in_backup:
                assert 0 < await join(test) < 10
                await restore_log(test)
                assert [group.member_count for group in test.coordinator.groups()] == [0]
            restored_ms = test.clock.wall_ms()
            await note_restore(test, restored_ms)
            assert await join(test) > id_floor(restored_ms)

    run_virtual(main)


@pytest.mark.parametrize(("join", "epoch"), [(classic, 1), (consumer, 2), (share, 2), (streams, 2)])
def test_without_a_restore_the_first_member_gets_the_same_epoch_as_in_kafka(join: Join, epoch: int) -> None:
    async def main(loop: VirtualLoop) -> None:
        async with CoordinatorUnderTest(loop, topics=TOPICS) as test:
            assert await join(test) == epoch

    run_virtual(main)


def test_a_wrong_setting_cannot_use_up_the_epochs() -> None:
    async def main(loop: VirtualLoop) -> None:
        async with CoordinatorUnderTest(loop, topics=TOPICS) as test:
            await note_restore(test, 10**13)
            assert await classic(test) <= id_floor(test.clock.wall_ms()) + 1

    run_virtual(main)
