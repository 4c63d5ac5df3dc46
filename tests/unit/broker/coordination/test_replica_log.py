"""The real replicated log under a coordinator, where it differs from the model that the other tests use."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from harness.kafka_listener import OneBroker
from harness.three_replicas import isolate, manager, simulated, topic
from klamm.base.clock import Clock
from klamm.broker.coordination.effects import StateRecord
from klamm.broker.coordination.replica_log import ReplicaStateLog, ReplicaStateLogs
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.node.process.scheduler import Scheduler
from klamm.node.process.system_clock import SystemClock
from klamm.proto.errors import ErrorCode, KafkaStorageError
from klamm.proto.identifiers import BrokerId, TopicPartition
from klamm.proto.records.batch import COMPRESSION_NAMES, check_batch
from simulator.worlds.replicas import ReplicaWorld


async def opened(broker: OneBroker, clock: Clock, **configs: str) -> ReplicaStateLog:
    """Creates __consumer_offsets, and returns the log of its partition 0."""
    await broker.create_topic(OFFSETS_TOPIC, **configs)
    partition = broker.replica_manager.partitions.get(OFFSETS_TOPIC, 0)
    assert partition is not None and partition.leader_epoch is not None
    log = ReplicaStateLogs(broker.replica_manager, clock).open(
        TopicPartition(OFFSETS_TOPIC, 0), partition.topic_id_partition.topic_id, partition.leader_epoch
    )
    assert isinstance(log, ReplicaStateLog)
    return log


@pytest.mark.parametrize(("compression_type", "stored_as"), [("producer", "none"), ("gzip", "gzip")])
async def test_own_batches_get_the_compression_of_their_topic(
    tmp_path: Path, compression_type: str, stored_as: str
) -> None:
    """They skip the check of their records, but not the rest of the preparation."""
    broker = OneBroker(tmp_path)
    log = await opened(broker, SystemClock(), **{"cleanup.policy": "compact", "compression.type": compression_type})
    log.append([StateRecord(b"key", bytes(1_000))], 1_000)
    assert [record.value async for some in log.read(10_000) for record in some] == [bytes(1_000)]
    await broker.stop()
    (segment,) = await asyncio.to_thread(lambda: list(tmp_path.rglob(f"{OFFSETS_TOPIC}-0/*.log")))
    assert COMPRESSION_NAMES[check_batch(segment.read_bytes()).compression] == stored_as


@pytest.mark.job("slow")
async def test_others_have_their_turn_while_many_small_batches_are_read(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Scheduler, "slice_seconds", lambda _: 0)  # every step ends its time slice

    broker = OneBroker(tmp_path)
    log = await opened(broker, SystemClock())
    for number in range(1_000):
        log.append([StateRecord(b"\x00\x63k", b"%d" % number)], 1_000)
    turns = 0

    async def count_turns() -> None:
        nonlocal turns
        while True:
            turns += 1
            await asyncio.sleep(0)

    counting = asyncio.create_task(count_turns())
    records = [record async for some in log.read(5_000_000) for record in some]
    counting.cancel()
    assert [record.value for record in records] == [b"%d" % number for number in range(1_000)]
    assert turns > 100
    await broker.stop()


@pytest.mark.rules("27")
async def test_a_log_that_cannot_be_loaded_takes_the_leadership_away(tmp_path: Path) -> None:
    broker = OneBroker(tmp_path)
    log = await opened(broker, SystemClock())
    partition = broker.replica_manager.partitions.get(OFFSETS_TOPIC, 0)
    assert partition is not None
    log.append([StateRecord(b"\x00\x63k", b"v")], 1_000)
    assert [record.value for records in [each async for each in log.read(1_024)] for record in records] == [b"v"]

    def fails(*_: Any, **__: Any) -> bytes:
        raise KafkaStorageError("the disk is gone")

    partition.log.read = fails  # type: ignore[method-assign]
    with pytest.raises(KafkaStorageError):
        _ = [each async for each in log.read(1_024)]
    assert partition.failing
    assert not log.leads()
    await broker.stop()


@pytest.mark.mutant("commit_acked_before_replicated")
@pytest.mark.rules("21")
def test_an_append_succeeds_only_when_the_replicas_in_sync_have_it() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        state = cluster.partition("t", 0)
        logs = ReplicaStateLogs(manager(cluster, 1), cluster.brokers[BrokerId(1)].clock)
        log = logs.open(TopicPartition("t", 0), state.topic_id, state.leader_epoch)
        isolate(cluster, 1, 3)
        appended = log.append([StateRecord(b"key", b"value")], 5_000)
        assert not isinstance(appended, ErrorCode)
        await asyncio.sleep(0.1)
        assert not appended.outcome.done()

        cluster.reconnect_all()
        assert await appended.outcome is ErrorCode.NONE
        logs.close()

    simulated(test)
