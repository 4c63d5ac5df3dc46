"""Movers over one broker's real logs. Failures of brokers are left to the simulator."""

import os
import tracemalloc
from random import Random
from typing import Any
from unittest.mock import patch

import pytest
from harness.ladder import ladder_of
from harness.record_batches import record_batch
from harness.retention import delete_below_start
from harness.share_leader import ShareLeader, with_share_leader
from klamm.broker.delays import backlog, mover
from klamm.broker.delays.ladder import batch_of, body_of, level_for, wait_left_ms
from klamm.broker.replication.partition_request import PartitionProduce
from klamm.proto.delays import BINDING, DELAY_MS_MAX, REQUIRED_SETTINGS
from klamm.proto.errors import ErrorCode
from klamm.proto.problems import is_fault
from klamm.proto.records.codec import read_batch

pytestmark = pytest.mark.job("slow")
DAY_MS = 86_400_000


def test_a_record_goes_to_the_longest_level_that_fits_and_a_stamp_from_the_future_does_not_block() -> None:
    assert [level_for(ms) for ms in (-5, 1, 3_999, 4_000, 600_000, DELAY_MS_MAX)] == [0, 0, 0, 1, 4, 10]
    assert level_for(DELAY_MS_MAX, 3) == 2
    assert [wait_left_ms(1, 10_000, now_ms) for now_ms in (9_999, 10_000, 13_999, 14_000)] == [0, 4_000, 1, 0]


def test_a_record_is_encoded_with_one_due_time() -> None:
    (record,) = read_batch(batch_of([body_of(7, None, b"v", [("deliverAfter", b"1"), ("é", None)])], 99))
    assert (record.key, record.value, record.timestamp) == (None, b"v", 99)
    assert record.headers == [("é", None), ("deliverAfter", b"7")]


@pytest.mark.rules("D1")
@with_share_leader(validates_records=False)
async def test_the_inbox_refuses_records_without_a_valid_time(leader: ShareLeader) -> None:
    async with ladder_of(leader) as ladder:
        times = (None, b"", b"-1", b"1.5", b" 1", b"1e3", b"1" * 20)
        for when in ([], [("deliverafter", b"1")], 367 * DAY_MS, *([("deliverAfter", each)] for each in times)):
            outcome = await ladder.send((None, b"good", 0), (None, b"\x18deliverAfter\x021", when), compression=1)
            assert (outcome.error, [index for index, _ in outcome.record_errors]) == (ErrorCode.INVALID_RECORD, [1])
        assert not (await ladder.send((None, b"last", 366 * DAY_MS))).error


@pytest.mark.rules("D4")
@with_share_leader()
async def test_waiting_records_block_no_due_one_and_keys_keep_their_partitions(leader: ShareLeader) -> None:
    async with ladder_of(leader) as ladder:
        await ladder.send((b"a", b"month", 30 * DAY_MS), (b"a", b"now", 0), (b"d", b"past", -DAY_MS))
        await ladder.until(lambda: len(ladder.arrived()) == 2)
        assert ladder.arrived() == [b"now", b"past"] and ladder.records("t", 1)[0].headers[0] == ("a", None)
        assert not ladder.records("t.delayed", 0) and len(ladder.records("t.ladder", 10)) == 1
        ladder.skip(29 * DAY_MS)
        await ladder.until(lambda: ladder.records("t.ladder", 8))
        await ladder.send((None, b"later", 2 * DAY_MS))
        await ladder.until(lambda: not ladder.records("t.delayed", 0))
        ladder.skip(DAY_MS)
        await ladder.until(lambda: b"month" in ladder.arrived())
        assert ladder.arrived() == [b"now", b"month", b"past"]


@with_share_leader()
async def test_a_batch_that_fitted_only_when_compressed_arrives_in_bounded_steps(leader: ShareLeader) -> None:
    async with ladder_of(leader) as ladder:
        values = [b"%d" % number * 50_000 for number in range(200)] + [bytes(3_000_000)]
        await ladder.send(*((b"a", value, 0) for value in values), compression=4)
        await ladder.until(lambda: not ladder.records("t.delayed", 0))
        assert ladder.arrived() == values
        assert ladder.replicas.partitions.by_name["t", 0].traffic.produces >= 6  # of about 4 MiB each


