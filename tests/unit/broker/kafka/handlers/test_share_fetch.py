"""ShareFetch and ShareAcknowledge through a listener: sessions, acknowledgements, permissions and quotas."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from datetime import timedelta
from typing import Any
from unittest.mock import Mock
from uuid import UUID

import pytest
from harness import access_permissions
from harness.client_quotas import EVERYBODY, limit
from harness.kafka_client import KafkaClient, part
from harness.kafka_fetch import partitions_of
from harness.kafka_listener import Serving, serving, soon
from harness.share_leader import GROUP, ShareLeader, with_share_leader
from kio.schema.errors import ErrorCode
from klamm.broker.security.authorizer import Authorization
from klamm.broker.shares.delivery import FetchLimits
from klamm.broker.shares.stored_state import RecordState, Snapshot, StateRange
from klamm.cluster.security.acls import Operation, ResourceType
from klamm.proto.errors import ErrorCode as Refused
from klamm.proto.identifiers import TopicIdPartition

LONG = timedelta(seconds=60)
ONE = FetchLimits(1, is_strict=True, max_bytes=1, min_bytes=1, max_wait_ms=60_000)
type Batch = tuple[int, int, tuple[int, ...]]
"""First and last offset, and the types."""


class Member:
    """Counts its session's epoch by itself, unless it is given one."""

    def __init__(self, client: KafkaClient, partition: TopicIdPartition, member_id: str, version: int) -> None:
        self.client = client
        self.partition = partition
        self.member_id = member_id
        self.version = version
        self.epoch = -1

    async def fetch(self, *batches: Batch, **fields: Any) -> Any:
        usual = {"max_wait": LONG, "min_bytes": 1, "max_records": 500, "batch_size": 500, "forgotten_topics_data": ()}
        return await self._call("share_fetch", "Fetch", batches, usual | fields)

    async def acknowledge(self, *batches: Batch, **fields: Any) -> Any:
        return await self._call("share_acknowledge", "Acknowledge", batches, fields)

    async def _call(self, api: str, kind: str, batches: Sequence[Batch], fields: dict[str, Any]) -> Any:
        def make(name: str, **values: Any) -> Any:
            return part(api, self.version, name, **values)

        acknowledged = tuple(
            make("AcknowledgementBatch", first_offset=first, last_offset=last, acknowledge_types=types)
            for first, last, types in batches
        )
        topic_id, number = self.partition
        partition = make(f"{kind}Partition", partition_index=number, acknowledgement_batches=acknowledged)
        if "share_session_epoch" not in fields:
            self.epoch += 1
        usual = {"group_id": GROUP, "member_id": self.member_id, "share_session_epoch": self.epoch}
        topics = (make(f"{kind}Topic", topic_id=topic_id, partitions=(partition,)),)
        return await self.client.call(api, self.version, **usual | {"topics": topics} | fields)


@asynccontextmanager
async def listening(it: ShareLeader) -> AsyncIterator[Serving]:
    async with serving(replace(it.broker.context, share_manager=it.share_manager)) as served:
        yield served


@asynccontextmanager
async def member_of(it: ShareLeader, served: Serving, member_id: str = "a", version: int = 2) -> AsyncIterator[Member]:
    async with served.client() as client:
        yield Member(client, it.partition(), member_id, version)


def acquired(response: Any) -> list[tuple[int, int, int]]:
    acquired = (each for partition in partitions_of(response) for each in partition.acquired_records)
    return [(each.first_offset, each.last_offset, each.delivery_count) for each in acquired]


def errors(response: Any) -> list[ErrorCode]:
    assert response.error_code is ErrorCode.none
    return [partition.error_code for partition in partitions_of(response)]


async def until_waiting(it: ShareLeader) -> None:
    await soon(lambda: any(led.waiting for led in it.share_manager.partitions))


@with_share_leader()
async def test_every_version_delivers_and_takes_acknowledgements_of_mixed_types(it: ShareLeader) -> None:
    async with listening(it) as served:
        for version, base in ((1, 0), (2, 5)):
            async with member_of(it, served, version=version) as member:
                await it.fill(5)
                response = await member.fetch()
                assert (acquired(response), response.acquisition_lock_timeout.seconds) == ([(base, base + 4, 1)], 30)
                response = await member.fetch((base, base + 3, (1, 0, 2, 3)), (base + 4, base + 4, (1,)))
                assert acquired(response) == [(base + 2, base + 2, 2)]
                assert [each.acknowledge_error_code for each in partitions_of(response)] == [0]
                response = await member.acknowledge((base + 2, base + 2, (1,)), share_session_epoch=-1)
                assert errors(response) == [ErrorCode.none]
                assert it.store.snapshots[it.partition()] == Snapshot(base + 5)
                assert not it.share_manager.members


