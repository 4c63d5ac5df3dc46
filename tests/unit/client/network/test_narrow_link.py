"""Clients behind a link on which one record takes longer than their timeouts."""

import asyncio
import logging
import os
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from harness.fake_broker import FakeCluster
from harness.relay import Relay
from klamm.client import AsyncConsumer, AsyncProducer, TopicPartition
from klamm.client.config import admin_config
from klamm.client.consume.consumer_base import is_receiving
from klamm.client.network import transport
from klamm.client.network.cluster_client import ClusterClient
from klamm.proto.broker_pb2 import FetchRequest, PartitionFetchRequest
from klamm.proto.errors import RequestTimedOutError
from klamm.transport.channels import WINDOW_BYTES, client_channel

pytestmark = pytest.mark.job("network")  # each test waits for seconds of real time

BYTES_PER_SECOND = 200_000
TIMEOUT_MS = 2_500
LARGE = os.urandom(900_000)
FETCH = FetchRequest(
    max_bytes=1,
    partitions=[
        PartitionFetchRequest(topic="t", partition_max_bytes=1, current_leader_epoch=-1, last_fetched_epoch=-1)
    ],
)

type Test = Callable[[FakeCluster, Relay, dict[str, Any]], Awaitable[None]]


async def run(test: Test, values: list[bytes]) -> None:
    """Writes the values, narrows the link, and calls the test with the arguments of a client."""

    async with FakeCluster(1) as cluster, Relay(cluster.brokers[0].port, BYTES_PER_SECOND) as relay:
        cluster.create_topic("t", 1)
        async with AsyncProducer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for value in values:
                await producer.send_and_wait("t", value)
        cluster.brokers[0].port = relay.port
        arguments = {"bootstrap_servers": cluster.bootstrap_servers, "request_timeout_ms": TIMEOUT_MS}
        async with asyncio.timeout(60):
            await test(cluster, relay, arguments)


def assert_no_warnings(caplog: pytest.LogCaptureFixture) -> None:
    """Call it while the fake broker runs. Afterwards, gRPC may log that asyncio has cancelled one of its calls."""
    assert [record.message for record in caplog.records if record.levelno >= logging.WARNING] == []


async def test_a_consumer_gets_a_large_batch_and_blames_nobody(caplog: pytest.LogCaptureFixture) -> None:
    async def test(_: FakeCluster, __: Relay, arguments: dict[str, Any]) -> None:
        async with AsyncConsumer("t", auto_offset_reset="earliest", **arguments) as consumer:
            was_receiving = False
            while not (polled := await consumer.poll(100)):
                was_receiving |= is_receiving(consumer)
            assert [record.value for record in polled[TopicPartition("t", 0)]] == [LARGE]
            assert was_receiving
        assert_no_warnings(caplog)

    await run(test, [LARGE])


async def test_the_first_records_of_a_backlog_do_not_wait_for_the_rest() -> None:
    async def test(_: FakeCluster, __: Relay, arguments: dict[str, Any]) -> None:
        async with AsyncConsumer("t", auto_offset_reset="earliest", **arguments) as consumer:
            while not (polled := await consumer.poll(100)):
                pass
            assert len(polled[TopicPartition("t", 0)]) == 2

    await run(test, [bytes(100_000)] * 10)


async def test_a_producer_writes_a_large_batch_at_the_first_attempt(caplog: pytest.LogCaptureFixture) -> None:
    async def test(cluster: FakeCluster, _: Relay, arguments: dict[str, Any]) -> None:
        async with AsyncProducer(retries=0, **arguments) as producer:
            await producer.send_and_wait("t", LARGE)
        assert cluster.topics["t"][1][0].values() == [LARGE]
        assert_no_warnings(caplog)

    await run(test, [])


async def test_small_requests_do_not_time_out_while_earlier_ones_are_answered() -> None:
    async def test(cluster: FakeCluster, _: Relay, arguments: dict[str, Any]) -> None:
        in_flight = {"max_in_flight_requests_per_connection": 100, "max_request_size": 21_000}
        async with AsyncProducer(retries=0, **in_flight, **arguments) as producer:
            await asyncio.gather(*[await producer.send("t", bytes(20_000)) for _ in range(45)])
        assert cluster.topics["t"][1][0].end_offset == 45

    await run(test, [])


async def test_a_single_call_lasts_while_pieces_arrive_and_no_longer() -> None:
    async def test(_: FakeCluster, relay: Relay, arguments: dict[str, Any]) -> None:
        client = ClusterClient(admin_config(arguments))
        try:
            await client.refresh()
            response = await client.call_broker(0, "Fetch", FETCH, TIMEOUT_MS)
            assert LARGE in response.partitions[0].records
            dropped = asyncio.create_task(client.call_broker(0, "Fetch", FETCH, TIMEOUT_MS))
            await asyncio.sleep(0.5)
            relay.silence()
            with pytest.raises(RequestTimedOutError):
                await dropped
        finally:
            await client.close()

    await run(test, [LARGE])


@pytest.mark.parametrize(
    ("buffer_bytes", "window_bytes"),
    [(None, WINDOW_BYTES), (-1, WINDOW_BYTES), (65_536, WINDOW_BYTES), (8 << 20, 8 << 20)],
)
async def test_receive_buffer_bytes_only_raises_the_window(
    buffer_bytes: int | None, window_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    windows = set()

    def open_channel(*arguments: Any, **options: Any) -> Any:
        windows.add(options["window_bytes"])
        return client_channel(*arguments, **options)

    monkeypatch.setattr(transport, "client_channel", open_channel)
    async with FakeCluster(1) as cluster:
        servers = cluster.bootstrap_servers
        async with AsyncConsumer(bootstrap_servers=servers, receive_buffer_bytes=buffer_bytes) as consumer:
            await consumer.topics()
    assert windows == {window_bytes}
