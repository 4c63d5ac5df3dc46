"""Groups that nobody uses keep their offsets, leave the metrics after a week, and can be deleted by their age."""

import asyncio

from harness.coordinator import CoordinatorUnderTest, commit_request, fetch_request, transactional
from harness.virtual_loop import run_virtual
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.groups.group_request import LeaveRequest, LeavingMember
from klamm.broker.groups.share.unfinished_jobs import unfinished_jobs
from klamm.broker.groups.share_request import ShareHeartbeatRequest
from klamm.broker.monitoring.group_metrics import group_families
from klamm.node.process.time_slice import TimeSlice
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import TopicIdPartition

DAY_S = 86_400
DAY_MS = 1000 * DAY_S
COUNT = "kafka_coordinator_group_groupmetadatamanager_numgroups"


def run(scenario):
    async def main(loop):
        config = GroupConfig(offsets_retention_check_interval_ms=DAY_MS)
        async with CoordinatorUnderTest(loop, config=config) as world:
            await scenario(world)

    run_virtual(main)


async def commit(world, *group_ids):
    for group_id in group_ids:
        result = await world.coordinator.commit_offsets(commit_request(group_id, {("t", 0): 1}))
        assert result.errors == (ErrorCode.NONE,)


def scrape(world):
    return {family.name: list(family.samples) for family in group_families(world.coordinator, lambda _: 5)}


def groups_with_series(world):
    samples = [sample for family in scrape(world).values() for sample in family]
    return {sample.labels.split('"')[1] for sample in samples if sample.labels}


async def empty_for(world, days):
    _, groups = await world.coordinator.list_groups((), (), empty_for_ms=days * DAY_MS)
    return {group.group_id for group in groups}


def test_offsets_do_not_expire_by_default():
    async def scenario(world):
        await commit(world, "monthly")
        await asyncio.sleep(40 * DAY_S)
        fetched = await world.coordinator.fetch_offsets(fetch_request("monthly", ("t", 0)))
        assert [offset.offset for offset in fetched.offsets] == [1]

    run(scenario)


def test_a_group_has_no_series_after_a_week_until_it_is_used_again():
    async def scenario(world):
        await commit(world, "commits", "joins", "stays")
        await asyncio.sleep(6 * DAY_S)
        assert groups_with_series(world) == {"commits", "joins", "stays"}
        await asyncio.sleep(DAY_S + 1)
        assert groups_with_series(world) == set()
        await world.failover()
        assert groups_with_series(world) == set()
        assert [scrape(world)[name][0].value for name in (COUNT, COUNT + "empty")] == [3, 3]

        await commit(world, "commits")
        member_id, _ = await world.joined("joins")
        assert groups_with_series(world) == {"commits", "joins"}
        await world.coordinator.leave(LeaveRequest("joins", (LeavingMember(member_id, None),)))
        await asyncio.sleep(6 * DAY_S)
        assert groups_with_series(world) == {"commits", "joins"}
        assert world.coordinator.is_dormant("stays")

    run(scenario)


def test_only_groups_that_are_still_unused_are_deleted_by_their_age():
    async def scenario(world):
        await commit(world, "old", "commits", "joins", "in-transaction", "klamm-sent-back.mails", "klamm-migrate")
        await asyncio.sleep(31 * DAY_S)
        await commit(world, "new")
        names = ["old", "commits", "joins", "in-transaction"]
        assert await empty_for(world, 30) == set(names)
        assert await empty_for(world, 32) == set()

        await commit(world, "commits")
        member_id, _ = await world.joined("joins")
        await world.coordinator.leave(LeaveRequest("joins", (LeavingMember(member_id, None),)))
        await world.coordinator.commit_transaction_offsets(
            transactional(commit_request("in-transaction", {("t", 0): 2}))
        )

        errors = await world.coordinator.delete_groups(names, 30 * DAY_MS)
        assert errors == [ErrorCode.NONE, *[ErrorCode.NON_EMPTY_GROUP] * 3]

    run(scenario)


def test_the_search_for_unfinished_jobs_visits_only_queues(monkeypatch):
    visits = []

    class CountingSlice(TimeSlice):
        async def pause(self):
            visits.append(self)

    async def scenario(world):
        await commit(world, *(f"unused-{number}" for number in range(20)))
        await world.coordinator.share_heartbeat(ShareHeartbeatRequest("mailers", "worker", 0, ("t",)))
        await world.failover()
        shards = list(world.coordinator.shards())
        response = await unfinished_jobs(shards, [TopicIdPartition(shards[0].topic_id_of("t"), 0)])
        assert len(response.partitions[0].starts) == 1
        assert len(visits) == 1

    monkeypatch.setattr("klamm.broker.groups.share.unfinished_jobs.TimeSlice", CountingSlice)
    run(scenario)
