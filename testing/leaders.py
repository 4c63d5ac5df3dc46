"""Gives the leadership of a partition to another replica, without a restart and without a lost record."""

from typing import TYPE_CHECKING

from ..proto.identifiers import TopicPartition
from .kit_client import CHANGE_TIMEOUT_MS, KitClient
from .waiting import NotYet, wait_for

if TYPE_CHECKING:
    from ..client.structs import PartitionInfo


def move_leader(client: KitClient, partition: TopicPartition, to: int | None, timeout_s: float) -> int:
    """Makes broker `to`, or the next replica that runs, the preferred leader and elects it. Returns its id.

    :raises ValueError: there is no such replica
    """
    before = wait_for(lambda: _described(client, partition), f"a leader of {partition}", timeout_s)
    target = _successor(client, before) if to is None else to
    if target not in before.replicas:
        raise ValueError(f"broker {target} has no replica of {partition}; choose one of {sorted(before.replicas)}")
    first = before.replicas.index(target)
    replicas = (*before.replicas[first:], *before.replicas[:first])

    def elect() -> int | NotYet:
        now = _described(client, partition)
        if isinstance(now, NotYet):
            return now
        if now.leader == target:
            return target
        if now.replicas != replicas:
            client.admin.alter_partition_reassignments({partition: replicas}, CHANGE_TIMEOUT_MS)
        error = client.admin.elect_leaders([partition], timeout_ms=CHANGE_TIMEOUT_MS).get(partition)
        return NotYet(f"broker {now.leader} leads, and {list(now.isr)} are in sync; {error or 'it was just elected'}")

    wait_for(elect, f"broker {target} to lead {partition}", timeout_s)
    client.await_metadata()
    return target


def _described(client: KitClient, partition: TopicPartition) -> PartitionInfo | NotYet:
    [topic] = client.admin.describe_topics([partition.topic])
    description = topic.partitions[partition.partition]
    return NotYet("it has none") if description.leader is None else description


def _successor(client: KitClient, partition: PartitionInfo) -> int:
    assert partition.leader is not None
    after = partition.replicas.index(partition.leader) + 1
    for broker in (*partition.replicas[after:], *partition.replicas[: after - 1]):
        if client.cluster.is_running(broker):
            return broker
    raise ValueError(
        f"{partition.topic}-{partition.partition} has no other replica that runs, so its leader cannot move; this "
        "needs a cluster with several brokers"
    )
