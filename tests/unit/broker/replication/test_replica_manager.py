"""Three replica managers over real logs and the real controller decisions, in virtual time."""

import asyncio
import errno
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any
from unittest.mock import patch
from weakref import ReferenceType, ref

import pytest
from crc32c import crc32c
from harness.fetching import fetch_from
from harness.grpc_service import Call, grpc_service
from harness.record_batches import record_batch
from harness.three_replicas import NO_SYNCS, fetch, isolate, led, manager, partition, produce, replica, simulated, topic
from harness.virtual_loop import VirtualLoop
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.partition_request import (
    PartitionFetch,
    PartitionProduce,
)
from klamm.proto import broker_pb2
from klamm.proto.command_pb2 import AlterPartitionReassignmentsCommand, Command, ReassignablePartition
from klamm.proto.errors import ErrorCode, InvalidRecordError, KafkaStorageError
from klamm.proto.identifiers import BrokerId, LeaderEpoch, Offset, TopicId, TopicIdPartition, TopicPartition
from klamm.proto.records.batch import batches, parse_header
from simulator.worlds.replicas import ReplicaWorld
from simulator.worlds.replication_oracles import read_log

_CRC = 17  # its position in a batch; it covers everything after it
_ATTRIBUTES_LOW_BYTE = 22
_CONTROL = 0x20

type Test = Callable[[ReplicaWorld], Awaitable[None]]


# --- produce -------------------------------------------------------------------------------------------------


def test_acks_all_means_on_every_replica() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        outcome = await produce(cluster, 1, b"a", b"b")
        assert (outcome.error, outcome.base_offset, outcome.log_start_offset) == (ErrorCode.NONE, 0, 0)
        assert [partition(cluster, number).log.log_end_offset for number in (1, 2, 3)] == [2, 2, 2]
        # Followers learn the new high watermark even if no record follows.
        await cluster.until(lambda: all(partition(cluster, number).high_watermark == 2 for number in (1, 2, 3)), 0.5)

    simulated(test)


@pytest.mark.rules("15")
def test_a_stale_epoch_a_deleted_topic_or_a_follower_appends_nothing() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        other_id = TopicId(int=1)
        assert (await produce(cluster, 2)).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert (await produce(cluster, 1, epoch=9)).error is ErrorCode.UNKNOWN_LEADER_EPOCH
        assert (await produce(cluster, 1, topic_id=other_id)).error is ErrorCode.UNKNOWN_TOPIC_ID
        assert (await produce(cluster, 1, name="nothing")).error is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        await cluster.brokers[1].kill()  # type: ignore[index]
        await cluster.until(lambda: led(cluster, 2))
        assert (await produce(cluster, 2, epoch=0)).error is ErrorCode.FENCED_LEADER_EPOCH
        for error in ("NOT_LEADER_OR_FOLLOWER", "UNKNOWN_LEADER_EPOCH", "UNKNOWN_TOPIC_ID", "FENCED_LEADER_EPOCH"):
            assert ErrorCode[error].retriable
        assert partition(cluster, 2).log.log_end_offset == 0

    simulated(test)


@pytest.mark.rules("15")
def test_a_topic_made_again_under_its_name_is_another() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1)
        old = partition(cluster, 1)
        waiting = asyncio.ensure_future(fetch(cluster, 1, 1, wait_ms=60_000))
        await asyncio.sleep(0.1)
        cluster.delete_topic("t")
        assert (await waiting).error is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        await cluster.until(lambda: replica(cluster, 1) is None)
        await topic(cluster)
        outcome = await produce(cluster, 1, topic_id=old.topic_id_partition.topic_id)
        assert outcome.error is ErrorCode.UNKNOWN_TOPIC_ID
        assert partition(cluster, 1).log.log_end_offset == 0

    simulated(test)


@pytest.mark.rules("17")
def test_the_first_leader_of_a_topic_made_again_takes_its_producers_at_any_sequence() -> None:
    """Its leader epoch is not 0, but there was no leader before it that could have lost batches."""

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, producer_id=7, base_sequence=0)
        cluster.delete_topic("t")
        await cluster.until(lambda: replica(cluster, 1) is None)
        await topic(cluster)
        assert cluster.partition("t", 0).leader_epoch == 1
        assert (await produce(cluster, 1, producer_id=7, base_sequence=1)).error is ErrorCode.NONE

    simulated(test)


@pytest.mark.rules("16")
def test_a_time_out_is_unknown_and_the_retry_finds_the_batch() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        isolate(cluster, 1, 2, 3)
        sent = {"producer_id": 7, "base_sequence": 0}
        assert (await produce(cluster, 1, timeout_ms=100, **sent)).error is ErrorCode.REQUEST_TIMED_OUT
        assert partition(cluster, 1).log.log_end_offset == 1
        retry = asyncio.ensure_future(produce(cluster, 1, timeout_ms=5_000, **sent))
        await asyncio.sleep(0.05)
        assert not retry.done()  # rule 17: a duplicate is acked no sooner than the batch itself
        cluster.reconnect_all()
        assert (await retry).base_offset == 0
        assert partition(cluster, 1).log.log_end_offset == 1

    simulated(test)


@pytest.mark.rules("16")
def test_an_isr_that_shrinks_below_the_minimum_leaves_the_outcome_unknown() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        isolate(cluster, 1, 2, 3)
        outcome = await produce(cluster, 1, timeout_ms=60_000)
        assert outcome.error is ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND
        assert cluster.partition("t", 0).isr == (1,)
        # From now on nothing is appended at all, and the high watermark does not move (rule 6).
        assert (await produce(cluster, 1)).error is ErrorCode.NOT_ENOUGH_REPLICAS
        assert (await produce(cluster, 1, acks=1)).error is ErrorCode.NONE
        assert (partition(cluster, 1).log.log_end_offset, partition(cluster, 1).high_watermark) == (2, 0)
        cluster.reconnect_all()
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)
        assert partition(cluster, 1).high_watermark == 2

    simulated(test)


@pytest.mark.rules("17")
def test_a_duplicate_gets_its_first_offset_and_a_gap_an_error() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        for sequence in range(3):
            await produce(cluster, 1, producer_id=7, base_sequence=sequence)
        assert (await produce(cluster, 1, producer_id=7, base_sequence=1)).base_offset == 1
        gap = await produce(cluster, 1, producer_id=7, base_sequence=5)
        assert gap.error is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        await cluster.brokers[1].kill()  # type: ignore[index]
        await cluster.until(lambda: led(cluster, 2))
        assert (await produce(cluster, 2, producer_id=7, base_sequence=2)).base_offset == 2
        newer = await produce(cluster, 2, producer_id=7, producer_epoch=1, base_sequence=0)
        assert newer.base_offset == 3
        older = await produce(cluster, 2, producer_id=7, base_sequence=3)
        assert older.error is ErrorCode.INVALID_PRODUCER_EPOCH

    simulated(test)