@with_share_leader(sessions_max=1)
async def test_the_rules_of_sessions(it: ShareLeader) -> None:
    async with listening(it) as served, member_of(it, served) as member, member_of(it, served, "b") as other:

        async def error(epoch: int, *batches: Batch, by: Member = member, **fields: Any) -> str:
            response = await by.fetch(*batches, share_session_epoch=epoch, max_wait=timedelta(0), **fields)
            return str(response.error_code.name)

        assert await error(1) == await error(-1) == "share_session_not_found"
        assert await error(0, (0, 0, (1,))) == "invalid_request"
        for fields in ({"member_id": ""}, {"member_id": "m" * 37}, {"group_id": None}, {"share_acquire_mode": 2}):
            assert await error(0, by=member, **fields) == "invalid_request"
        assert [await error(epoch) for epoch in (0, 0, 1, 1, 3, -2, 2)] == [
            *["none"] * 3,
            *["invalid_share_session_epoch"] * 3,
            "none",
        ]
        assert (await member.acknowledge(share_session_epoch=0)).error_code is ErrorCode.invalid_share_session_epoch
        assert await error(0, by=other) == "share_session_limit_reached"
        assert [await error(-1), await error(3), await error(0, by=other)] == [
            "none",
            "share_session_not_found",
            "none",
        ]


@with_share_leader()
async def test_wrong_acknowledgements_change_nothing(it: ShareLeader) -> None:
    async with listening(it) as served, member_of(it, served) as member, member_of(it, served, "b") as other:
        await it.fill(3)
        await member.fetch()
        for batches in (
            [(1, 0, (1,))],
            [(-1, 0, (1,))],
            [(0, 2, ())],
            [(0, 2, (1, 1))],
            [(0, 1, (1,)), (1, 2, (1,))],
            [(0, 0, (1,)), (1, 1, (5,))],  # Klamm's own type
            [(0, 0, (4,))],  # the request does not say that it renews
            [(0, 2**63 - 1, (1,))],
        ):
            assert errors(await member.acknowledge(*batches)) == [ErrorCode.invalid_request], batches
        await other.fetch(max_records=0)
        assert errors(await other.acknowledge((0, 0, (1,)))) == [ErrorCode.invalid_record_state]
        assert "write" not in it.store.calls


@with_share_leader()
async def test_a_fetch_of_no_bytes_gets_no_records(it: ShareLeader) -> None:
    async with listening(it) as served, member_of(it, served) as member:
        await it.fill(2)
        assert acquired(await member.fetch(max_records=1, share_acquire_mode=1, max_bytes=1)) == [(0, 0, 1)]
        assert acquired(await member.fetch(max_bytes=0, max_wait=timedelta(milliseconds=1))) == []
        assert acquired(await member.fetch()) == [(1, 1, 1)]


@with_share_leader()
async def test_a_request_that_renews_fetches_nothing(it: ShareLeader) -> None:
    async with listening(it) as served, member_of(it, served) as member:
        await it.fill(2)
        assert acquired(await member.fetch(max_records=1, share_acquire_mode=1)) == [(0, 0, 1)]
        nothing = {"max_wait": timedelta(0), "min_bytes": 0, "max_bytes": 0, "max_records": 0}
        response = await member.fetch((0, 0, (4,)), is_renew_ack=True, **nothing)
        assert [(each.acknowledge_error_code, each.acquired_records) for each in partitions_of(response)] == [(0, ())]
        assert (await member.fetch((0, 0, (4,)), is_renew_ack=True)).error_code is ErrorCode.invalid_request


@with_share_leader()
async def test_a_closed_connection_releases_at_once_even_while_its_fetch_waits(it: ShareLeader) -> None:
    async with listening(it) as served, member_of(it, served, "b") as other:
        await it.fill(1)
        async with member_of(it, served) as member:
            await member.fetch()
            waiting = asyncio.create_task(member.fetch())
            await until_waiting(it)
            waiting.cancel()
        assert acquired(await other.fetch()) == [(0, 0, 2)]


