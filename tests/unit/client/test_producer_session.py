"""The call that a transactional producer keeps open, so that its coordinator knows that the process lives."""

import asyncio
import gc
from collections.abc import Awaitable, Callable
from random import Random
from types import SimpleNamespace
from typing import Any

import grpc.aio
import pytest
from harness.fake_broker import FakeCluster
from harness.fake_group_coordinator import GroupFault
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.client import AsyncProducer
from klamm.client.network.backoff import INITIAL_MS
from klamm.client.produce import producer_session
from klamm.proto.broker_pb2 import ProducerHeartbeat
from klamm.proto.errors import ErrorCode, NetworkError

SECONDS_MAX = 20.0


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(SECONDS_MAX):
        while not condition():  # noqa: ASYNC110 - the fake cluster offers no event for it
            await asyncio.sleep(0.01)


async def run(body: Callable[[FakeCluster, AsyncProducer], Awaitable[None]], *faults: GroupFault) -> None:
    """With a producer whose first transaction is open."""

    async with FakeCluster() as cluster:
        cluster.create_topic("t", 1)
        cluster.transactions.faults += faults
        servers = cluster.bootstrap_servers
        async with AsyncProducer(bootstrap_servers=servers, transactional_id="t") as producer:
            await producer.begin_transaction()
            await producer.send_and_wait("t", b"1")
            await body(cluster, producer)
            await producer.commit_transaction()
        await until(lambda: not cluster.transactions.sessions)


async def test_the_call_is_open_from_the_first_transaction_until_the_producer_is_closed() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await until(lambda: len(cluster.transactions.sessions) == 1)
        [session] = cluster.transactions.sessions
        assert (session.transactional_id, session.producer_epoch) == ("t", 0)
        await producer.commit_transaction()
        await producer.begin_transaction()
        assert cluster.transactions.sessions == [session]

    await run(body)


@pytest.mark.job("slow")
def test_a_closed_producer_lets_go_of_the_call() -> None:
    """As long as the object of a call exists, gRPC keeps its socket open, even after the channel was closed."""
    kept = []

    def calls() -> int:
        gc.collect()
        return sum(grpc.aio.StreamUnaryCall in type(each).__mro__ for each in gc.get_objects())

    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await until(lambda: len(cluster.transactions.sessions) == 1)
        kept.append((producer, calls()))

    asyncio.run(run(body))  # the calls are counted once the loop and its tasks have ended
    assert calls() < kept[0][1]


async def test_a_call_that_breaks_is_repeated_with_the_current_epoch() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await until(lambda: len(cluster.transactions.sessions) == 1)
        [first] = cluster.transactions.sessions
        await producer.commit_transaction()
        await producer.begin_transaction()
        coordinator = cluster.brokers[cluster.transactions.coordinator_id]
        await coordinator.kill()
        await coordinator.start()
        await until(lambda: cluster.transactions.sessions not in ([], [first]))
        assert cluster.transactions.sessions[-1].producer_epoch == 1

    await run(body)


async def test_the_call_follows_the_coordinator() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await until(lambda: len(cluster.transactions.sessions) == 1)
        cluster.transactions.coordinator_id = 1
        cluster.transactions.sessions[0].over.set_result(ErrorCode.NOT_COORDINATOR)
        await until(lambda: [session.broker_id for session in cluster.transactions.sessions] == [1])

    await run(body)


async def test_the_call_follows_a_coordinator_whose_predecessor_does_not_know_of_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(producer_session, "HEARTBEAT_S", 0.05)

    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await until(lambda: len(cluster.transactions.sessions) == 1)
        cluster.transactions.coordinator_id = 1
        await producer.commit_transaction()  # finds the new coordinator
        await producer.begin_transaction()
        await until(lambda: [session.broker_id for session in cluster.transactions.sessions] == [1])

    await run(body)


@pytest.mark.job("slow")
async def test_a_call_that_came_after_the_next_epoch_is_repeated() -> None:
    """Otherwise the coordinator would abort each transaction of a living producer."""

    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await until(lambda: cluster.transactions.calls["HoldProducerSession"] == 1)
        await producer.commit_transaction()
        await producer.begin_transaction()
        await until(lambda: [session.producer_epoch for session in cluster.transactions.sessions] == [1])

    await run(body, GroupFault("HoldProducerSession", ErrorCode.PRODUCER_FENCED, hold_s=0.5))


@pytest.mark.job("slow")
async def test_a_fenced_producer_does_not_repeat_the_call() -> None:
    async def body(cluster: FakeCluster, producer: AsyncProducer) -> None:
        await until(lambda: cluster.transactions.calls["HoldProducerSession"] == 1)
        for _ in range(20):
            await producer.send_and_wait("t", b"2")
            await asyncio.sleep(0.01)
        assert cluster.transactions.calls["HoldProducerSession"] == 1

    await run(body, GroupFault("HoldProducerSession", ErrorCode.PRODUCER_FENCED))


def test_a_call_that_has_lasted_is_repeated_at_once_however_many_came_before() -> None:
    """Each ends with its login. If the process is killed between two of them, the coordinator does not notice."""
    began_s: list[float] = []

    async def stay_connected(*_: Any) -> None:
        began_s.append(asyncio.get_running_loop().time())
        await asyncio.sleep(60)
        raise NetworkError("the login has ended")

    async def main(_: VirtualLoop) -> None:
        coordinator: Any = SimpleNamespace(stay_connected=stay_connected, name="payments")
        session = producer_session.ProducerSession(coordinator, ProducerHeartbeat, Random(0))
        session.begin()
        await asyncio.sleep(100 * 60)
        await session.close()

    run_virtual(main)
    assert began_s[-1] - began_s[-2] == pytest.approx(60 + INITIAL_MS / 1000, abs=INITIAL_MS / 1000)