@pytest.mark.rules("17")
def test_a_new_leader_knows_the_last_five_batches_of_its_predecessor() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        for sequence in range(7):
            assert (await produce(cluster, 1, b"v", producer_id=9, base_sequence=sequence)).base_offset == sequence
        await cluster.brokers[1].kill()  # type: ignore[index]
        await cluster.until(lambda: led(cluster, 2))
        await cluster.until(lambda: partition(cluster, 2).high_watermark == 7)
        for sequence in range(2, 7):
            again = await produce(cluster, 2, b"v", producer_id=9, base_sequence=sequence)
            assert (again.error, again.base_offset) == (ErrorCode.NONE, sequence)
        for sequence, error in (
            (1, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER),
            (8, ErrorCode.NOT_ENOUGH_REPLICAS),  # the missing batches may be in flight to the previous leader
            (8, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER),
        ):
            assert (await produce(cluster, 2, b"v", producer_id=9, base_sequence=sequence)).error is error
        assert partition(cluster, 2).log.log_end_offset == 7

    simulated(test)


@pytest.mark.rules("17")
def test_a_new_leader_does_not_take_what_comes_behind_batches_that_it_never_got() -> None:
    """librdkafka sends to the new leader while the old one owes it answers, and a later ack would count
    for those too."""

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        isolate(cluster, 1, 0, 2, 3)
        for sequence in range(3):
            assert (await produce(cluster, 1, acks=1, producer_id=7, base_sequence=sequence)).error is ErrorCode.NONE
        await cluster.until(lambda: led(cluster, 2))
        for error in (ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER):
            assert (await produce(cluster, 2, producer_id=7, base_sequence=3)).error is error
        assert partition(cluster, 2).log.log_end_offset == 0
        for sequence in range(4):
            outcome = await produce(cluster, 2, producer_id=7, base_sequence=sequence)
            assert (outcome.error, outcome.base_offset) == (ErrorCode.NONE, sequence)
        cluster.reconnect_all()

    simulated(test)


@pytest.mark.rules("2")
def test_replicas_hold_the_same_bytes_at_one_offset_and_epoch() -> None:
    # A deposed leader continues to write, and nobody copies that. The next leader has the same offsets in another
    # epoch.
    async def test(cluster: ReplicaWorld) -> None:
        held: dict[tuple[int, int], bytes] = {}

        def compare() -> None:
            for number in (1, 2, 3):
                for data in read_log(partition(cluster, number).log).values():
                    header = parse_header(data)
                    key = (header.base_offset, header.partition_leader_epoch)
                    assert held.setdefault(key, data) == data, key

        await topic(cluster)
        await produce(cluster, 1, b"common")
        isolate(cluster, 1, 0, 2, 3)
        for number in range(3):
            await produce(cluster, 1, b"lost %d" % number, acks=1)
        await cluster.until(lambda: led(cluster, 2))
        await produce(cluster, 2, b"kept", b"kept too")
        compare()
        assert {(1, 0), (1, 1)} <= set(held)
        cluster.reconnect_all()
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)
        await produce(cluster, 2, b"last")
        await cluster.until(lambda: len({partition(cluster, number).log.log_end_offset for number in (1, 2, 3)}) == 1)
        compare()
        assert read_log(partition(cluster, 1).log) == read_log(partition(cluster, 2).log)

    simulated(test)


@pytest.mark.rules("10")
def test_a_leader_without_a_controller_stops_acking() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        isolate(cluster, 1, 0, 3)
        outcome = await produce(cluster, 1, timeout_ms=300)
        assert outcome.error is ErrorCode.REQUEST_TIMED_OUT
        # It is deposed at that time, and learns of it when it can be reached again.
        await cluster.until(lambda: led(cluster, 2))
        assert partition(cluster, 1).high_watermark == 0
        cluster.reconnect_all()
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)
        assert partition(cluster, 1).leader is None

    simulated(test)


def test_a_deposed_leader_answers_waiting_requests() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        isolate(cluster, 1, 2, 3)
        waiting = asyncio.ensure_future(produce(cluster, 1, timeout_ms=60_000))
        reader = asyncio.ensure_future(fetch(cluster, 1, 0, wait_ms=60_000))
        await asyncio.sleep(0.05)
        cluster.fence(cluster.brokers[1].broker_id)  # type: ignore[index]
        assert (await waiting).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert (await reader).error is ErrorCode.NOT_LEADER_OR_FOLLOWER

    simulated(test)


def test_bad_batches_are_refused_one_by_one() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, max_message_bytes="300")
        good = bytes(record_batch(timestamps=cluster.now_ms))
        flipped = bytearray(good)
        flipped[-1] ^= 1
        large = bytes(record_batch([b"x" * 400], timestamps=cluster.now_ms))
        control = bytearray(good)
        control[22] |= 0x20
        requests = [
            PartitionProduce("t", None, 0, None, records)
            for records in (good, bytes(flipped), large, b"", b"junk", good)
        ]
        outcomes = await manager(cluster, 1).appender.produce(requests, -1, 1_000)
        assert [outcome.error for outcome in outcomes] == [
            ErrorCode.NONE,
            ErrorCode.CORRUPT_MESSAGE,
            ErrorCode.MESSAGE_TOO_LARGE,
            ErrorCode.CORRUPT_MESSAGE,
            ErrorCode.CORRUPT_MESSAGE,
            ErrorCode.NONE,
        ]
        assert outcomes[-1].base_offset == 1
        assert (await produce(cluster, 1, acks=2)).error is ErrorCode.INVALID_REQUIRED_ACKS

    simulated(test)


@pytest.mark.rules("28")
def test_a_jump_of_the_clock_changes_no_offset_and_no_ack() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, message_timestamp_type="LogAppendTime")
        first = await produce(cluster, 1)
        for broker in cluster.brokers.values():
            broker.clock.wall_offset_ms -= 3_600_000
        second = await produce(cluster, 1)
        assert (first.base_offset, second.base_offset) == (0, 1)
        assert first.log_append_time_ms is not None and second.log_append_time_ms is not None
        assert second.log_append_time_ms < first.log_append_time_ms
        await asyncio.sleep(5)
        assert len(cluster.partition("t", 0).isr) == 3
        assert cluster.partition("t", 0).leader_epoch == 0

    simulated(test)


