"""The coordinator runtime, tested with a minimal coordinator that has nothing to do with groups
(`harness/counters.py`).
"""

import asyncio
import logging
import re
import struct
from collections.abc import Callable, Coroutine, Iterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from aiokafka.record.default_records import DefaultRecordBatchBuilder
from harness.counters import COUNTERS_TOPIC, IDLE_MS, Counted, CounterCoordinator, CounterReplay, CounterShard, record
from harness.kafka_listener import OneBroker
from harness.replicated_state_log import ReplicatedStateLog
from harness.virtual_loop import VirtualClock, run_virtual
from klamm.broker.coordination.batches import Producer, encode_batch
from klamm.broker.coordination.keys import partition_of
from klamm.broker.coordination.replica_log import ReplicaStateLogs
from klamm.cluster.image import MetadataImage
from klamm.node.process.system_clock import SystemClock
from klamm.proto.command_pb2 import Command, CommandResponse
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId
from klamm.proto.records.batch import CONTROL_FLAG, parse_header
from klamm.proto.records.codec import set_producer

NONE = ErrorCode.NONE


async def refuse(command: Command, timeout_ms: int) -> CommandResponse:
    raise AssertionError("the topic is there")


class Counters:
    """Broker 1's counters, over a modelled log."""

    def __init__(self, clock: VirtualClock) -> None:
        self.log = ReplicatedStateLog((1, 2), topic=COUNTERS_TOPIC.name)
        self.image = MetadataImage.empty()
        self.failures: list[Exception] = []
        self.coordinator = CounterCoordinator(
            broker_id=BrokerId(1),
            logs=self.log.logs(1),
            submit=refuse,
            clock=clock,
            on_fatal=self.failures.append,
        )

    async def metadata(self) -> None:
        """The broker learns of the current leader. Its replicas learn first."""
        old, self.image = self.image, self.log.image()
        self.coordinator.resign(self.image)
        self.log.tell(1)
        await self.coordinator.on_metadata(old, self.image)

    async def failover(self) -> None:
        self.log.elect(1)
        await self.metadata()
        assert self.coordinator.value("a").error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        self.log.replicate()
        await asyncio.sleep(0.1)


def run(scenario: Callable[[Counters], Coroutine[Any, Any, None]]) -> None:
    async def main(loop: Any) -> None:
        counters = Counters(VirtualClock(loop))
        await counters.metadata()
        await asyncio.sleep(0.1)
        await scenario(counters)
        await counters.coordinator.shutdown()
        assert counters.failures == []

    run_virtual(main)


def test_a_shard_whose_load_meets_a_bug_is_loaded_again_from_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    take_over = CounterShard.take_over
    entries_at_start: list[int] = []

    def fail_once(shard: CounterShard, replay: CounterReplay) -> Iterator[None]:
        entries_at_start.append(len(shard.entries))
        yield from take_over(shard, replay)
        if len(entries_at_start) == 1:
            raise ZeroDivisionError

    async def scenario(counters: Counters) -> None:
        assert await counters.coordinator.add("a", 2) == Counted(NONE, 2)
        monkeypatch.setattr(CounterShard, "take_over", fail_once)
        await counters.failover()
        await asyncio.sleep(1)
        assert entries_at_start == [0, 0]
        assert counters.coordinator.value("a") == Counted(NONE, 2)

    with pytest.raises(AssertionError, match="the task load has failed with ZeroDivisionError"):
        run(scenario)  # which checks first that the broker was not stopped


def test_what_was_answered_is_there_after_a_failover() -> None:
    async def scenario(counters: Counters) -> None:
        coordinator = counters.coordinator
        assert await coordinator.add("a", 2) == Counted(NONE, 2)
        assert await coordinator.add("a", 3) == Counted(NONE, 5)
        assert await coordinator.find("a") == 1
        assert await coordinator.find("x" * 40_000) is ErrorCode.INVALID_REQUEST
        await counters.failover()
        assert coordinator.value("a") == Counted(NONE, 5)

    run(scenario)


@pytest.mark.rules("21")
def test_nothing_is_answered_before_the_replicas_have_it() -> None:
    async def scenario(counters: Counters) -> None:
        counters.log.auto = False
        added = asyncio.create_task(counters.coordinator.add("a", 2))
        await asyncio.sleep(0.5)
        assert not added.done()
        counters.log.replicate()
        assert await added == Counted(NONE, 2)
        too_late = asyncio.create_task(counters.coordinator.add("a", 2))
        await asyncio.sleep(1.5)
        assert too_late.result() == Counted(ErrorCode.COORDINATOR_NOT_AVAILABLE)

    run(scenario)


def test_a_waiting_request_is_refused_when_the_leadership_ends() -> None:
    async def scenario(counters: Counters) -> None:
        counters.log.auto = False
        added = asyncio.create_task(counters.coordinator.add("a", 2))
        await asyncio.sleep(0)
        counters.log.elect(2)
        await counters.metadata()
        assert await added == Counted(ErrorCode.NOT_COORDINATOR)
        assert await counters.coordinator.add("a", 2) == Counted(ErrorCode.NOT_COORDINATOR)

    run(scenario)


def test_deadlines_come_and_are_put_off_also_after_a_failover() -> None:
    async def scenario(counters: Counters) -> None:
        coordinator = counters.coordinator
        await coordinator.add("a", 1)
        await coordinator.add("b", 1)
        await asyncio.sleep(IDLE_MS / 1000 - 1)
        await coordinator.add("a", 1)
        await asyncio.sleep(2)
        assert (coordinator.value("a"), coordinator.value("b")) == (Counted(NONE, 2), Counted(NONE, 0))
        await counters.failover()
        assert (coordinator.value("a"), coordinator.value("b")) == (Counted(NONE, 2), Counted(NONE, 0))
        await asyncio.sleep(IDLE_MS / 1000 + 1)
        assert coordinator.value("a") == Counted(NONE, 0)
        assert not coordinator._shards[0].entries

    run(scenario)


