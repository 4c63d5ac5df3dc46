"""What consumers with isolation.level=read_committed get from leaders and followers, and when."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from random import Random
from typing import Any

import pytest
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.replication.partition_request import FetchOutcome
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import Offset, TopicPartition
from klamm.proto.records.batch import batches
from simulator.worlds.transactional_replicas import TransactionalReplicas

type Test = Callable[[TransactionalReplicas], Awaitable[None]]
LATEST, NEWEST = -1, -3


def simulated(test: Test, **configs: str) -> None:
    async def main(loop: VirtualLoop) -> None:
        cluster = TransactionalReplicas(loop, Random(7))
        await cluster.start()
        await cluster.create(**configs)
        await test(cluster)
        await cluster.stop()
        assert not cluster.errors

    run_virtual(main)


def read(outcome: FetchOutcome) -> tuple[list[int], int | None, int | None, Sequence[Any] | None]:
    """Base offsets, high watermark, last stable offset and aborted transactions."""
    offsets = [header.base_offset for _, header in batches(outcome.records)]
    aborted = outcome.aborted_transactions
    return offsets, outcome.high_watermark, outcome.last_stable_offset, None if aborted is None else list(aborted)


async def plain(cluster: TransactionalReplicas, value: bytes = b"plain") -> None:
    """Appends a batch without a transaction."""
    batch = cluster.batch(-1, value, producer=-1, transactional=False)
    [outcome] = await cluster.produce(1, batch, transaction=None)
    assert outcome.error is ErrorCode.NONE


@pytest.mark.rules("T3")
@pytest.mark.parametrize("number", [1, 2])
def test_a_reader_gets_all_that_is_decided_and_the_aborted_transactions_in_it(number: int) -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        await plain(cluster)  # 0
        await cluster.send(1, 0, producer=8)  # 1
        await cluster.send(1, 0, producer=7)  # 2
        await cluster.until(lambda: cluster.replica(number).high_watermark == 3)
        assert read(await cluster.fetch(number, 0)) == ([0], 3, 1, [])
        assert read(await cluster.fetch(number, 0, read_committed=False)) == ([0, 1, 2], 3, 1, None)
        assert read(await cluster.fetch(number, 2)) == ([], 3, 1, [])
        await cluster.mark(1, producer=7, commits=False)  # 3
        await plain(cluster)  # 4
        await cluster.until(lambda: cluster.replica(number).high_watermark == 5)
        assert read(await cluster.fetch(number, 0)) == ([0], 5, 1, [])
        await cluster.mark(1, producer=8, commits=False)  # 5
        await cluster.until(lambda: cluster.replica(number).high_watermark == 6)
        assert read(await cluster.fetch(number, 0)) == ([0, 1, 2, 3, 4, 5], 6, 6, [(8, 1), (7, 2)])
        assert read(await cluster.fetch(number, 4)) == ([4, 5], 6, 6, [(8, 1)])
        assert read(await cluster.fetch(number, 0, read_committed=False))[3] is None

    simulated(test)


@pytest.mark.parametrize("number", [1, 2])
def test_a_replica_that_nobody_reads_drops_a_transaction_whose_marker_is_committed(number: int) -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        await cluster.send(1, 0, producer=7)
        await cluster.mark(1, producer=7, commits=False)
        await cluster.until(lambda: cluster.replica(number).high_watermark == 2)
        assert not cluster.replica(number).log.derived.producers.transactions.any

    simulated(test)


@pytest.mark.job("slow")
@pytest.mark.parametrize("number", [1, 2])
def test_a_reader_that_waits_is_woken_by_the_end_of_the_transaction_and_not_by_its_records(number: int) -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        assert (await cluster.send(1, 0)).base_offset == 0
        await cluster.until(lambda: cluster.replica(number).high_watermark == 1)
        waiting = asyncio.ensure_future(cluster.fetch(number, 0, wait_ms=60_000))
        uncommitted = asyncio.ensure_future(cluster.fetch(number, 1, wait_ms=60_000, read_committed=False))
        await asyncio.sleep(0.1)
        for sequence in range(1, 20):
            await cluster.send(1, sequence)
            await plain(cluster)
        assert (await uncommitted).records
        await asyncio.sleep(1)
        assert not waiting.done()
        await cluster.mark(1)
        began = cluster.loop.time()
        outcome = await waiting
        assert len(read(outcome)[0]) == 40 and outcome.last_stable_offset == 40
        assert cluster.loop.time() - began < 1

    simulated(test)


def test_min_bytes_counts_what_the_reader_may_see() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        await plain(cluster)
        size = len((await cluster.fetch(1, 0)).records)
        await cluster.send(1, 0)
        # The visible batch is there at once. The rest of the log is hidden, and waiting may change that.
        waiting = asyncio.ensure_future(cluster.fetch(1, 0, wait_ms=60_000, min_bytes=size + 1))
        await asyncio.sleep(0.1)
        for _ in range(5):
            await plain(cluster, b"x" * 1_000)
        await asyncio.sleep(1)
        assert not waiting.done()
        await cluster.mark(1)
        assert len((await waiting).records) > 5_000

    simulated(test)


def test_a_reader_is_woken_when_the_leadership_ends() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        await cluster.send(1, 0)
        waiting = [asyncio.ensure_future(cluster.fetch(number, 0, wait_ms=60_000)) for number in (1, 2)]
        await asyncio.sleep(0.1)
        cluster.fence(cluster.brokers[1].broker_id)  # type: ignore[index]
        await asyncio.wait(waiting, timeout=10)
        assert all(future.done() for future in waiting)

    simulated(test)


def test_offsets_are_listed_up_to_the_last_stable_one() -> None:
    async def test(cluster: TransactionalReplicas) -> None:
        partition, ask = TopicPartition("t", 0), cluster.manager(1).list_offset
        await plain(cluster)
        await asyncio.sleep(1)
        later_ms = cluster.wall_ms
        await cluster.send(1, 0)

        async def offsets(read_committed: bool) -> list[Offset | None]:
            found = [await ask(partition, each, None, read_committed) for each in (LATEST, NEWEST, 0, later_ms)]
            assert {outcome.error for outcome in found} == {ErrorCode.NONE}
            return [outcome.offset for outcome in found]

        assert await offsets(False) == [2, 1, 0, 1]
        assert await offsets(True) == [1, None, 0, None]
        await cluster.mark(1)
        assert (await offsets(True))[0] == 3

    simulated(test)


def test_deleted_records_of_an_open_transaction_hold_nobody_back() -> None:
    """DeleteRecords may pass the last stable offset. The transaction stays open, and its end is still written."""

    async def test(cluster: TransactionalReplicas) -> None:
        await cluster.send(1, 0)
        await plain(cluster)
        leader = cluster.replica(1).leader
        assert leader is not None
        leader.advance_log_start_to(Offset(2))
        assert cluster.replica(1).last_stable_offset == 2
        assert read(await cluster.fetch(1, 2)) == ([], 2, 2, [])
        assert await cluster.mark(1) is ErrorCode.NONE
        assert cluster.replica(1).last_stable_offset == 3

    simulated(test)