# --- fetch ---------------------------------------------------------------------------------------------------


@pytest.mark.rules("4")
def test_a_reader_sees_nothing_that_is_not_committed() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"a")
        isolate(cluster, 1, 2, 3)
        await produce(cluster, 1, b"b", acks=1)
        outcome = await fetch(cluster, 1, 0)
        assert [header.base_offset for _, header in batches(outcome.records)] == [0]
        assert outcome.high_watermark == 1
        assert (await fetch(cluster, 1, 1)).records == b""
        assert (await fetch(cluster, 1, 3)).error is ErrorCode.OFFSET_OUT_OF_RANGE

    simulated(test)


def test_a_fetch_waits_for_bytes_and_no_longer_than_asked() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        began = cluster.loop.time()
        assert (await fetch(cluster, 1, 0, wait_ms=300)).records == b""
        assert 0.3 <= cluster.loop.time() - began < 0.32
        waiting = asyncio.ensure_future(fetch(cluster, 1, 0, wait_ms=60_000))
        large = asyncio.ensure_future(fetch(cluster, 1, 0, wait_ms=60_000, min_bytes=250))
        await asyncio.sleep(0.1)
        await produce(cluster, 1, b"x" * 40)
        assert len((await waiting).records) > 100
        await asyncio.sleep(1)
        assert not large.done()
        await produce(cluster, 1, b"x" * 200)
        assert len((await large).records) > 250
        queue = partition(cluster, 1).leader
        assert queue is not None and not queue.fetches.fetches

    simulated(test)


def test_a_fetch_that_its_limits_stop_short_does_not_wait_for_more() -> None:
    """Two batches are larger than max_bytes together, and each of them is smaller than min_bytes."""

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"x" * 40)
        await produce(cluster, 1, b"y" * 40)
        began = cluster.loop.time()
        request = PartitionFetch("t", None, 0, None, Offset(0), 1 << 20)
        [first] = await fetch_from(manager(cluster, 1).reader, [request], 60_000, 150, 150)
        assert 0 < len(first.records) < 150
        [limited] = await fetch_from(
            manager(cluster, 1).reader, [replace(request, partition_max_bytes=150)], 60_000, 200, 1 << 20
        )
        assert limited.records == first.records
        assert cluster.loop.time() - began < 1
        last = asyncio.ensure_future(fetch(cluster, 1, 1, wait_ms=300, min_bytes=150))
        assert 0 < len((await last).records) < 150
        assert cluster.loop.time() - began >= 0.3  # there is nothing after the last batch

    simulated(test)


def test_a_fetch_that_waits_does_not_hold_what_it_has_read(monkeypatch: pytest.MonkeyPatch) -> None:
    class Records(bytearray):
        """bytes have no weak references; a subclass has them."""

    read: list[ReferenceType[Records]] = []
    view = PartitionLog.view

    def watched(*arguments: Any, **limits: Any) -> Records:
        records = Records(view(*arguments, **limits))
        read.append(ref(records))
        return records

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"a")
        monkeypatch.setattr(PartitionLog, "view", watched)
        request = broker_pb2.FetchRequest(max_wait_ms=60_000, min_bytes=200, max_bytes=1 << 20)
        request.partitions.add(topic="t", current_leader_epoch=-1, last_fetched_epoch=-1, partition_max_bytes=1 << 20)
        call: Any = Call()
        waiting = asyncio.ensure_future(grpc_service(replica_manager=manager(cluster, 1)).Fetch(request, call))
        await cluster.until(lambda: read)
        assert [records() for records in read] == [None]
        await produce(cluster, 1, b"b" * 200)
        assert len((await waiting).partitions[0].records) > 200

    simulated(test)


def test_a_fetch_that_is_given_up_leaves_nothing_behind() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        waiting = asyncio.ensure_future(fetch(cluster, 1, 0, wait_ms=60_000))
        await asyncio.sleep(0.1)
        waiting.cancel()
        await asyncio.gather(waiting, return_exceptions=True)
        leader = partition(cluster, 1).leader
        assert leader is not None and not leader.fetches.fetches
        assert manager(cluster, 1).reader._timer._deadlines.next_ms() is None

    simulated(test)


def test_max_bytes_holds_over_all_partitions_but_one_batch_always_comes() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        cluster.create_topic("t", [[1, 2, 3], [1, 2, 3]])
        await cluster.until(lambda: led(cluster, 1))
        records = bytes(record_batch([b"x" * 500], timestamps=cluster.now_ms))
        requests = [PartitionProduce("t", None, number, None, records) for number in (0, 0, 1)]
        await manager(cluster, 1).appender.produce(requests, -1, 1_000)
        reads = [PartitionFetch("t", None, number, None, Offset(0), 1 << 20) for number in (0, 1)]
        sizes = []
        for max_bytes in (0, 100, len(records), 2 * len(records), 1 << 20):
            outcomes = await fetch_from(manager(cluster, 1).reader, reads, 0, 1, max_bytes)
            sizes.append([len(outcome.records) // len(records) for outcome in outcomes])
        assert sizes == [[1, 0], [1, 0], [1, 0], [2, 0], [2, 1]]

    simulated(test)


def test_kip_320_a_reader_learns_where_its_history_leaves_the_log() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"a")
        isolate(cluster, 1, 2, 3)
        await produce(cluster, 1, b"lost", acks=1)
        await cluster.brokers[1].kill()  # type: ignore[index]
        await cluster.until(lambda: led(cluster, 2))
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 2)
        await produce(cluster, 2, b"b")
        outcome = await fetch(cluster, 2, 2, last_epoch=0)
        assert (outcome.error, outcome.diverging_epoch) == (ErrorCode.NONE, (0, 1))
        assert (await fetch(cluster, 2, 1, last_epoch=0)).records
        assert (await fetch(cluster, 2, 1, epoch=0)).error is ErrorCode.FENCED_LEADER_EPOCH
        assert (await fetch(cluster, 2, 1, epoch=5)).error is ErrorCode.UNKNOWN_LEADER_EPOCH
        # The deposed leader truncates its own records when it returns.
        cluster.reconnect_all()
        await cluster.brokers[1].start()  # type: ignore[index]
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)
        assert partition(cluster, 1).log.log_end_offset == 2

    simulated(test)