@with_share_leader()
async def test_a_record_that_fits_only_without_its_compression_arrives(leader: ShareLeader) -> None:
    async with ladder_of(leader) as ladder:
        values = [bytes(10_000), Random(0).randbytes(100_000)]
        await ladder.send(*((b"a", value, DAY_MS) for value in values), compression=1)
        await ladder.until(lambda: ladder.records("t.ladder", 8))
        ladder.cluster.configure("t", max_message_bytes="100110")
        await ladder.replay()
        ladder.skip(DAY_MS)
        await ladder.until(lambda: not ladder.records("t.ladder", 8))
        assert not ladder.problems()
        assert ladder.arrived() == values


@pytest.mark.mutant("deleted_while_it_is_copied")
@pytest.mark.rules("D2")
@with_share_leader()
async def test_a_record_is_deleted_only_when_its_copy_is_on_disk(leader: ShareLeader) -> None:
    async with ladder_of(leader) as ladder:
        copies = [ladder.replicas.partitions.by_name[name].log for name in (("t", 0), ("t.ladder", 8))]
        ask_leader = leader.forwarder.ask_leader
        synced_at_deletion = []

        # A look after the deletion would race with the thread that syncs the copies.
        async def note_and_ask(topic: str, partition: int, request: Any, timeout_ms: int) -> Any:
            if request.HasField("moved"):
                synced_at_deletion.append([log.unsynced.recovery_point for log in copies])
            return await ask_leader(topic, partition, request, timeout_ms)

        with patch.object(leader.forwarder, "ask_leader", note_and_ask):
            await ladder.send((b"a", b"now", 0), (b"a", b"later", DAY_MS))
            await ladder.until(lambda: not ladder.records("t.delayed", 0))
        assert synced_at_deletion == [[1, 1]]


@with_share_leader(validates_records=False)
async def test_broken_headers_from_before_the_binding_do_not_stop_the_broker(leader: ShareLeader) -> None:
    async with ladder_of(leader) as ladder:
        settings: dict[str, Any] = dict(ladder.cluster.image.topic_overrides("t.delayed"))
        ladder.cluster.delete_topic("t.delayed")
        ladder.cluster.create_topic("t.delayed", assignments=[[1]])
        await ladder.replay()
        batch = batch_of([b"\x02a\x02v\x02"], leader.wall_ms())  # it counts one header, and has none
        await ladder.replicas.appender.produce([PartitionProduce("t.delayed", None, 0, None, batch)], -1, 1_000)
        ladder.cluster.configure("t.delayed", **settings)
        await ladder.replay()
        await ladder.until(
            lambda: leader.broker.failures or ladder.replicas.partitions.by_name["t", 0].log.log_end_offset
        )


@pytest.mark.rules("D2")
@with_share_leader()
async def test_a_record_that_the_topic_refuses_waits_alone_and_is_reported(leader: ShareLeader) -> None:
    async with ladder_of(leader) as ladder:
        large = os.urandom(2_000)
        await ladder.send((b"a", b"before", DAY_MS), (b"a", large, DAY_MS), (b"a", b"after", DAY_MS))
        await ladder.until(lambda: ladder.records("t.ladder", 8))
        ladder.cluster.configure("t", max_message_bytes="1000")
        await ladder.replay()
        assert (await ladder.send((None, large, 0))).error is ErrorCode.MESSAGE_TOO_LARGE
        ladder.skip(DAY_MS)
        await ladder.until(lambda: "max.message.bytes is 1000" in ladder.problems())
        assert ladder.arrived() == [b"before", b"after"]
        ladder.cluster.configure("t", max_message_bytes=None)
        await ladder.replay()
        ladder.skip(1)
        await ladder.until(lambda: large in ladder.arrived())


