"""Where the live view begins in each partition."""

import asyncio
from contextlib import aclosing

import pytest
from harness.fake_broker import FakeCluster
from klamm.client import AsyncAdmin, AsyncProducer
from klamm.console.records.contents import Contents
from klamm.console.search import Query
from klamm.console.tail import Position, tail


@pytest.mark.parametrize("reconnects", [False, True])
def test_a_partition_that_gets_its_leader_later_shows_its_new_records(reconnects):
    async def watch(cluster, servers, admin, producer):
        await producer.send_and_wait("orders", b"old", timestamp_ms=1000)
        leader = cluster.partition("orders", 0).leader
        cluster.move_leader("orders", 0, None)
        position = Position()
        async with aclosing(tail(servers, lambda: admin, Query("orders"), Contents(), position)) as first_view:
            await anext(first_view)
            cluster.move_leader("orders", 0, leader)
            await producer.send_and_wait("orders", b"before the view has noticed the leader")
            if reconnects:
                position = Position.parse(str(position))
            view = tail(servers, lambda: admin, Query("orders"), Contents(), position) if reconnects else first_view
            async with aclosing(view):
                while position.offsets[0] is None:
                    assert await anext(view) is None
                await producer.send_and_wait("orders", b"later")
                return await anext(record async for record in view if record)

    async def main():
        cluster = await FakeCluster().start()
        cluster.create_topic("orders", 1)
        servers = {"bootstrap_servers": cluster.bootstrap_servers}
        try:
            async with AsyncAdmin(**servers) as admin, AsyncProducer(**servers) as producer:
                return await watch(cluster, servers, admin, producer)
        finally:
            await cluster.stop()

    assert asyncio.run(main()).offset == 1


def test_a_position_survives_a_reconnection():
    position = Position("a1", began_ms=5, unsearched=2, offsets={0: 0, 1: None, 2: 7})
    assert Position.parse(str(position)) == position
