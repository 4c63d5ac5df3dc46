"""The parts of a running broker take new settings."""

import asyncio
import ssl
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import Mock

import pytest
from harness.kafka_listener import HOST, OneBroker, Serving, one_broker
from klamm.broker.rpc.connection_watch import ConnectionWatch
from klamm.broker.settings.config import BrokerConfig
from klamm.broker.settings.dynamic_config import DynamicConfig, with_settings
from klamm.broker.settings.reconfiguration import ReconfigurableParts
from klamm.cluster.image import MetadataImage
from klamm.cluster.records import CONFIG_RESOURCE_BROKER, config_record
from klamm.proto.errors import ErrorCode, KafkaConfigurationError
from klamm.proto.problems_pb2 import ProblemKind
from klamm.transport.tls.authority import CertificateAuthority

LOCATION = "listener.name.kafka.ssl.keystore.location"
API_VERSIONS = bytes.fromhex("0000000a 0012 0000 00000001 ffff")


@dataclass
class Running:
    broker: OneBroker
    serving: Serving
    parts: ReconfigurableParts
    dynamic: DynamicConfig
    image: MetadataImage

    async def store(self, values: Mapping[str, str | None]) -> None:
        records = (config_record(CONFIG_RESOURCE_BROKER, "1", key, value) for key, value in values.items())
        self.image = self.image.replay(records, self.image.end_offset + 1)
        await self.dynamic.on_metadata(self.image)

    async def ask(self, request: bytes = API_VERSIONS, trusted: CertificateAuthority | None = None) -> bytes:
        """The response on a new connection; nothing if the connection is refused."""
        context = None if trusted is None else ssl.create_default_context(cadata=trusted.certificate.decode())
        try:
            reader, writer = await asyncio.open_connection(HOST, self.serving.port, ssl=context)
        except OSError:
            return b""
        try:
            writer.write(request)
            return await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
        except OSError, asyncio.IncompleteReadError:
            return b""
        finally:
            writer.transport.abort()

    @property
    def has_fault(self) -> bool:
        return self.broker.replica_manager.partitions.problems.has(ProblemKind.SETTINGS_REJECTED)


@asynccontextmanager
async def running(folder: Path, properties: Mapping[str, str] = {}) -> AsyncIterator[Running]:
    config = BrokerConfig.from_properties(
        {
            "node.id": "1",
            "log.dirs": str(folder),
            "controller.quorum.bootstrap.servers": f"{HOST}:1",
            "listeners": f"GRPC://{HOST}:0,KAFKA://{HOST}:0",
            **properties,
        }
    )
    assert config.kafka is not None
    async with one_broker(folder, config.kafka) as (broker, serving):
        watch = ConnectionWatch(config.grpc_limits, Mock(), has_logins=False)
        parts = ReconfigurableParts(serving.listener, {}, watch, broker.replica_manager.log_dirs, broker.groups)
        dynamic = DynamicConfig(config, parts.prepare, broker.replica_manager.partitions.problems)
        yield Running(broker, serving, parts, dynamic, MetadataImage.empty())


@pytest.mark.parametrize(
    "limit",
    [
        {"max.connections": "1"},
        {"max.connections.per.ip": "1"},
        {"listener.name.kafka.max.connections": "1"},
        {"max.connections.per.ip.overrides": "[::1]:9, 127.0.0.1:1"},
    ],
)
async def test_a_limit_counts_for_new_connections_until_it_is_deleted(tmp_path: Path, limit: dict[str, str]) -> None:
    async with running(tmp_path) as node, node.serving.client() as first:
        await first.call("api_versions", 0)
        await node.store(limit)
        assert not await node.ask()
        await first.call("api_versions", 0)
        await node.store(dict.fromkeys(limit))
        assert await node.ask()


