"""What the leader of a partition tells coordinators, from its real log."""

from typing import Any
from uuid import UUID

from harness.record_batches import record_batch
from harness.share_leader import GROUP, ShareLeader, with_share_leader
from klamm.broker.shares.leader_answers import LeaderAnswers
from klamm.broker.shares.snapshot_codec import encode_snapshot
from klamm.broker.shares.state_requests import partition_request
from klamm.broker.shares.stored_state import Snapshot
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import TopicIdPartition

LATEST, EARLIEST, HOUR_MS = -1, -2, 3_600_000


async def start(leader: ShareLeader, timestamp: int, partition: TopicIdPartition | None = None, **fields: Any) -> int:
    """The offset, or the error."""
    answers = LeaderAnswers(leader.broker.replica_manager, leader.share_manager, lambda: leader.broker.cluster.image)
    request = partition_request(partition or leader.partition(), timestamp=timestamp, **{"leader_epoch": -1} | fields)
    answer = await answers.start(GROUP, request)
    return ErrorCode.of(answer.error_code) if answer.error_code else answer.start_offset


@with_share_leader()
async def test_start_offsets_by_time_and_by_isolation_level(leader: ShareLeader) -> None:
    await leader.fill(3)
    later_ms = leader.wall_ms() + 1
    while leader.wall_ms() < later_ms:
        pass
    await leader.fill(2)
    await leader.fill(4, transactional=True, producer_id=7, producer_epoch=0, base_sequence=0)
    times = EARLIEST, later_ms - HOUR_MS, later_ms, later_ms + HOUR_MS, LATEST
    assert [await start(leader, each) for each in times] == [0, 0, 3, 9, 9]
    assert [await start(leader, each, read_committed=True) for each in times] == [0, 0, 3, 5, 5]
    assert await start(leader, LATEST, TopicIdPartition(UUID(int=77), 0)) is ErrorCode.UNKNOWN_TOPIC_ID


@with_share_leader()
async def test_records_of_a_later_leader_belong_to_the_group_whatever_their_timestamps(leader: ShareLeader) -> None:
    await leader.fill(3)
    cluster = leader.broker.cluster
    for change in (cluster.fence, cluster.unfence):
        change(1)
        await leader.replay()
    await leader.fill(2)
    epoch, joined_ms = cluster.image.topics["t"].partitions[0].leader_epoch, leader.wall_ms() + HOUR_MS
    assert [await start(leader, joined_ms, leader_epoch=each) for each in (0, epoch - 1, epoch)] == [3, 3, 5]


@with_share_leader()
async def test_so_do_those_that_the_same_leader_has_appended_since_the_join(leader: ShareLeader) -> None:
    partition = leader.broker.replica_manager.partitions.get("t", 0)
    assert partition is not None
    assert partition.leader is not None
    joined_ms = leader.wall_ms()
    for after_ms in (-2_000, -1, *range(1_000, 30_000, 100)):
        batch = record_batch([b"job"], timestamps=joined_ms - HOUR_MS)
        partition.leader.append(batch, partition.config, leader.monotonic_ms(), joined_ms + after_ms)
    assert await start(leader, joined_ms, leader_epoch=0) == 2
    assert await start(leader, joined_ms) == partition.log.log_end_offset  # `by_duration` goes by timestamps


@with_share_leader()
async def test_an_empty_log_of_a_later_leader_is_read_from_its_start(leader: ShareLeader) -> None:
    for change in (leader.broker.cluster.fence, leader.broker.cluster.unfence):
        change(1)
        await leader.replay()
    assert await start(leader, leader.wall_ms(), leader_epoch=0) == 0


@with_share_leader()
async def test_a_start_offset_comes_with_the_epoch_of_its_leader(leader: ShareLeader) -> None:
    cluster = leader.broker.cluster
    for change in (cluster.fence, cluster.unfence):
        change(1)
        await leader.replay()
    answers = LeaderAnswers(leader.broker.replica_manager, leader.share_manager, lambda: cluster.image)
    answer = await answers.start(GROUP, partition_request(leader.partition(), timestamp=LATEST, leader_epoch=-1))
    assert answer.leader_epoch == cluster.partition("t").leader_epoch > 0


@with_share_leader()
async def test_a_job_is_expiring_when_the_records_from_it_on_fill_half_of_retention_bytes(leader: ShareLeader) -> None:
    cluster = leader.broker.cluster
    cluster.create_topic("small", 1, 1, **{"retention.bytes": "100000"})
    await leader.replay()
    for _ in range(6):
        await leader.fill(1, topic="small", size=10_000)
    answers = LeaderAnswers(leader.broker.replica_manager, leader.share_manager, lambda: cluster.image)

    async def is_expiring(offset: int) -> bool:
        request = partition_request(leader.partition(topic="small"), snapshot=encode_snapshot(Snapshot(offset)))
        return (await answers.progress(GROUP, request)).progress.is_expiring

    assert [await is_expiring(offset) for offset in (0, 1, 2, 6)] == [True, True, False, False]
