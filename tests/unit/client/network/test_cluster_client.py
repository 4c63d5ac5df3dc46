"""What a client says about the brokers that the metadata name."""

from __future__ import annotations

import asyncio

import pytest
from klamm.client.config import admin_config
from klamm.client.network.cluster_client import ClusterClient
from klamm.proto.broker_pb2 import MetadataRequest, MetadataResponse


@pytest.mark.parametrize(("ports", "warnings"), [((9192, 9192), 1), ((9192, 9193), 0)])
def test_brokers_with_the_same_address_give_one_warning(
    ports: tuple[int, int], warnings: int, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def respond(_: MetadataRequest) -> MetadataResponse:
        response = MetadataResponse()
        for broker_id, port in enumerate(ports):
            response.brokers.add(broker_id=broker_id, host="127.0.0.1", port=port)
        return response

    async def test() -> None:
        client = ClusterClient(admin_config({"bootstrap_servers": "127.0.0.1:9192"}))
        monkeypatch.setattr(client, "_first_metadata", respond)
        for _ in range(2):
            await client.refresh()
        await client.close()

    asyncio.run(test())
    assert caplog.text.count("several brokers have the address 127.0.0.1:9192") == warnings


@pytest.mark.parametrize(("request_timeout_ms", "expected_ms"), [(1_000, 2_000), (30_000, 10_000), (100, 1_500)])
def test_the_first_request_for_metadata_follows_a_short_request_timeout(
    request_timeout_ms: int, expected_ms: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def respond(_method: object, _request: MetadataRequest, timeout_ms: int) -> MetadataResponse:
        assert timeout_ms == expected_ms
        return MetadataResponse()

    async def test() -> None:
        config = admin_config({"bootstrap_servers": "127.0.0.1:9192", "request_timeout_ms": request_timeout_ms})
        client = ClusterClient(config)
        try:
            await client.refresh()
        finally:
            await client.close()

    monkeypatch.setattr("klamm.client.network.cluster_client.call", respond)
    asyncio.run(test())
