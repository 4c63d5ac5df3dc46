"""What a client says about the brokers that the metadata name."""

from unittest.mock import AsyncMock

import pytest
from klamm.client.config import admin_config
from klamm.client.network import kafka_port
from klamm.client.network.cluster_client import ClusterClient
from klamm.client.structs import BrokerAddress
from klamm.proto.broker_pb2 import BrokerDescription, MetadataRequest, MetadataResponse


@pytest.mark.parametrize(("ports", "warnings"), [((9192, 9192), 1), ((9192, 9193), 0)])
async def test_brokers_with_the_same_address_give_one_warning(
    ports: tuple[int, int], warnings: int, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def respond(_: MetadataRequest) -> MetadataResponse:
        response = MetadataResponse()
        for broker_id, port in enumerate(ports):
            response.brokers.add(broker_id=broker_id, host="127.0.0.1", port=port)
        return response

    client = ClusterClient(admin_config({"bootstrap_servers": "127.0.0.1:9192"}))
    monkeypatch.setattr(client, "_first_metadata", respond)
    for _ in range(2):
        await client.refresh()
    await client.close()
    assert caplog.text.count("several brokers have the address 127.0.0.1:9192") == warnings


@pytest.mark.parametrize(("request_timeout_ms", "expected_ms"), [(1_000, 2_000), (30_000, 10_000), (100, 1_500)])
async def test_the_first_request_for_metadata_follows_a_short_request_timeout(
    request_timeout_ms: int, expected_ms: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def respond(_method: object, _request: MetadataRequest, timeout_ms: int) -> MetadataResponse:
        assert timeout_ms == expected_ms
        return MetadataResponse()

    monkeypatch.setattr("klamm.client.network.cluster_client.call", respond)
    config = admin_config({"bootstrap_servers": "127.0.0.1:9192", "request_timeout_ms": request_timeout_ms})
    client = ClusterClient(config)
    try:
        await client.refresh()
    finally:
        await client.close()


async def test_a_client_keeps_its_address_until_the_cluster_grows(monkeypatch: pytest.MonkeyPatch) -> None:
    first = BrokerDescription(broker_id=1, host="first", port=9192)
    second = BrokerDescription(broker_id=2, host="second", port=9192)
    alone = MetadataResponse(brokers=[first], only_node=[first])
    grown = MetadataResponse(brokers=[first, second])

    client = ClusterClient(admin_config({"bootstrap_servers": "balancer:9192"}))
    for response, host in [(alone, "balancer"), (alone, "balancer"), (grown, "first")]:
        monkeypatch.setattr(client, "attempt", AsyncMock(return_value=response))
        await client.refresh()
        assert client.channels.destination(BrokerAddress("first", 9192)).host == host
    await client.close()


@pytest.mark.parametrize(("kafka", "grpc"), [("klamm:29092", "klamm:9192"), ("localhost:9092", "localhost:19192")])
def test_a_kafka_port_in_another_container_does_not_lead_to_localhost(
    kafka: str, grpc: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    advertised = BrokerAddress("localhost", 19192)
    monkeypatch.setattr(kafka_port, "_speaks_kafka", lambda _: True)
    monkeypatch.setattr(kafka_port, "grpc_addresses", lambda asked: [advertised, BrokerAddress(asked.host, 9192)])
    assert kafka_port.grpc_servers(kafka) == grpc


@pytest.mark.parametrize(
    ("advertised", "bootstrap", "used"),
    [("localhost", "klamm:9192", "klamm"), ("localhost", "proxy:443", "localhost"), ("pod", "service:9192", "pod")],
)
async def test_workers_that_advertise_localhost_are_reached_at_the_host_that_answered(
    advertised: str, bootstrap: str, used: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    workers = [
        BrokerDescription(broker_id=1, host=advertised, port=9192),
        BrokerDescription(broker_id=1001, host=advertised, port=9193),
    ]
    response = MetadataResponse(brokers=workers, only_node=workers)

    client = ClusterClient(admin_config({"bootstrap_servers": bootstrap}))
    monkeypatch.setattr(client, "attempt", AsyncMock(return_value=response))
    for _ in range(3):
        await client.refresh()
        for worker in workers:
            assert client.channels.destination(BrokerAddress(advertised, worker.port)) == (used, worker.port)
    await client.close()
