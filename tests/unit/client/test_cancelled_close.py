"""An asyncio client closes completely, however its task is cancelled."""

import asyncio

import anyio
import pytest
from harness.fake_orders import cluster_with_orders, fill
from klamm.client import AsyncAdmin, AsyncConsumer, AsyncProducer

pytestmark = pytest.mark.job("sdk")


@pytest.fixture
def cluster():
    with cluster_with_orders(partitions=1) as cluster:
        fill(cluster, 0, 3)
        yield cluster


def has_left(cluster):
    return not cluster.groups.groups["g"].members


async def other_tasks_end():
    """Those of gRPC end a moment after their channel is closed."""
    async with asyncio.timeout(30):
        while others := asyncio.all_tasks() - {asyncio.current_task()}:
            await asyncio.wait(others)


async def test_a_cancel_scope_does_not_interrupt_the_close(cluster):
    servers = {"bootstrap_servers": cluster.bootstrap_servers}
    with anyio.CancelScope() as scope:
        async with (
            AsyncAdmin(**servers) as admin,
            AsyncProducer(linger_ms=60_000, **servers) as producer,
            AsyncConsumer("orders", group_id="g", **servers) as orders,
        ):
            await admin.list_topics()
            await orders.getone()
            future = await producer.send("orders", b"result")
            await orders.getone()
            scope.cancel()
            await asyncio.Event().wait()
    assert scope.cancelled_caught
    assert future.succeeded()
    await other_tasks_end()
    assert cluster.groups.offsets["g", "orders", 0][0] == 1
    assert has_left(cluster)


@pytest.mark.parametrize("steps", [1, 2, 4, 8])
async def test_a_close_that_is_cancelled_again_and_again_ends_in_the_background(cluster, steps):
    orders = AsyncConsumer("orders", group_id="g", bootstrap_servers=cluster.bootstrap_servers)
    await orders.start()
    await orders.getone()
    closing = asyncio.create_task(orders.close())
    for _ in range(steps):
        await asyncio.sleep(0)
    for _ in iter(closing.cancel, False):
        await asyncio.sleep(0)
    await other_tasks_end()
    assert has_left(cluster)
