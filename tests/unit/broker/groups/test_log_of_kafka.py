"""Offsets in a log that Apache Kafka has written: transactions, their markers, and what the cleaner leaves of them."""

import asyncio
import struct
from pathlib import Path

from harness.coordinator import fetch_request
from harness.kafka_listener import OneBroker
from harness.strange_batches import batch, record
from klamm.broker.coordination.replica_log import ReplicaStateLogs
from klamm.broker.groups.coordinator import GroupCoordinator
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.groups.records import OffsetKey, offset_record
from klamm.cluster.image import MetadataImage
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.node.process.system_clock import SystemClock
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId
from klamm.proto.records.batch import CONTROL_FLAG, DELETE_HORIZON_FLAG, TRANSACTIONAL_FLAG, set_offset_and_epoch

_NOW_MS = 1_700_000_000_000
_DAY_MS = 24 * 3600 * 1000


def commit(partition: int, offset: int | None, producer_id: int = -1) -> bytes:
    """A committed offset as Kafka 3 writes it (OffsetCommitValue version 3), or its tombstone."""
    key = offset_record(OffsetKey("g", "t", partition), None).key
    value = None if offset is None else struct.pack(">hqihq", 3, offset, -1, 0, _NOW_MS)
    if producer_id < 0:
        return batch(record(key=key, value=value), 1)
    return batch(record(key=key, value=value), 1, attributes=TRANSACTIONAL_FLAG, producer=(producer_id, 0, 0))


def marker(producer_id: int, *, commits: bool, is_cleaned: bool = False) -> bytes:
    """The end of a transaction. Once the cleaner has found no other record of it, the marker has a delete horizon: its
    batch begins at that time, so that the record's own timestamp takes more bytes."""
    flags = TRANSACTIONAL_FLAG | CONTROL_FLAG | (DELETE_HORIZON_FLAG if is_cleaned else 0)
    key, value = struct.pack(">hh", 0, commits), struct.pack(">hi", 0, 9)
    written = record(key=key, value=value, time=-_DAY_MS if is_cleaned else 0)
    return batch(written, 1, attributes=flags, producer=(producer_id, 0, -1))


async def test_committed_offsets_count_aborted_ones_do_not_and_others_wait(tmp_path: Path) -> None:
    log = (
        commit(0, 10),
        commit(1, 11),
        commit(0, 20, producer_id=1),
        commit(1, 21, producer_id=2),
        commit(2, 22, producer_id=3),
        commit(3, 23, producer_id=4),
        marker(1, commits=True),
        marker(2, commits=False),
        marker(4, commits=True, is_cleaned=True),
        batch(b"", 0, last_offset_delta=0, attributes=TRANSACTIONAL_FLAG, producer=(5, 0, 0)),  # emptied by the cleaner
        commit(4, 24, producer_id=5),
        commit(4, None),
        marker(5, commits=True),
    )

    broker = OneBroker(tmp_path)
    await broker.create_topic("t", *[[1]] * 5)
    await broker.create_topic(OFFSETS_TOPIC)
    partition = broker.replica_manager.partitions.get(OFFSETS_TOPIC, 0)
    assert partition is not None and partition.leader is not None
    for offset, each in enumerate(log):
        copied = bytearray(each)
        set_offset_and_epoch(copied, offset, 0)
        partition.log.append_as_follower(bytes(copied))
    partition.leader.state.high_watermark = partition.log.log_end_offset
    coordinator = GroupCoordinator(
        broker_id=BrokerId(1),
        config=GroupConfig(),
        logs=ReplicaStateLogs(broker.replica_manager, SystemClock()),
        submit=broker.context.admin.submit,
        clock=SystemClock(),
        on_fatal=broker.failures.append,
        is_connected=lambda _: True,
    )
    await coordinator.on_metadata(MetadataImage.empty(), broker.cluster.image)
    await asyncio.gather(*coordinator._loads.values())
    partitions = [("t", number) for number in range(5)]
    result = await coordinator.fetch_offsets(fetch_request("g", *partitions, require_stable=True))
    assert [each.offset for each in result.offsets] == [20, 11, None, 23, None]
    unstable = [each.partition for each in result.offsets if each.error is ErrorCode.UNSTABLE_OFFSET_COMMIT]
    assert unstable == [2]
    await coordinator.shutdown()
    await broker.stop()
    assert broker.failures == []
