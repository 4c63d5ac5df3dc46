"""A replica that needs a new checkpoint waits for it alone, and does not write it on the event loop."""

import pytest
from harness.three_replicas import ALL, delete, isolate, led, manager, partition, produce, replica, simulated, topic
from klamm.broker.log.checkpoints.checkpointer import Checkpointer
from klamm.proto.identifiers import BrokerId
from simulator.worlds.replicas import ReplicaWorld

pytestmark = pytest.mark.job("slow")


@pytest.fixture
def blocking_writes(monkeypatch: pytest.MonkeyPatch) -> list[Checkpointer]:
    """Only a write on the event loop collects the offsets of all logs."""
    writers: list[Checkpointer] = []
    offsets = Checkpointer.offsets
    monkeypatch.setattr(Checkpointer, "offsets", lambda self: writers.append(self) or offsets(self))  # type: ignore[func-returns-value]
    return writers


async def checkpoint_all(cluster: ReplicaWorld) -> None:
    for number in ALL:
        await manager(cluster, number).log_dirs.checkpoint()


@pytest.mark.parametrize("moves_log_start", [False, True])
def test_a_former_leader_truncates_flushed_records(blocking_writes: list[Checkpointer], moves_log_start: bool) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"committed")
        isolate(cluster, 1, 2, 3)
        await produce(cluster, 1, b"lost", b"too", acks=1)
        old = partition(cluster, 1).log
        await old.flush()
        await checkpoint_all(cluster)
        cluster.fence(BrokerId(1))
        await cluster.until(lambda: led(cluster, 2))
        await produce(cluster, 2, b"new", timeout_ms=30_000)
        if moves_log_start:
            await delete(cluster, 1, number=2, timeout_ms=100)
        cluster.reconnect_all()
        await cluster.until(lambda: old.log_end_offset == 2)
        assert old.log_start_offset == moves_log_start
        assert not blocking_writes

    simulated(test)


def test_a_new_topic_gets_the_name_of_a_deleted_one(blocking_writes: list[Checkpointer]) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"old")
        await delete(cluster, 1)
        await checkpoint_all(cluster)
        old = partition(cluster, 1)
        cluster.delete_topic("t")
        cluster.create_topic("t", [list(ALL)])
        await cluster.until(lambda: led(cluster, 1) and partition(cluster, 1) is not old)
        assert (await produce(cluster, 1, b"new")).error == 0
        assert not blocking_writes
        await cluster.brokers[BrokerId(1)].kill()
        await cluster.brokers[BrokerId(1)].start()
        await cluster.until(lambda: replica(cluster, 1))
        assert partition(cluster, 1).log.log_start_offset == 0

    simulated(test)
