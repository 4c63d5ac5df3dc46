"""Where a search goes on in each partition."""

import pytest
from harness.fake_broker import FakeCluster
from klamm.client import AsyncProducer
from klamm.console.position import Position
from klamm.console.records.contents import Contents
from klamm.console.search import Query, Scanned, search

TOPIC_ID = "a1" * 16


async def test_a_partition_without_an_offset_goes_on_by_time_and_an_added_one_at_its_start():
    cluster = await FakeCluster().start()
    cluster.create_topic("orders", 2)
    servers = {"bootstrap_servers": cluster.bootstrap_servers}
    try:
        async with AsyncProducer(**servers) as producer:
            for partition, time_ms in ((0, 1000), (0, 3000), (1, 1000)):
                await producer.send_and_wait("orders", b"", partition=partition, timestamp_ms=time_ms)
        query = Query("orders", start="oldest", position=Position(TOPIC_ID, 2000, (None,)))
        found = [(record.partition, record.offset) async for record in search(servers, query, Scanned(), Contents())]
    finally:
        await cluster.stop()
    assert found == [(1, 0), (0, 1)]


def test_a_position_survives_an_address():
    position = Position(TOPIC_ID, 5, (0, None, 7)).moved({0: 2, 4: 9})
    assert Position.parse(str(position)) == Position(TOPIC_ID, 5, (2, None, 7, 0, 9))


@pytest.mark.parametrize("text", ["", "a1.5.0", f"{TOPIC_ID}.5.-1", f"{TOPIC_ID}.5.{2**63}"])
def test_other_text_is_refused(text):
    with pytest.raises(ValueError, match="search again"):
        Position.parse(text)
