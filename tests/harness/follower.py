"""A follower of a compacted partition, without a network or an event loop. The test plays the leader."""

from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast

from harness.inline_conflicts import InlineConflicts
from harness.keyed_logs import KEY, TOPIC_ID, CleanedDisk, run_in_line
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.problems import ReplicaProblems
from klamm.cluster.partition import PartitionImage
from klamm.cluster.topic_config import TopicConfig
from klamm.proto.identifiers import BrokerId, LeaderEpoch, PartitionEpoch
from klamm.proto.replication_pb2 import ReplicaPartitionData


def follower_of(disk: CleanedDisk, epoch: int, *, is_unclean: bool = False) -> Partition:
    """Returns a replica that follows broker 2. With `is_unclean`, the epoch began with an unclean election."""
    host = cast(Any, SimpleNamespace(broker_id=BrokerId(1), clock=disk.clock))
    host.problems, host.conflicts = ReplicaProblems(1, disk.clock), InlineConflicts()
    host.checkpoint_first = lambda _: run_in_line(disk.manager.checkpoint())
    partition = Partition(
        host,
        topic="topic",
        topic_id_partition=KEY,
        log=disk.log,
        high_watermark=disk.log.log_end_offset,
        config=TopicConfig.resolve({"cleanup.policy": "compact"}),
    )
    unclean_epoch = LeaderEpoch(epoch if is_unclean else -1)
    assert partition.follow(replace(image(leader=2, isr=(2,), epoch=epoch), unclean_leader_epoch=unclean_epoch))
    return partition


def image(*, leader: int, isr: tuple[int, ...], epoch: int) -> PartitionImage:
    return PartitionImage(
        topic_id=TOPIC_ID,
        partition=0,
        replicas=(BrokerId(1), BrokerId(2), BrokerId(3)),
        isr=tuple(map(BrokerId, isr)),
        leader=BrokerId(leader),
        leader_epoch=LeaderEpoch(epoch),
        partition_epoch=PartitionEpoch(9),
    )


def response(partition: Partition, **fields: Any) -> ReplicaPartitionData:
    """Returns a leader's response to a fetch from the end of this follower's log."""
    return ReplicaPartitionData(
        topic_id=TOPIC_ID.bytes,
        leader_epoch=cast(int, partition.leader_epoch),
        fetch_offset=partition.log.log_end_offset,
        **fields,
    )
