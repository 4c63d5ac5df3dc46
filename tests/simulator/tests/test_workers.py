"""Replicas under random faults, while partitions move between the workers of one broker."""

import os

import pytest
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.replication.partition import Partition
from klamm.proto.identifiers import Offset, TopicIdPartition
from simulator.worlds.replica_run import TOPIC, Run
from simulator.worlds.replicas import ReplicaWorld

WORKERS = {4: 1, 5: 2, 6: 3}
SEEDS = range(int(os.environ.get("KLAMM_SEEDS", "12")))


class RunWithWorkers(Run):
    """Three machines with two workers each. min.insync.replicas stays 2."""

    def make_world(self, loop: VirtualLoop) -> ReplicaWorld:
        world = ReplicaWorld(loop, self.random, brokers=6)
        world.workers = WORKERS
        self._logs: dict[tuple[int, TopicIdPartition], PartitionLog] = {}  # also of brokers that have ended since
        return world

    def topic_configs(self) -> dict[str, str]:
        return {"min_insync_replicas": "2"}

    async def _fault(self, kind: str) -> None:
        self._note_logs()
        if kind in ("reassign", "min_isr", "power"):
            self._move()
        elif kind in ("calm", "stop"):
            await self._leave_one_machine()
        else:
            await super()._fault(kind)

    def _move(self) -> None:
        for number in range(2):
            target = [node_id + self.random.choice((0, 3)) for node_id in self.random.sample([1, 2, 3], 3)]
            self.cluster.reassign(TOPIC, number, target)

    async def _leave_one_machine(self) -> None:
        """Its two workers may both be in the ISR then, because the move cannot end."""
        left = self.random.choice((1, 2, 3))
        for broker in self.cluster.brokers.values():
            if WORKERS.get(broker.broker_id, broker.broker_id) != left and broker.manager is not None:
                await broker.kill()
        self._move()

    def _note_logs(self) -> None:
        for broker, partition in self.oracles.replicas():
            self._logs[broker.broker_id, partition.topic_id_partition] = partition.log

    def _acked(self, partition: Partition, offset: Offset, batch: bytes) -> None:
        super()._acked(partition, offset, batch)
        self._note_logs()
        machines = {
            WORKERS.get(broker_id, broker_id)
            for (broker_id, name), log in self._logs.items()
            if name == partition.topic_id_partition and log.log_end_offset > offset
        }
        assert len(machines) >= 2, f"rule 30: offset {offset} of {partition} is acked, and only on {machines}"


@pytest.mark.job("long", keep=2)
@pytest.mark.rules("30")
@pytest.mark.parametrize("seed", SEEDS)
def test_an_acked_record_is_on_two_machines_while_partitions_move_between_workers(seed: int) -> None:
    async def main(loop: VirtualLoop) -> None:
        await RunWithWorkers(loop, seed).run()

    run_virtual(main)