# --- over the replicas of a broker ------------------------------------------------------------------------------


@asynccontextmanager
async def counters_of(broker: OneBroker) -> Any:
    """Loads the counters from the broker's log."""
    clock = SystemClock()

    async def submit(command: Command, timeout_ms: int) -> CommandResponse:
        response = await broker.context.admin.submit(command, timeout_ms)
        await broker.replay()
        await coordinator.on_metadata(MetadataImage.empty(), broker.cluster.image)
        return response

    coordinator = CounterCoordinator(
        broker_id=BrokerId(1),
        logs=ReplicaStateLogs(broker.replica_manager, clock),
        submit=submit,
        clock=clock,
        on_fatal=broker.failures.append,
    )
    await coordinator.on_metadata(MetadataImage.empty(), broker.cluster.image)
    await asyncio.gather(*coordinator._loads.values())
    yield coordinator
    await coordinator.shutdown()
    assert broker.failures == []


def marker(producer: Producer, *, commits: bool) -> bytearray:
    """The control batch that ends a transaction."""
    builder = DefaultRecordBatchBuilder(2, 0, 1, -1, -1, -1, 1_024)
    builder.append(0, 0, struct.pack(">hh", 0, commits), struct.pack(">hi", 0, 0), [])
    batch = bytearray(builder.build())
    batch[22] |= CONTROL_FLAG
    set_producer(batch, producer.producer_id, producer.producer_epoch, -1)
    return batch


async def test_a_state_topic_is_created_on_first_use_and_spreads_the_keys(tmp_path: Path) -> None:
    broker = OneBroker(tmp_path)
    async with counters_of(broker) as counters:
        assert counters.value("a").error is ErrorCode.NOT_COORDINATOR
        assert await counters.find("a") == 1
    names = ["a", "b", "c", "d"]
    assert {partition_of(name, COUNTERS_TOPIC.partition_count) for name in names} == {0, 1, 2, 3}
    async with counters_of(broker) as counters:
        for number, name in enumerate(names):
            assert await counters.add(name, number) == Counted(NONE, number)
    async with counters_of(broker) as counters:
        assert [counters.value(name).value for name in names] == [0, 1, 2, 3]
    await broker.stop()


async def test_a_batch_of_a_producer_is_its_own_and_is_appended_once(tmp_path: Path) -> None:
    broker = OneBroker(tmp_path)
    await broker.create_topic(COUNTERS_TOPIC.name)
    async with counters_of(broker) as counters:
        producer = Producer(ProducerId(7), ProducerEpoch(2), 0)
        writes = [counters.write("a", 5, producer), counters.add("b", 1), counters.write("a", 5, producer)]
        assert await asyncio.gather(*writes) == [NONE, Counted(NONE, 1), NONE]
    partition = broker.replica_manager.partitions.get(COUNTERS_TOPIC.name, 0)
    assert partition is not None
    assert partition.log.log_end_offset == 2
    header = parse_header(partition.log.read(Offset(0), max_bytes=1_000, end_offset=Offset(1)))
    assert (header.producer_id, header.producer_epoch, header.base_sequence) == (7, 2, 0)
    async with counters_of(broker) as counters:
        assert (counters.value("a").value, counters.value("b").value) == (5, 1)
    await broker.stop()


def test_short_logs_do_not_wait_for_long_ones(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> None:
        broker = OneBroker(tmp_path)
        await broker.create_topic(COUNTERS_TOPIC.name, *[[1]] * 4)
        for number, length in enumerate((300, 200, 100, 1)):
            partition = broker.replica_manager.partitions.get(COUNTERS_TOPIC.name, number)
            assert partition is not None and partition.leader is not None
            for _ in range(length):
                batch = bytearray(encode_batch([record("a", 1)], 0))
                partition.log.append_as_leader(batch, leader_epoch=LeaderEpoch(0), now_ms=0)
            partition.leader.state.high_watermark = partition.log.log_end_offset
        async with counters_of(broker):
            pass
        await broker.stop()

    caplog.set_level(logging.INFO)
    # By the real clock, a pause of this process could reorder two loads that run together.
    run_virtual(lambda _: main())
    loaded = re.findall(r"coordinator_loaded partition=\S+-(\d) .* undecided=", caplog.text)
    assert loaded == ["3", "2", "1", "0"]


@pytest.mark.parametrize(("commits", "value"), [(True, 5), (False, 1)])
async def test_a_replay_learns_how_transactions_ended(tmp_path: Path, commits: bool, value: int) -> None:
    broker = OneBroker(tmp_path)
    await broker.create_topic(COUNTERS_TOPIC.name)
    partition = broker.replica_manager.partitions.get(COUNTERS_TOPIC.name, 0)
    assert partition is not None and partition.leader is not None
    ended, undecided = (Producer(ProducerId(each), ProducerEpoch(0), 0, True) for each in (7, 8))
    for batch in (
        encode_batch([record("a", 1)], 0),
        encode_batch([record("a", 5)], 0, ended),
        encode_batch([record("b", 9)], 0, undecided),
        marker(ended, commits=commits),
    ):
        partition.log.append_as_leader(bytearray(batch), leader_epoch=LeaderEpoch(0), now_ms=0)
    partition.leader.state.high_watermark = partition.log.log_end_offset
    async with counters_of(broker) as counters:
        assert (counters.value("a").value, counters.value("b").value) == (value, 0)
    await broker.stop()