@with_share_leader()
async def test_records_come_back_together_after_an_orderly_close_and_halved_after_two_crashes(it: ShareLeader) -> None:
    async with listening(it) as served, member_of(it, served, "b") as other:
        assert acquired(await other.fetch(max_wait=timedelta(0))) == []
        await it.fill(3)
        async with member_of(it, served) as member:
            await member.fetch()
            await member.acknowledge(share_session_epoch=-1)
        assert acquired(await other.fetch()) == [(0, 2, 2)]
        await it.fill(3)
        for count in (1, 2):
            async with member_of(it, served, f"crash {count}") as member:
                assert acquired(await member.fetch()) == [(3, 5, count)]
        assert acquired(await other.fetch((0, 2, (1,)))) == [(3, 3, 3)]


@pytest.mark.rules("S9")
@with_share_leader()
async def test_a_connection_that_the_broker_closes_costs_no_attempt(it: ShareLeader) -> None:
    async with listening(it) as served:
        await it.fill(1)
        async with member_of(it, served) as member:
            await member.fetch()
            for connection in tuple(served.listener.limits.connections):
                connection.abort("the broker is cut off")
            await soon(lambda: not it.share_manager.members)
        async with member_of(it, served, "b") as other:
            assert acquired(await other.fetch()) == [(0, 0, 1)]


@with_share_leader()
async def test_a_session_outlives_a_connection_that_it_has_left(it: ShareLeader) -> None:
    async with listening(it) as served, served.client() as later:
        await it.fill(1)
        async with member_of(it, served) as member:
            await member.fetch()
            member.client = later
            await member.acknowledge()
        await soon(lambda: len(served.listener.limits.connections) == 1)
        assert errors(await member.acknowledge((0, 0, (1,)))) == [ErrorCode.none]


@with_share_leader()
async def test_the_session_of_a_silent_member_ends(it: ShareLeader) -> None:
    it.configure(share_record_lock_duration_ms=10, share_session_timeout_ms=10)
    async with listening(it) as served, member_of(it, served) as member:
        await it.fill(1)
        await member.fetch()
        await soon(lambda: not it.share_manager.members)
        assert (await member.fetch()).error_code is ErrorCode.share_session_not_found
        assert it.store.snapshots[it.partition()] == Snapshot(0, (StateRange(0, 0, RecordState.AVAILABLE, 1),))
    it.configure(share_record_lock_duration_ms=30_000)
    async with listening(it) as served, member_of(it, served, "b") as other:
        assert acquired(await other.fetch()) == [(0, 0, 2)]  # until now, the leader had to remember the crash
        await other.acknowledge(share_session_epoch=-1)
    await soon(lambda: not it.share_manager.partitions)


@with_share_leader()
async def test_an_empty_request_keeps_the_session_alive(it: ShareLeader) -> None:
    async with listening(it) as served, member_of(it, served) as member:
        await member.fetch(max_wait=timedelta(0))
        it.skip(it.settings.share_record_lock_duration_ms + it.settings.share_session_timeout_ms)
        assert errors(await member.acknowledge()) == [ErrorCode.none]
        (at_leader,) = it.share_manager.members
        at_leader._close_if_idle()  # as its timer would now
        assert not at_leader.is_closed


@with_share_leader()
async def test_a_member_keeps_its_records_of_a_forgotten_partition_and_gets_no_more(it: ShareLeader) -> None:
    async with listening(it) as served, member_of(it, served) as member:
        await it.fill(1)
        await member.fetch()
        await it.fill(1)
        forgotten = (part("share_fetch", 2, "ForgottenTopic", topic_id=it.partition().topic_id, partitions=(0,)),)
        assert not (await member.fetch(topics=(), forgotten_topics_data=forgotten, max_wait=timedelta(0))).responses
        assert errors(await member.acknowledge((0, 0, (1,)))) == [ErrorCode.none]


@with_share_leader(racks=("", ""))
async def test_errors_of_partitions_name_the_leader(it: ShareLeader) -> None:
    await it.broker.create_topic("elsewhere", [2, 1])
    async with listening(it) as served, member_of(it, served) as member:
        member.partition = it.partition(0, "elsewhere")
        for response in (await member.fetch(), await member.acknowledge((0, 0, (1,)))):
            assert errors(response) == [ErrorCode.not_leader_or_follower]
            assert partitions_of(response)[0].current_leader.leader_id == 2
            assert [each.node_id for each in response.node_endpoints] == [2]
        member.partition = it.partition(7)
        assert errors(await member.fetch(share_session_epoch=0)) == [ErrorCode.unknown_topic_or_partition]
        member.partition = TopicIdPartition(UUID(int=99), 0)
        assert errors(await member.fetch(share_session_epoch=0)) == [ErrorCode.unknown_topic_id]


