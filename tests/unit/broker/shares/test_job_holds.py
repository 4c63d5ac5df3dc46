"""What the leader of a partition concludes from the coordinators' answers about unfinished jobs."""

from harness.share_leader import ShareLeader, with_share_leader
from klamm.broker.shares.job_holds import JobHolds
from klamm.broker.shares.snapshot_codec import encode_snapshot
from klamm.broker.shares.stored_state import Snapshot
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.proto.errors import NetworkError
from klamm.proto.share_state_pb2 import SharePartitionResponse, ShareStateResponse


async def finished_below(leader: ShareLeader, response: ShareStateResponse | None) -> list[int]:
    async def ask(*_: object) -> ShareStateResponse:
        if response is None:
            raise NetworkError("no answer")
        return response

    replicas = leader.broker.replica_manager
    holds = JobHolds(replicas.partitions, ask, lambda: leader.broker.cluster.image)
    return list((await holds.finished_below([replicas.partitions.get("t", 0)])).values())


def answer(*starts: Snapshot, shards: tuple[int, ...] = (0, 1)) -> ShareStateResponse:
    return ShareStateResponse(partitions=[SharePartitionResponse(starts=map(encode_snapshot, starts))], shards=shards)


@with_share_leader()
async def test_nothing_is_finished_until_all_groups_are_known(leader: ShareLeader) -> None:
    await leader.fill(5)
    assert await finished_below(leader, None) == [5]  # the cluster has never had a group
    leader.broker.cluster.create_topic(OFFSETS_TOPIC, 2, 1)

    assert await finished_below(leader, None) == []
    assert await finished_below(leader, ShareStateResponse(problem="this broker does not know such a request")) == []
    assert await finished_below(leader, answer(Snapshot(4), shards=(1,))) == []
    assert await finished_below(leader, answer(Snapshot(4), Snapshot(2))) == [2]
    assert await finished_below(leader, answer()) == [5]


@with_share_leader()
async def test_new_jobs_at_the_offsets_of_lost_ones_are_not_finished(leader: ShareLeader) -> None:
    cluster = leader.broker.cluster
    await leader.fill(3)
    for change in (cluster.fence, cluster.unfence):
        change(1)
        await leader.replay()
    await leader.fill(4)
    cluster.create_topic(OFFSETS_TOPIC, 2, 1)

    assert await finished_below(leader, answer(Snapshot(6, leader_epoch=0))) == [3]