def test_kip_320_a_leader_that_is_behind_its_reader_sends_nobody_back() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"a")
        # For example, a leader that was isolated while another led: its reader has already read in a later epoch.
        outcome = await fetch(cluster, 1, 5, last_epoch=1)
        assert (outcome.error, outcome.diverging_epoch) == (ErrorCode.UNKNOWN_LEADER_EPOCH, None)
        assert (await fetch(cluster, 1, 1, last_epoch=0)).error is ErrorCode.NONE

    simulated(test)


# --- offsets -------------------------------------------------------------------------------------------------


def test_list_offsets() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        first_ms = cluster.now_ms
        await produce(cluster, 1, b"a", b"b")
        await asyncio.sleep(1)
        second_ms = cluster.now_ms
        await produce(cluster, 1, b"c")
        ask = manager(cluster, 1).list_offset
        tp = TopicPartition("t", 0)
        assert (await ask(tp, -2, None)).offset == 0
        assert (await ask(tp, -1, None)).offset == 3
        assert ((await ask(tp, -3, None)).offset, (await ask(tp, -3, None)).timestamp) == (2, second_ms)
        assert ((await ask(tp, first_ms, None)).offset, (await ask(tp, first_ms + 1, None)).offset) == (0, 2)
        assert (await ask(tp, second_ms + 1, None)).offset is None
        assert (await ask(tp, -1, LeaderEpoch(4))).error is ErrorCode.UNKNOWN_LEADER_EPOCH
        assert (await ask(TopicPartition("t", 9), -1, None)).error is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert (await manager(cluster, 2).list_offset(tp, -1, None)).error is ErrorCode.NOT_LEADER_OR_FOLLOWER

    simulated(test)


@pytest.mark.rules("13")
def test_a_new_leader_reports_no_end_below_that_of_its_predecessor() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"a")
        assert partition(cluster, 2).high_watermark == 0  # it does not know yet
        isolate(cluster, 2, 3)
        await cluster.brokers[1].kill()  # type: ignore[index]
        await cluster.until(lambda: led(cluster, 2))
        tp = TopicPartition("t", 0)
        assert partition(cluster, 2).log.derived.epoch_cache.entries[-1] == (1, 1)
        assert (await manager(cluster, 2).list_offset(tp, -1, None)).error is ErrorCode.OFFSET_NOT_AVAILABLE
        assert (await fetch(cluster, 2, 0)).records == b""
        cluster.reconnect_all()
        await cluster.until(lambda: partition(cluster, 2).high_watermark == 1)
        assert (await manager(cluster, 2).list_offset(tp, -1, None)).offset == 1

    simulated(test)


# --- flush.messages ------------------------------------------------------------------------------------------