@pytest.mark.rules("D2")
@with_share_leader()
async def test_records_wait_if_their_topic_is_replaced_until_an_operator_decides(leader: ShareLeader) -> None:
    async with ladder_of(leader) as ladder:
        await ladder.send((b"d", b"old", DAY_MS))
        await ladder.until(lambda: ladder.records("t.ladder", 8))
        ladder.cluster.delete_topic("t")
        ladder.cluster.start_brokers(2)
        ladder.cluster.create_topic("t", assignments=[[1], [2]])
        ladder.cluster.fence(2)  # so the key's partition has no leader
        await ladder.replay()
        ladder.skip(DAY_MS)
        binding = {BINDING: str(leader.partition().topic_id)}
        await ladder.until(lambda: f"{BINDING}={binding[BINDING]}" in ladder.problems())
        assert not ladder.records("t", 0)
        assert all(is_fault(each.kind) for each in ladder.replicas.partitions.problems.current())
        ladder.cluster.configure("t.ladder", **binding)
        await ladder.replay()
        await ladder.until(lambda: ladder.records("t", 0) and not ladder.problems())


@pytest.mark.rules("D2")
@with_share_leader()
async def test_no_setting_lets_retention_delete_a_waiting_record(leader: ShareLeader) -> None:
    async with ladder_of(leader) as ladder:
        changes: list[dict[str, str | None]] = [{key: None} for key in (BINDING, *REQUIRED_SETTINGS)]
        changes += {"retention.ms": "5"}, {"cleanup.policy": "compact"}, {"errors.deadletterqueue.group.enable": "true"}
        for change in (*changes, {BINDING: ""}, {BINDING: "t"}):
            assert ladder.cluster.configure("t.ladder", **change).error_code == ErrorCode.INVALID_CONFIG, change
        settings: dict[str, Any] = dict(ladder.cluster.image.topic_overrides("t.delayed"))
        assert ladder.cluster.create_topic("other", 1, 1, **settings).error_code == ErrorCode.INVALID_CONFIG


@pytest.mark.rules("D4")
@with_share_leader()
async def test_paused_records_wait_and_are_reported(leader: ShareLeader) -> None:
    async with ladder_of(leader) as ladder:
        ladder.cluster.configure("t", klamm_delays_paused="true")
        await ladder.replay()
        await ladder.send((None, b"now", 0))
        await ladder.until(lambda: ladder.problems() or ladder.arrived())
        assert not ladder.arrived()
        ladder.cluster.configure("t", klamm_delays_paused="false")
        await ladder.replay()
        await ladder.until(lambda: ladder.arrived() and not ladder.problems())


@pytest.mark.job("queues")
@pytest.mark.hole("47-lost-compression")
@with_share_leader()
async def test_a_compressible_backlog_takes_at_most_twice_the_disk(leader: ShareLeader) -> None:
    random = Random(1)
    repeated = [b"all work and no play " * 10_000] * 4
    orders = [
        b'{"id": %d, "state": "open", "note": "%s"}' % (random.getrandbits(40), b"soon " * 40) for _ in range(999)
    ]
    async with ladder_of(leader) as ladder:
        for compression in (1, 2, 3, 4):
            for values in (repeated, orders):
                before = {name: ladder.stored_bytes(name) for name in ("t", "t.delayed", "t.ladder")}
                for _ in range(3):
                    await ladder.send(*((None, value, DAY_MS) for value in values), compression=compression)
                await ladder.until(lambda: not ladder.records("t.delayed", 0))
                ladder.skip(DAY_MS)
                await ladder.until(lambda: not ladder.records("t.ladder", 8))
                plain_bytes = 3 * len(record_batch(values, compression=compression))
                ratios = {name: (ladder.stored_bytes(name) - size) / plain_bytes for name, size in before.items()}
                print(f"codec {compression}, {len(values)} records in a batch: {ratios}")
                assert 0 < ratios["t.ladder"] <= 2
                assert ratios["t.ladder"] <= ratios["t.delayed"]  # which has the batches as they were sent
                assert 0 < ratios["t"] <= 2


