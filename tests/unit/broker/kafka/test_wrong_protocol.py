"""Clients that speak another protocol than Kafka's hear of it in their own, at once."""

import asyncio
import logging
import ssl
import urllib.error
import urllib.request
from typing import Any

import grpc.aio
import pytest
from harness.kafka_handlers import Handlers
from harness.kafka_listener import HOST, Serving, run_as_a_broker_does, serving
from harness.metadata_cluster import MetadataCluster
from klamm.broker.kafka.wrong_protocol import recognize
from klamm.client import AsyncAdmin, AsyncConsumer, AsyncProducer, NewTopic
from klamm.client.network import kafka_port
from klamm.client.network.cluster_client import WrongPortError
from klamm.client.network.transport import translate
from klamm.proto.errors import ErrorCode, NodeNotReadyError


def run(test: Any) -> None:
    async def main() -> None:
        cluster = MetadataCluster()
        cluster.become_controller()
        async with serving(Handlers(cluster).broker) as served:
            await test(served)

    run_as_a_broker_does(main())


def test_a_grpc_client_is_told_which_port_it_needs(caplog: pytest.LogCaptureFixture) -> None:
    async def test(served: Serving) -> None:
        async with grpc.aio.insecure_channel(f"{HOST}:{served.port}") as channel:
            call = channel.unary_unary("/klamm.Broker/Metadata")
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await call(b"", timeout=30)
        assert refused.value.code() is grpc.StatusCode.UNAVAILABLE
        assert "perhaps the one for Kafka clients" in str(translate(refused.value))

    with caplog.at_level(logging.INFO):
        run(test)
    assert "speaks HTTP/2" in caplog.text


@pytest.mark.parametrize("role", ["producer", "consumer", "subscriber", "member", "admin"])
def test_klamms_client_gives_up_at_a_kafka_port_that_names_no_other(role: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """In place of trying until its timeout is over."""
    monkeypatch.setattr(kafka_port, "grpc_addresses", lambda _: [])

    async def test(served: Serving) -> None:
        servers = f"{HOST}:{served.port}"
        async with asyncio.timeout(60):
            with pytest.raises(WrongPortError, match="perhaps the one for Kafka clients"):
                if role == "producer":
                    async with AsyncProducer(bootstrap_servers=servers, max_block_ms=600_000) as producer:
                        await producer.send("orders", b"first")
                elif role == "consumer":
                    async with AsyncConsumer("orders", bootstrap_servers=servers, group_id="billing"):
                        pass
                elif role in ("subscriber", "member"):
                    group = "billing" if role == "member" else None
                    async with AsyncConsumer(bootstrap_servers=servers, group_id=group) as consumer:
                        consumer.subscribe(["orders"])
                        await consumer.poll(600_000)
                else:
                    async with AsyncAdmin(bootstrap_servers=servers, request_timeout_ms=600_000) as admin:
                        await admin.create_topics([NewTopic("orders")])

    run(test)


def test_a_tls_client_is_told_in_the_way_that_it_explains_best(caplog: pytest.LogCaptureFixture) -> None:
    async def test(served: Serving) -> None:
        with pytest.raises(ConnectionError):  # OpenSSL: closed without an answer
            await asyncio.open_connection(HOST, served.port, ssl=ssl.create_default_context())
        reader, writer = await asyncio.open_connection(HOST, served.port)
        writer.write(b"\x16\x03\x03\x01\xb3")  # Java
        assert await reader.read() == b"\x15\x03\x03\x00\x02\x02\x28"  # fatal: handshake_failure
        writer.close()

    with caplog.at_level(logging.INFO):
        run(test)
    assert "speaks TLS" in caplog.text


def test_the_klamm_command_knows_the_port_even_if_the_broker_names_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    """As where clients must log in."""
    monkeypatch.setattr(kafka_port, "grpc_addresses", lambda _: [])

    async def test(served: Serving) -> None:
        with pytest.raises(NodeNotReadyError, match="is Klamm's port for Kafka clients"):
            await asyncio.to_thread(kafka_port.grpc_servers, f"{HOST}:{served.port}")

    run(test)


def test_a_browser_gets_a_page() -> None:
    async def test(served: Serving) -> None:
        with pytest.raises(urllib.error.HTTPError) as refused:
            await asyncio.to_thread(urllib.request.urlopen, f"http://{HOST}:{served.port}/", timeout=30)
        assert refused.value.code == 400
        with refused.value as response:
            assert b"this port is for Kafka clients" in response.read()

    run(test)


def test_a_long_request_of_a_kafka_client_is_not_taken_for_another_protocol() -> None:
    async def test(served: Serving) -> None:
        async with served.client() as client:
            await client.call("api_versions", 0)
            client.send_bytes(b"GET ")
            assert await client.is_closed()  # without an answer

    run(test)
    assert recognize(b"\x7f\xff\xff\xff") is None


@pytest.mark.parametrize(("api", "version"), [("sasl_handshake", 0), ("sasl_handshake", 1), ("sasl_authenticate", 2)])
def test_a_client_that_is_set_to_sasl_hears_that_there_is_none(api: str, version: int) -> None:
    """Java's clients stop at this error; a closed connection they would try again until their time is up."""

    async def test(served: Serving) -> None:
        async with served.client() as client:
            fields: dict[str, Any] = {"mechanism": "PLAIN"} if api == "sasl_handshake" else {"auth_bytes": b"\0a\0b"}
            response = await client.call(api, version, **fields)
            assert response.error_code == ErrorCode.ILLEGAL_SASL_STATE
            await client.call("api_versions", 0)  # the connection goes on

    run(test)
