"""Brokers with two log directories, between which the operator moves replicas (KIP-113).

Both are on the broker's one simulated disk, so its faults hit either. Disks that fail or go missing as a whole are in
`tests/test_several_disks.py`: the oracles know only the loss of a broker's whole disk.
"""

from random import Random
from typing import Final

from klamm.proto.identifiers import TopicPartition
from simulator.administration import operate
from simulator.worlds.cluster import ClusterWorld

LOG_DIRS: Final = ("/simulated/broker", "/simulated/second")


def move_to_disk(world: ClusterWorld, random: Random) -> None:
    """Moves most replicas of each broker, also those of internal topics, or cancels their moves."""
    for node in world.brokers.values():
        if node.serving and node.server is not None:
            names = sorted(node.server.components.replica_manager.partitions.by_name)
            wanted = {TopicPartition(*name): random.choice(LOG_DIRS) for name in names}
            _ask(world, node.broker_id, wanted)


def _ask(world: ClusterWorld, broker_id: int, wanted: dict[TopicPartition, str]) -> None:
    operate(world, f"move_to_disk {broker_id}", lambda admin: admin.alter_replica_log_dirs(broker_id, wanted))