@with_share_leader(authorization=Authorization(enabled=True))
async def test_permissions_are_checked_at_each_request_and_after_a_wait(it: ShareLeader) -> None:
    group = access_permissions.entry(Operation.READ, ResourceType.GROUP, GROUP)
    topic = access_permissions.entry(Operation.READ, ResourceType.TOPIC, "t")
    refused = [ErrorCode.topic_authorization_failed]
    async with listening(it) as served, member_of(it, served) as member:
        assert (await member.fetch(share_session_epoch=0)).error_code is ErrorCode.group_authorization_failed
        await access_permissions.add(it.broker, group)
        assert errors(await member.fetch()) == refused
        await access_permissions.add(it.broker, topic)
        waiting = asyncio.create_task(member.fetch())
        await until_waiting(it)
        await access_permissions.remove(it.broker, topic)
        await it.fill(1)
        assert (errors(await waiting), acquired(await waiting), partitions_of(await waiting)[0].records) == (
            refused,
            [],
            b"",
        )
        assert errors(await member.acknowledge((0, 0, (1,)))) == refused
        await access_permissions.add(it.broker, topic)
        assert acquired(await member.fetch()) == [(0, 0, 1)]
        await access_permissions.remove(it.broker, group)
        assert (await member.acknowledge((0, 0, (1,)))).error_code is ErrorCode.group_authorization_failed


@with_share_leader()
async def test_a_member_over_its_quota_is_told_and_others_of_its_user_get_nothing(it: ShareLeader) -> None:
    await limit(it.broker, EVERYBODY, consumer_byte_rate=100.0)
    async with listening(it) as served, member_of(it, served) as member, member_of(it, served, "b") as other:
        for _ in range(2):
            await it.fill(1, size=10_000)
        for each, expected in ((member, [(0, 0, 1)]), (other, [])):
            response = await each.fetch()
            assert (acquired(response), response.throttle_time > timedelta(0)) == (expected, True)
        assert (await it.member("c").acquire_from([it.partition()], ONE))[0].ranges == ((1, 1, 1),)


@with_share_leader()
async def test_a_new_session_does_not_end_that_of_another_client(it: ShareLeader) -> None:
    await it.fill(1)
    owner = it.member("a")  # as for a stream of jobs
    assert (await owner.acquire(ONE))[0].ranges == ((0, 0, 1),)
    async with listening(it) as served, member_of(it, served, "a") as other:
        assert (await other.fetch()).error_code is ErrorCode.group_authorization_failed
    assert not owner.is_closed


@pytest.mark.buffers("share_sessions")
@with_share_leader()
async def test_one_user_cannot_take_all_share_sessions(it: ShareLeader) -> None:
    it.share_manager.sessions.limit = 20
    opened = [it.share_manager.open(GROUP, str(number), "User:ann") for number in range(20)]
    assert opened.count(Refused.SHARE_SESSION_LIMIT_REACHED) == 2
    async with listening(it) as served, member_of(it, served) as member:
        assert not (await member.fetch(max_wait=timedelta(0))).error_code
        assert it.share_manager.sessions.held_by("127.0.0.1") == 1


@pytest.mark.buffers("share_session_partitions")
@with_share_leader()
async def test_the_share_sessions_of_a_user_have_only_so_many_partitions(it: ShareLeader) -> None:
    async with listening(it) as served, member_of(it, served) as first, served.client() as client:
        budget = served.listener.broker.share_sessions.budget
        budget.limit = 2
        await first.fetch(max_wait=timedelta(0))
        refused = await Member(client, first.partition, "b", 2).fetch(max_wait=timedelta(0))
        assert refused.error_code == ErrorCode.share_session_limit_reached and budget.total == 1


@with_share_leader()
async def test_nothing_is_acquired_while_a_memory_limit_leaves_no_room(it: ShareLeader) -> None:
    unsent: Any = it.broker.context.unsent_responses
    unsent._is_reduced = True
    other = Mock(idle_since=asyncio.get_running_loop().time)
    unsent.set(other, "other", unsent.limit)
    async with listening(it) as served, member_of(it, served) as member:
        await it.fill(5)
        assert acquired(await member.fetch(max_wait=timedelta(milliseconds=20))) == []
        unsent.release(other)
        assert acquired(await member.fetch()) == [(0, 4, 1)]