@with_share_leader()
async def test_moved_records_leave_the_disk_even_if_no_more_arrive(leader: ShareLeader) -> None:
    async with ladder_of(leader) as ladder:
        await ladder.send((None, b"later", DAY_MS))
        await ladder.until(lambda: not ladder.records("t.delayed", 0))

        for partition in ladder.replicas.partitions.by_name.values():
            delete_below_start(partition.log)

        assert ladder.stored_bytes("t.delayed") == 0
        assert len(ladder.records("t.ladder", 8)) == 1


@with_share_leader()
async def test_an_inbox_refuses_records_while_too_many_bytes_wait(leader: ShareLeader) -> None:
    leader.broker.cluster.configure("t", retention_bytes="10000")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(backlog, "MEASURE_SECONDS", 0.01)
        async with ladder_of(leader) as ladder:
            await ladder.send((None, bytes(15_000), DAY_MS), (None, bytes(15_000), 30 * DAY_MS))
            await ladder.until(lambda: not ladder.records("t.delayed", 0))
            await ladder.until(lambda: "retention.bytes" in ladder.replicas.inbox_refusal("t.delayed"))
            ladder.skip(DAY_MS)
            await ladder.until(lambda: not ladder.replicas.inbox_refusal("t.delayed"))
            assert len(ladder.arrived()) == 1


@pytest.mark.buffers("delayed_records")
@with_share_leader()
async def test_the_movers_of_one_topic_leave_memory_for_those_of_another(leader: ShareLeader) -> None:
    async with ladder_of(leader) as ladder:
        movers = ladder.movers
        own = mover.Mover(movers, "t.ladder", leader.partition())
        other = mover.Mover(movers, "other.delayed", leader.partition())
        assert movers.reserve(own, mover.MEMORY_BYTES_MAX // 2)
        await ladder.send((None, b"now", 0), compression=1)
        await ladder.until(lambda: movers.memory.actions["paused"])
        assert not ladder.arrived()
        assert movers.reserve(other, mover.MEMORY_BYTES_MAX // 2)
        movers.release(own)
        await ladder.until(ladder.arrived)
        assert not movers.memory.held_by("t")


@pytest.mark.buffers("delayed_records")
@with_share_leader()
async def test_the_budget_covers_the_copies_of_a_step(leader: ShareLeader) -> None:
    await check_budget(leader, compression=0, size_bytes=900_000)


@with_share_leader()
async def test_the_budget_covers_the_copies_of_a_compressed_step(leader: ShareLeader) -> None:
    await check_budget(leader, compression=4, size_bytes=3_000_000)


async def check_budget(leader: ShareLeader, compression: int, size_bytes: int) -> None:
    """Moves one record, and compares what Python allocates for that with what the budget counts."""
    async with ladder_of(leader) as ladder:
        append = leader.forwarder.append
        counted = []

        async def count_and_append(*arguments: Any, flush: bool) -> int:
            counted.append(ladder.movers.memory.total)
            return await append(*arguments, flush=flush)

        ladder.movers.is_paused = lambda: not tracemalloc.is_tracing()
        await ladder.send((None, bytes(size_bytes), 0), compression=compression)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(leader.forwarder, "append", count_and_append)
            tracemalloc.start()
            try:
                ladder.skip(0)
                await ladder.until(lambda: counted)
                _, peak_bytes = tracemalloc.get_traced_memory()
            finally:
                tracemalloc.stop()
        assert size_bytes < peak_bytes <= counted[0]


@pytest.mark.job("queues")
@with_share_leader()
async def test_a_batch_whose_copies_do_not_fit_waits_without_memory(leader: ShareLeader) -> None:
    async with ladder_of(leader) as ladder:
        movers = ladder.movers
        other = mover.Mover(movers, "other.delayed", leader.partition())
        assert movers.reserve(other, mover.MEMORY_BYTES_MAX // 2)
        await ladder.send((None, bytes(40_000_000), 0), compression=4)
        await ladder.until(lambda: movers.memory.actions["paused"] or ladder.stored_bytes("t"))
        assert not ladder.stored_bytes("t")
        assert not movers.memory.held_by("t")
        movers.release(other)
        await ladder.until(lambda: ladder.stored_bytes("t"))