async def test_each_part_gets_its_value_and_one_bad_value_stops_no_other(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with running(tmp_path) as node:
        await node.store(
            {
                "max.connections": "many",
                "max.connections.per.ip": "0",
                "max.connections.per.ip.overrides": "127.0.0.1:5",
                "log.cleaner.backoff.ms": "7",
                "producer.id.expiration.ms": "8",
                "group.consumer.assignment.interval.ms": "9",
                "num.io.threads": "10",
            }
        )
        assert node.broker.log_manager.cleaner._config.backoff_ms == 7
        assert node.broker.log_manager.producer_id_expiration_ms == 8
        assert node.broker.groups.settings.of("g").consumer_assignment_interval_ms == 9
        assert node.parts.grpc_connections.is_needed is False  # other brokers use that listener
        assert await node.ask()
        assert (node.dynamic.rejected, node.has_fault) == ({"max.connections"}, True)
        await node.store({"max.connections": None})
        assert not node.has_fault
    assert sum("have no effect on this broker: num.io.threads" in each for each in caplog.messages) == 1


@pytest.mark.job("slow")
async def test_a_key_store_is_checked_exchanged_and_read_again(tmp_path: Path) -> None:
    first, second, third = (CertificateAuthority.create(name, time.time()) for name in "123")
    old, new = tmp_path / "old.pem", tmp_path / "new.pem"
    old.write_bytes(first.issue("broker", hosts=[HOST]))
    properties = {"listener.security.protocol.map": "KAFKA:SSL", "ssl.keystore.location": str(old)}

    async with running(tmp_path, properties) as node:
        await node.store({LOCATION: str(new)})  # the file is missing
        assert node.has_fault and await node.ask(trusted=first)
        new.write_bytes(second.issue("other", hosts=[HOST]))
        with pytest.raises(KafkaConfigurationError, match=r"ssl\.allow\.dn\.changes"):
            await node.dynamic.check({LOCATION: str(new)})
        for authority in (second, third):
            new.write_bytes(authority.issue("broker", hosts=[HOST]))
            await node.dynamic.check({LOCATION: str(new)})
            assert not await node.ask(trusted=authority)
            await node.store({LOCATION: str(new)})
            assert not node.has_fault and await node.ask(trusted=authority)
        await node.store({"ssl.client.auth": "required", "listener.name.kafka.ssl.truststore.location": str(old)})
        assert not await node.ask(trusted=third)


async def test_new_logins_meet_the_new_mechanisms(tmp_path: Path) -> None:
    handshake = bytes.fromhex("00000019 0011 0001 00000001 ffff 000d") + b"SCRAM-SHA-256"

    async with running(tmp_path, {"listener.security.protocol.map": "KAFKA:SASL_PLAINTEXT"}) as node:
        await node.store({"listener.name.kafka.sasl.enabled.mechanisms": "SCRAM-SHA-256"})
        assert (await node.ask(handshake))[4:6] == b"\0\0"


async def test_a_dynamic_login_setting_is_published_until_it_is_deleted(tmp_path: Path) -> None:
    name = "listener.name.kafka.sasl.enabled.mechanisms"

    async with running(tmp_path, {"listener.security.protocol.map": "KAFKA:SASL_PLAINTEXT"}) as node:
        of_file = node.dynamic.published
        await node.store({name: "SCRAM-SHA-256"})
        assert node.dynamic.published != of_file
        await node.store({name: None})
        assert node.dynamic.published == of_file


async def test_a_key_store_that_is_gone_at_a_start_takes_no_other_protection_with_it(tmp_path: Path) -> None:
    handshake = bytes.fromhex("00000011 0011 0001 00000001 ffff 0005") + b"PLAIN"
    authority = CertificateAuthority.create("CA", time.time())
    (tmp_path / "old.pem").write_bytes(authority.issue("broker", hosts=[HOST]))
    properties = {
        "listener.security.protocol.map": "KAFKA:SASL_SSL",
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
        "ssl.keystore.location": str(tmp_path / "old.pem"),
    }
    stored = {
        LOCATION: str(tmp_path / "gone.pem"),
        "listener.name.kafka.sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "listener.name.kafka.ssl.enabled.protocols": "TLSv1.3",
    }

    async with running(tmp_path, properties) as node:
        await node.store(stored)
        assert (node.dynamic.rejected, node.has_fault) == ({LOCATION}, True)
        error = int.from_bytes((await node.ask(handshake, trusted=authority))[4:6])
        assert error == ErrorCode.UNSUPPORTED_SASL_MECHANISM


def test_users_change_at_a_kafka_listener_and_not_at_grpc(tmp_path: Path) -> None:
    def jaas(user: str) -> str:
        return f'org.apache.kafka.common.security.plain.PlainLoginModule required user_{user}="secret";'

    static = BrokerConfig.from_properties(
        {
            "node.id": "1",
            "log.dirs": str(tmp_path),
            "node.socket.dir": str(tmp_path),
            "controller.quorum.bootstrap.servers": f"{HOST}:1",
            "listener.security.protocol.map": "KAFKA:SASL_PLAINTEXT,GRPC:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "PLAIN",
            "sasl.plain.without.tls.enable": "true",
            "sasl.jaas.config": jaas("ann"),
        }
    )
    assert with_settings(static, {"listener.name.kafka.plain.sasl.jaas.config": jaas("bob")}).kafka != static.kafka
    with pytest.raises(KafkaConfigurationError, match="only the key store and the trust store"):
        with_settings(static, {"sasl.jaas.config": jaas("bob")})