@pytest.fixture
def slow_disks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes work in threads take some time."""

    def run_in_executor(loop: VirtualLoop, _: object, do: Callable[..., Any], *arguments: Any) -> Any:
        async def later() -> Any:
            await asyncio.sleep(0.05)
            return do(*arguments)

        return loop.create_task(later())

    monkeypatch.setattr(VirtualLoop, "run_in_executor", run_in_executor)


@pytest.mark.usefixtures("slow_disks")
@pytest.mark.parametrize("acks", [1, -1])
@pytest.mark.parametrize("replicas", [(1,), (1, 2, 3)])
def test_by_default_a_record_is_on_the_disks_before_it_is_acked(replicas: tuple[int, ...], acks: int) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=replicas)
        for index in range(5):
            assert (await produce(cluster, 1, b"%d" % index, acks=acks)).error is ErrorCode.NONE
            for number in replicas if acks == -1 else (1,):
                assert partition(cluster, number).log.recovery_point > index
        await cluster.until(lambda: all(partition(cluster, number).high_watermark == 5 for number in replicas))

    simulated(test)


@pytest.mark.rules("47")
@pytest.mark.usefixtures("slow_disks")
def test_with_flush_messages_a_record_cannot_be_read_before_it_is_on_the_leaders_disk() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1,), flush_messages="1")
        sent, leader = asyncio.ensure_future(produce(cluster, 1, b"a", acks=1)), partition(cluster, 1)
        await asyncio.sleep(0.01)
        assert (leader.log.log_end_offset, leader.log.recovery_point, leader.high_watermark) == (1, 0, 0)
        await sent
        assert leader.high_watermark == 1

    simulated(test)


@pytest.mark.rules("47")
def test_earlier_records_are_flushed_as_soon_as_flush_messages_is_set() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, flush_messages=NO_SYNCS)
        assert (await produce(cluster, 1, b"a")).error is ErrorCode.NONE
        assert partition(cluster, 1).log.recovery_point == 0
        cluster.configure("t", {"flush.messages": "1"})
        await cluster.until(lambda: all(partition(cluster, n).log.recovery_point == 1 for n in (1, 2, 3)))

    simulated(test)


@pytest.mark.usefixtures("slow_disks")
def test_one_sync_on_each_replica_covers_all_that_arrives_while_the_last_one_runs() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"the first flush also syncs names")
        await asyncio.sleep(2)
        disks = [broker.disk for broker in cluster.brokers.values()]
        before = [disk.syncs for disk in disks]
        sent = []
        for _ in range(20):
            sent.append(asyncio.ensure_future(produce(cluster, 1, b"a")))
            await asyncio.sleep(0.001)
        assert {outcome.error for outcome in await asyncio.gather(*sent)} == {ErrorCode.NONE}
        assert [disk.syncs - count for disk, count in zip(disks, before, strict=True)] == [2, 2, 2]

    simulated(test)


@pytest.mark.usefixtures("slow_disks")
def test_acks_1_waits_for_the_disk_whatever_the_timeout() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1,))
        request = PartitionProduce("t", None, 0, None, bytes(record_batch([b"a"], timestamps=cluster.now_ms)))
        (outcome,) = await manager(cluster, 1).appender.produce([request], 1, 0)
        assert (outcome.error, partition(cluster, 1).log.recovery_point) == (ErrorCode.NONE, 1)

    simulated(test)


@pytest.mark.usefixtures("slow_disks")
@pytest.mark.parametrize("acks", [0, 1])
def test_a_batch_that_waits_for_a_roll_is_appended_after_its_client_has_left(acks: int) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1,), segment_bytes="200")
        for _ in range(3):
            request = PartitionProduce("t", None, 0, None, bytes(record_batch([bytes(90)], timestamps=cluster.now_ms)))
            outcomes = manager(cluster, 1).appender.append([request], acks, 5_000)
            if not isinstance(outcomes, list):
                outcomes.cancel()
        await cluster.until(lambda: partition(cluster, 1).high_watermark == 3)

    simulated(test)


def test_flush_messages_lets_so_many_less_one_be_acked_at_once() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1,), flush_messages="3")
        ends = []
        for _ in range(6):
            assert (await produce(cluster, 1, b"a", acks=1)).error is ErrorCode.NONE
            ends.append(partition(cluster, 1).log.recovery_point)
        assert ends == [0, 0, 3, 3, 3, 6]

    simulated(test)


def test_a_record_that_could_not_be_flushed_as_flush_messages_asks_is_not_acked() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, flush_messages="1")
        cluster.brokers[1].disk.fail_next("sync", path_end=".log")  # type: ignore[index]
        assert (await produce(cluster, 1, b"a", acks=1)).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
        await cluster.until(lambda: led(cluster, 2))
        assert (await produce(cluster, 2, b"a")).error is ErrorCode.NONE

    simulated(test)


@pytest.mark.rules("27")
@pytest.mark.usefixtures("slow_disks")
@pytest.mark.parametrize("acks", [1, -1])
def test_a_sync_that_failed_is_not_made_good_by_the_next(acks: int) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        cluster.create_topic("t", [[1], [1]], flush_messages="1")
        found = manager(cluster, 1)
        await cluster.until(lambda: all((each := found.partitions.get("t", n)) and each.leader for n in range(2)))
        cluster.brokers[1].disk.fail_next("sync", path_end="t-1/00000000000000000000.log")  # type: ignore[index]
        records = bytes(record_batch([b"a"], timestamps=cluster.now_ms))
        requests = [PartitionProduce("t", None, number, None, records) for number in range(2)]
        outcomes = await found.appender.produce(requests, acks, 5_000)
        # The request is answered when the leader resigns.
        assert [outcome.error for outcome in outcomes] == [ErrorCode.NONE, ErrorCode.NOT_LEADER_OR_FOLLOWER]
        second = found.partitions.get("t", 1)
        assert second is not None
        assert (second.log.failure is None, second.log.recovery_point) == (False, 0)

    simulated(test)


@pytest.mark.usefixtures("slow_disks")
def test_a_follower_that_owes_a_flush_asks_its_new_leader_right_after_it() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, flush_messages="1")
        await cluster.brokers[1].kill()
        await cluster.until(lambda: led(cluster, 2))
        await cluster.brokers[1].start()
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)
        sent = asyncio.ensure_future(produce(cluster, 2, b"a"))
        await asyncio.sleep(0.01)  # it is in the log of broker 2, which has not flushed it
        cluster.elect_preferred()
        await cluster.until(lambda: led(cluster, 1))
        assert (await produce(cluster, 1, b"b")).error is ErrorCode.NONE
        assert len(cluster.partition("t", 0).isr) == 3
        await sent

    simulated(test)


@pytest.mark.usefixtures("slow_disks")
def test_flush_messages_holds_when_it_is_set_later_and_for_what_is_prepared_aside() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1, 2), min_insync_replicas="1", compression_type="gzip", flush_messages=NO_SYNCS)
        assert (await produce(cluster, 1, b"a")).error is ErrorCode.NONE
        assert partition(cluster, 1).log.recovery_point == 0
        cluster.configure("t", {"flush.messages": "1"})
        await cluster.until(lambda: all(partition(cluster, n).log.config.flush_messages == 1 for n in (1, 2)))
        assert (await produce(cluster, 1, b"b" * 1_000_000)).error is ErrorCode.NONE
        assert [partition(cluster, number).log.recovery_point for number in (1, 2)] == [2, 2]

    simulated(test)


@pytest.mark.job("slow")
@pytest.mark.usefixtures("slow_disks")
def test_a_follower_that_flushes_first_goes_on_where_its_leader_and_epoch_are_others_by_then() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, flush_messages="1")
        for index in range(6):
            leader = cluster.partition("t", 0).leader
            assert leader is not None
            sent = asyncio.ensure_future(produce(cluster, leader, b"%d" % index))
            await asyncio.sleep(0)
            await cluster.brokers[leader].kill()
            sent.cancel()
            await cluster.until(lambda old=leader: cluster.partition("t", 0).leader not in (old, None))  # type: ignore[misc]
            await cluster.brokers[leader].start()
            await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)

    simulated(test)


# --- replicas that come and go -------------------------------------------------------------------------------


@pytest.mark.rules("6")
def test_a_minimum_raised_by_a_reassignment_holds_for_the_smaller_isr_that_comes_with_it() -> None:
    """A replica that was added may be elected: the controllers count it as holding all committed records."""

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1,), min_insync_replicas="2")
        cluster.metadata_delays_ms = (100.0,)

        def second_joins_and_is_gone() -> None:
            if cluster.partition("t", 0).isr == (1, 2):
                isolate(cluster, 2, 0, 1)
                cluster.fence(BrokerId(2))  # broker 1 learns of both at once

        cluster.on_commit.append(second_joins_and_is_gone)
        cluster.reassign("t", 0, [1, 2])
        await cluster.until(lambda: cluster.partition("t", 0).eligible_leader_replicas == (2,))
        outcome = await produce(cluster, 1, b"never copied")
        assert partition(cluster, 2).log.log_end_offset == 0
        assert outcome.error is not ErrorCode.NONE

    simulated(test)


@pytest.mark.rules("8")
def test_a_follower_that_was_at_the_log_end_does_not_join_without_a_fetch() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"a")
        for other in (0, 1, 3):
            cluster.break_link(2, other, break_streams=True)
        await cluster.until(lambda: cluster.partition("t", 0).isr == (1, 3))
        cluster._broken.discard(frozenset((2, 0)))  # the controllers can reach it again, its leader cannot
        await cluster.until(lambda: cluster.image.brokers[BrokerId(2)].active)
        await asyncio.sleep(1)
        assert cluster.partition("t", 0).isr == (1, 3)
        assert (await produce(cluster, 1, b"b", timeout_ms=300)).error is ErrorCode.NONE

    simulated(test)


def test_a_replica_that_was_away_from_the_controllers_alone_joins_again_without_a_new_record() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"a")
        cluster.break_link(2, 0, break_streams=True)
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 2)
        cluster._broken.clear()
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)

    simulated(test)


def test_a_leader_under_min_isr_keeps_a_bounded_account_of_what_is_not_committed() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        isolate(cluster, 1, 2, 3)
        await produce(cluster, 1, timeout_ms=60_000)
        await cluster.until(lambda: cluster.partition("t", 0).isr == (1,))
        for _ in range(1_200):
            await produce(cluster, 1, acks=1)
        leader = partition(cluster, 1).leader
        assert leader is not None
        assert len(leader._uncommitted) <= 1_000

    simulated(test)


# --- failing disks -------------------------------------------------------------------------------------------


@pytest.mark.rules("4")
def test_a_replica_that_could_not_finish_starting_over_has_its_high_watermark_in_its_log() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"a")
        await cluster.until(lambda: partition(cluster, 3).high_watermark == 1)
        for other in (0, 1, 2):
            cluster.break_link(3, other, break_streams=True)
        await cluster.until(lambda: cluster.partition("t", 0).isr == (1, 2))
        for value in (b"b", b"c"):
            await produce(cluster, 1, value)
        leader = partition(cluster, 1).leader
        assert leader is not None
        leader.advance_log_start_to(Offset(3))
        cluster.brokers[3].disk.fail_next("open", 28, path_end="leader-epoch-checkpoint.tmp")  # type: ignore[index]
        cluster.reconnect_all()
        await cluster.until(lambda: partition(cluster, 3).log.log_start_offset == 3)
        assert partition(cluster, 3).high_watermark == 3

    simulated(test)


@pytest.mark.job("slow")
@pytest.mark.parametrize(("operation", "path_end"), [("open", "00000000000000000003.log"), ("sync_folder", "t-0")])
def test_a_replica_that_could_not_start_over_does_so_when_there_is_space_again(operation: str, path_end: str) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"a")
        for other in (0, 1, 2):
            cluster.break_link(3, other, break_streams=True)
        await cluster.until(lambda: cluster.partition("t", 0).isr == (1, 2))
        for value in (b"b", b"c"):
            await produce(cluster, 1, value)
        leader = partition(cluster, 1).leader
        assert leader is not None
        leader.advance_log_start_to(Offset(3))
        disk = cluster.brokers[3].disk  # type: ignore[index]
        for _ in range(3):
            disk.fail_next(operation, errno.ENOSPC, path_end=path_end)
        cluster.reconnect_all()
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)
        assert partition(cluster, 3).failure is None
        assert (await produce(cluster, 1, b"d")).base_offset == 3
        assert partition(cluster, 3).log.log_end_offset == 4

    simulated(test)


@pytest.mark.rules("13")
def test_a_new_epoch_is_written_down_also_right_after_nobody_else_could_lead() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1,))
        disk = cluster.brokers[1].disk  # type: ignore[index]
        disk.fail_next("pwrite", 28, path_end=".log")
        assert (await produce(cluster, 1, b"a")).error is ErrorCode.KAFKA_STORAGE_ERROR
        await cluster.until(lambda: led(cluster, 1))
        epoch = partition(cluster, 1).leader_epoch
        assert epoch is not None
        for _ in range(3):
            disk.fail_next("open", 28, path_end="leader-epoch-checkpoint")
            disk.fail_next("open", 28, path_end="leader-epoch-checkpoint.tmp")
        cluster.fence(BrokerId(1))
        await cluster.until(lambda: led(cluster, 1) and (partition(cluster, 1).leader_epoch or 0) > epoch)
        assert partition(cluster, 1).log.derived.epoch_cache.latest_epoch == partition(cluster, 1).leader_epoch

    simulated(test)


@pytest.mark.rules("27")
def test_a_full_disk_takes_the_leadership_away_and_acks_nothing() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"a")
        disk = cluster.brokers[1].disk  # type: ignore[index]
        disk.fail_next("pwrite", 28, path_end=".log")
        outcome = await produce(cluster, 1, b"b")
        assert outcome.error is ErrorCode.KAFKA_STORAGE_ERROR and outcome.error.retriable
        await cluster.until(lambda: led(cluster, 2))
        assert (await produce(cluster, 2, b"b")).base_offset == 1
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)

    simulated(test)


@pytest.mark.rules("27")
def test_with_nobody_else_the_leader_goes_on() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1,))
        cluster.brokers[1].disk.fail_next("pwrite", 28, path_end=".log")  # type: ignore[index]
        assert (await produce(cluster, 1, b"a")).error is ErrorCode.KAFKA_STORAGE_ERROR
        assert (await produce(cluster, 1, b"a")).error is ErrorCode.KAFKA_STORAGE_ERROR
        assert led(cluster, 1)
        await asyncio.sleep(2)  # it tries again after a moment
        assert (await produce(cluster, 1, b"a")).base_offset == 0

    simulated(test)


@pytest.mark.rules("13")
def test_with_nobody_else_a_leader_begins_once_its_epoch_is_written_down() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1, 2), min_insync_replicas="1")
        disk = cluster.brokers[2].disk  # type: ignore[index]
        for _ in range(3):
            disk.fail_next("open", 28, path_end="leader-epoch-checkpoint")
            disk.fail_next("open", 28, path_end="leader-epoch-checkpoint.tmp")
        await cluster.brokers[1].kill()  # type: ignore[index]
        await cluster.until(lambda: cluster.partition("t", 0).leader == 2)
        await cluster.until(lambda: led(cluster, 2) and partition(cluster, 2).failure is None)
        assert partition(cluster, 2).log.derived.epoch_cache.entries[-1] == (1, 0)
        assert (await produce(cluster, 2, b"a")).base_offset == 0

    simulated(test)


def test_a_follower_whose_disk_fails_leaves_the_isr_at_once() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        cluster.brokers[3].disk.fail_next("pwrite", 28, path_end=".log")  # type: ignore[index]
        began = cluster.loop.time()
        assert (await produce(cluster, 1, b"a")).error is ErrorCode.NONE
        assert cluster.loop.time() - began < 0.3
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)
        assert partition(cluster, 3).log.log_end_offset == 1

    simulated(test)


@pytest.mark.rules("27")
@pytest.mark.parametrize("number", [1, 3])
def test_a_failed_flush_counts_as_a_failed_append_though_nobody_writes(number: int) -> None:
    """Records that the kernel could not write may be lost. So this replica must neither lead nor count for commits
    until its log has been recovered."""

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, flush_messages=NO_SYNCS)
        await produce(cluster, 1, b"a")
        await cluster.until(lambda: partition(cluster, number).log.log_end_offset == 1)
        broker = cluster.brokers[number]  # type: ignore[index]
        broker.disk.fail_next("sync", path_end=".log")
        with pytest.raises(KafkaStorageError):
            await partition(cluster, number).log.flush()
        others = {1, 2, 3} - {number}
        await cluster.until(lambda: set(cluster.partition("t", 0).isr) == others)
        leader = min(others)
        await cluster.until(lambda: led(cluster, leader))
        for _ in range(20):
            await asyncio.sleep(0.1)
            assert set(cluster.partition("t", 0).isr) == others
        assert (await produce(cluster, leader, b"b")).base_offset == 1
        await broker.kill()
        await broker.start()
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)

    simulated(test)


def test_a_replica_whose_log_failed_says_so_again_to_whoever_elected_it_meanwhile() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, flush_messages=NO_SYNCS)
        await produce(cluster, 1, b"a")
        await cluster.until(lambda: partition(cluster, 2).high_watermark == 1)
        second = cluster.brokers[2]  # type: ignore[index]
        cluster.break_link(2, 0, break_streams=False)
        second.disk.fail_next("sync", path_end=".log")
        with pytest.raises(KafkaStorageError):
            await partition(cluster, 2).log.flush()
        await cluster.brokers[1].kill()  # type: ignore[index]
        cluster.reconnect_all()
        await cluster.until(lambda: led(cluster, 3))

    simulated(test)


def test_a_leader_without_a_descriptor_for_an_append_goes_on_to_lead() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        for number in (1, 3):
            disk = cluster.brokers[number].disk  # type: ignore[index]
            partition(cluster, number).log.segments.active.close_file()
            disk.fail_next("open", errno.EMFILE, path_end=".log")
        outcome = await produce(cluster, 1, b"a")
        assert outcome.error is ErrorCode.KAFKA_STORAGE_ERROR and outcome.error.retriable
        assert (await produce(cluster, 1, b"a")).base_offset == 0
        assert (cluster.partition("t", 0).leader, cluster.partition("t", 0).leader_epoch) == (1, 0)
        await cluster.until(lambda: partition(cluster, 3).high_watermark == 1)
        assert len(cluster.partition("t", 0).isr) == 3

    simulated(test)


def test_a_replica_that_cannot_have_a_folder_does_not_lead() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        cluster.brokers[1].disk.fail_next("make_folder", 28, path_end="t-0")  # type: ignore[index]
        cluster.create_topic("t", [[1, 2, 3]])
        await cluster.until(lambda: led(cluster, 2))
        assert (await produce(cluster, 2, b"a")).error is ErrorCode.NONE
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)  # it tries again

    simulated(test)


@pytest.mark.parametrize("bit", [8 * 16, 8 * 30, 8 * 66])
def test_a_corrupt_segment_is_never_served_and_is_repaired(bit: int) -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        for number in range(5):
            await produce(cluster, 1, f"{number}".encode())
        first = cluster.brokers[1]  # type: ignore[index]
        good = bytes(first.disk.files[first.segment("t", 0)].data)
        first.disk.flip_bit(first.segment("t", 0), bit)
        outcome = await fetch(cluster, 1, 0)
        assert outcome.error is ErrorCode.KAFKA_STORAGE_ERROR and outcome.records == b""
        await cluster.until(lambda: not partition(cluster, 1).log.damage)
        assert (await fetch(cluster, 1, 0)).records == good
        assert cluster.partition("t", 0).partition_epoch == 0, "neither the leader nor the ISR has changed"
        assert bytes(first.disk.files[first.segment("t", 0)].data) == good

    simulated(test)


@pytest.mark.rules("19")
@pytest.mark.job("slow")
def test_a_corrupt_replica_keeps_its_log_as_long_as_it_may_be_elected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # It is fenced, and so loses its leadership, while its log is damaged. It stays eligible (KIP-966).
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, min_insync_replicas="3")
        for number in range(5):
            await produce(cluster, 1, f"{number}".encode())
        emptied = []
        start_over = Partition._start_over

        def watched(self: Partition, offset: Offset) -> None:
            image = cluster.partition("t", 0)
            emptied.append((self.host.broker_id, image.isr, image.eligible_leader_replicas))
            start_over(self, offset)

        monkeypatch.setattr(Partition, "_start_over", watched)
        cluster.break_link(1, 0, break_streams=True)
        first = cluster.brokers[1]  # type: ignore[index]
        first.disk.flip_bit(first.segment("t", 0), 8 * 30)
        assert (await fetch(cluster, 1, 0)).error is ErrorCode.KAFKA_STORAGE_ERROR
        await cluster.until(lambda: led(cluster, 2))
        assert cluster.partition("t", 0).eligible_leader_replicas == (1,)
        cluster.reconnect_all()
        await cluster.until(lambda: len(cluster.partition("t", 0).isr) == 3)
        assert not emptied and not partition(cluster, 1).log.damage
        assert (await fetch(cluster, 2, 0)).error is ErrorCode.NONE
        assert partition(cluster, 1).log.log_end_offset == 5

    simulated(test)


def test_a_corrupt_segment_with_nobody_else_is_not_served_but_the_rest_is() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1,))
        for number in range(3):
            await produce(cluster, 1, f"{number}".encode())
        first = cluster.brokers[1]  # type: ignore[index]
        size = len(first.disk.files[first.segment("t", 0)].data) // 3
        first.disk.flip_bit(first.segment("t", 0), 8 * (size + 30))
        assert [header.base_offset for _, header in batches((await fetch(cluster, 1, 0)).records)] == [0]
        assert (await fetch(cluster, 1, 1)).error is ErrorCode.KAFKA_STORAGE_ERROR
        await cluster.until(lambda: led(cluster, 1))
        assert (await fetch(cluster, 1, 1)).error is ErrorCode.KAFKA_STORAGE_ERROR
        assert (await fetch(cluster, 1, 2)).records
        assert (await produce(cluster, 1, b"more")).base_offset == 3

    simulated(test)


def test_a_broken_partition_does_not_hold_up_its_neighbour() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        cluster.create_topic("t", [[1, 2, 3], [1, 2, 3]])
        await cluster.until(lambda: led(cluster, 1))
        disk = cluster.brokers[3].disk  # type: ignore[index]
        for skip in range(20):
            disk.fail_next("pwrite", 5, path_end="t-0/00000000000000000000.log", skip=0 * skip)
        records = bytes(record_batch(timestamps=cluster.now_ms))
        await manager(cluster, 1).appender.produce([PartitionProduce("t", None, 0, None, records)], 1, 1_000)
        for _ in range(20):
            began = cluster.loop.time()
            [outcome] = await manager(cluster, 1).appender.produce(
                [PartitionProduce("t", None, 1, None, records)], -1, 1_000
            )
            assert outcome.error is ErrorCode.NONE
            assert cluster.loop.time() - began < 0.1
        assert cluster.partition("t", 0).isr == (1, 2)

    simulated(test)


# --- metadata ------------------------------------------------------------------------------------------------


@pytest.mark.rules("24")
def test_a_log_of_an_unknown_topic_is_set_aside_and_kept() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"a")
        await cluster.brokers[3].kill()  # type: ignore[index]
        with patch("klamm.cluster.image.DELETED_TOPICS_MAX", 1):
            cluster.delete_topic("t")
            cluster.controller.create_topic("later", 1, 1)
            cluster.delete_topic("later")  # the metadata now lack "t", but no longer say why
        await cluster.brokers[3].start()  # type: ignore[index]
        third = cluster.brokers[3]  # type: ignore[index]
        await cluster.until(lambda: any("-stray" in folder for folder in third.disk.folders))
        assert third.log_manager is not None and not third.log_manager.logs
        [stray] = [folder for folder in third.disk.folders if "-stray" in folder]
        assert third.disk.files[f"{stray}/00000000000000000000.log"].data

    simulated(test)


@pytest.mark.rules("11")
def test_a_follower_of_an_older_registration_is_turned_away() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        third = cluster.brokers[3]  # type: ignore[index]
        before, third.epoch = third.epoch, third.epoch.__class__(0)
        cluster.break_streams(third.broker_id)
        await cluster.until(lambda: 3 not in cluster.partition("t", 0).isr or third.epoch != 0, 1)
        outcome = await produce(cluster, 1, b"a", timeout_ms=200)
        assert partition(cluster, 3).log.log_end_offset == 0
        assert outcome.error in (ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NONE)
        third.epoch = before
        await cluster.until(lambda: partition(cluster, 3).log.log_end_offset == 1)

    simulated(test)


@pytest.mark.rules("17")
def test_a_duplicate_is_one_also_where_the_topic_would_no_longer_take_it() -> None:
    """If a retry got MESSAGE_TOO_LARGE, the client would split the batch and write it a second time."""

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        assert (await produce(cluster, 1, producer_id=7, base_sequence=0)).base_offset == 0
        cluster.configure("t", {"max.message.bytes": "20"})
        await cluster.until(lambda: partition(cluster, 1).config.max_message_bytes == 20)
        again = await produce(cluster, 1, producer_id=7, base_sequence=0)
        assert (again.error, again.base_offset) == (ErrorCode.NONE, 0)
        new = await produce(cluster, 1, producer_id=7, base_sequence=1)
        assert new.error is ErrorCode.MESSAGE_TOO_LARGE
        assert partition(cluster, 1).log.log_end_offset == 1

    simulated(test)


@pytest.mark.rules("17")
def test_a_control_batch_of_a_client_is_refused_also_where_it_looks_like_a_duplicate() -> None:
    """The log does not check control batches for duplicates. If one counted as a duplicate, it was
    appended unchecked."""

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, producer_id=7, base_sequence=0)
        leader = partition(cluster, 1).leader
        assert leader is not None
        batch = record_batch(timestamps=cluster.now_ms, producer_id=7, base_sequence=0)
        batch[_ATTRIBUTES_LOW_BYTE] |= _CONTROL
        batch[_CRC : _CRC + 4] = crc32c(bytes(batch[_CRC + 4 :])).to_bytes(4, "big")
        with pytest.raises(InvalidRecordError, match="control"):
            leader.append(batch, partition(cluster, 1).config, cluster.now_ms, cluster.now_ms)
        assert partition(cluster, 1).log.log_end_offset == 1

    simulated(test)


def test_a_transactional_batch_of_a_client_is_refused_and_one_in_the_leaders_log_is_copied() -> None:
    """Its producer would count as inside a transaction for ever, and would never be forgotten."""

    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        sent = {"producer_id": 7, "base_sequence": 0, "transactional": True}
        outcome = await produce(cluster, 1, **sent)
        assert (outcome.error, partition(cluster, 1).log.log_end_offset) == (ErrorCode.INVALID_TXN_STATE, 0)
        assert "no transactional id" in outcome.message
        older = record_batch(timestamps=cluster.now_ms, **sent)  # as a broker without this check accepts it
        partition(cluster, 1).log.append_as_leader(older, leader_epoch=LeaderEpoch(0), now_ms=cluster.now_ms)
        assert (await produce(cluster, 1)).base_offset == 1
        assert [partition(cluster, number).log.log_end_offset for number in (1, 2, 3)] == [2, 2, 2]

    simulated(test)


def test_min_isr_and_config_changes_reach_leaders() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, min_insync_replicas="1")
        leader = partition(cluster, 1).leader
        assert leader is not None and leader.state.min_isr == 1

    simulated(test)


def test_an_idle_cluster_has_nothing_to_tick() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        await produce(cluster, 1, b"a")
        await asyncio.sleep(2)
        for number in (1, 2, 3):
            assert not manager(cluster, number)._host.ticks._unsettled
        assert partition(cluster, 1).topic_id_partition == TopicIdPartition(*partition(cluster, 2).topic_id_partition)

    simulated(test)


def test_a_replica_that_is_added_is_ticked_for_until_it_is_in_sync() -> None:
    # Otherwise a replica that the controllers refused once, and that is at the log end, would never be proposed again.
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster, replicas=(1, 2))
        await asyncio.sleep(2)
        cluster.break_link(1, 3, break_streams=True)
        wanted = ReassignablePartition(topic="t", partition=0, replicas=[1, 2, 3])
        reassign = AlterPartitionReassignmentsCommand(partitions=[wanted])
        cluster.submit(Command(alter_partition_reassignments=reassign))
        await cluster.until(lambda: len(partition(cluster, 1).leader.state.followers) == 2)  # type: ignore[union-attr]
        await asyncio.sleep(2)
        assert partition(cluster, 1).leader in manager(cluster, 1)._host.ticks._unsettled
        cluster.reconnect_all()
        await cluster.until(lambda: cluster.partition("t", 0).isr == (1, 2, 3))
        await asyncio.sleep(2)
        assert not manager(cluster, 1)._host.ticks._unsettled

    simulated(test)


def test_shutdown_answers_waiting_requests() -> None:
    async def test(cluster: ReplicaWorld) -> None:
        await topic(cluster)
        isolate(cluster, 1, 2, 3)
        waiting = asyncio.ensure_future(produce(cluster, 1, timeout_ms=60_000))
        reader = asyncio.ensure_future(fetch(cluster, 1, 0, wait_ms=60_000))
        await asyncio.sleep(0.01)
        await manager(cluster, 1).shutdown()
        assert (await waiting).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert (await reader).error is ErrorCode.NOT_LEADER_OR_FOLLOWER

    simulated(test)
