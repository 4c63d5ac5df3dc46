"""Real clients log in over TLS, with each mechanism that they know. All tests share one broker."""

import asyncio
import shutil
import ssl
import subprocess
import threading
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import aiokafka.abc
import kafka.net.sasl.oauth
import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from confluent_kafka import Consumer, KafkaError, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from contract.kafka_clients import read, read_confluent
from contract.kafka_tools import KafkaTools, NoKafkaToolsError
from harness.identity_provider import AUDIENCE, ISSUER, IdentityProvider
from harness.kafka_client import KafkaClient
from harness.klamm_command import run_klamm
from harness.samples import sample
from harness.waiting import WAIT_S, wait_for
from kafka import KafkaConsumer, KafkaProducer
from klamm import client as klamm_client
from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism
from klamm.deploy.local import LocalCluster
from klamm.proto.command_pb2 import AlterScramCredentialsCommand, Command
from klamm.proto.controller_pb2_grpc import ControllerStub
from klamm.transport.channels import observer_channel
from klamm.transport.tls.authority import CertificateAuthority

pytestmark = pytest.mark.job("security")


USER, PASSWORD = "ann", "s,e=c r\u00e9t"
MECHANISMS = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
LIFETIME_MS = 2000
"""Of logins by SCRAM-SHA-256. Shorter ones could not be renewed in time: clients may do so once a second."""


@dataclass(frozen=True, slots=True)
class SecureBroker:
    """A broker whose clients must log in, and the file with the authority (CA) that they must trust."""

    servers: str
    grpc_servers: str
    authority: Path
    provider: IdentityProvider

    def of_kafka_python(self, mechanism: str, password: str = PASSWORD) -> dict[str, Any]:
        """For kafka-python and aiokafka."""
        return {
            "bootstrap_servers": self.servers,
            "security_protocol": "SASL_SSL",
            "sasl_mechanism": mechanism,
            "sasl_plain_username": USER,
            "sasl_plain_password": password,
        }

    def of_librdkafka(self, mechanism: str, password: str = PASSWORD) -> dict[str, Any]:
        return {
            "bootstrap.servers": self.servers,
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": mechanism,
            "sasl.username": USER,
            "sasl.password": password,
            "ssl.ca.location": str(self.authority),
        }


@contextmanager
def publishing(key_set: bytes, certificate: Path) -> Iterator[str]:
    """Serves the keys of an identity provider at an https address."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200 if self.headers["User-Agent"] == "klamm" else 403)
            self.end_headers()
            self.wfile.write(key_set)

        def log_message(self, *_: object) -> None:
            """Says nothing."""

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate)
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield f"https://localhost:{server.server_port}/keys"
        finally:  # a thread that is left behind looks at its closed socket without a pause
            server.shutdown()
            thread.join()


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecureBroker]:
    folder = tmp_path_factory.mktemp("certificates")
    authority = CertificateAuthority.create("Test CA", time.time())
    (folder / "ca.pem").write_bytes(authority.certificate)
    (folder / "broker.pem").write_bytes(authority.issue("broker", hosts=["127.0.0.1", "localhost"]))
    provider = IdentityProvider()
    with publishing(provider.key_set, folder / "broker.pem") as url:
        yield from _start(folder, provider, url)


def _start(folder: Path, provider: IdentityProvider, url: str) -> Iterator[SecureBroker]:
    config = {
        "listener.security.protocol.map": "KAFKA:SASL_SSL,GRPC:SASL_SSL",
        "ssl.keystore.location": str(folder / "broker.pem"),
        "ssl.truststore.location": str(folder / "ca.pem"),  # for the provider's certificate
        "sasl.enabled.mechanisms": ",".join((*MECHANISMS, "OAUTHBEARER")),
        "sasl.oauthbearer.jwks.endpoint.url": url,
        "sasl.oauthbearer.expected.audience": AUDIENCE,
        "sasl.oauthbearer.expected.issuer": ISSUER,
        "listener.name.kafka.scram-sha-256.connections.max.reauth.ms": str(LIFETIME_MS),
    }
    with LocalCluster(brokers=1, controllers=1, broker_config=config) as cluster:
        _add_user(cluster, ssl.create_default_context(cafile=str(folder / "ca.pem")))
        yield SecureBroker(cluster.kafka_bootstrap_servers, cluster.bootstrap_servers, folder / "ca.pem", provider)


def _add_user(cluster: LocalCluster, tls: ssl.SSLContext) -> None:
    """Adds the first user directly, because the listener accepts only existing users."""
    with observer_channel(cluster.layout.node("controller-1").address, cluster.layout.network) as channel:
        for mechanism in ScramMechanism:  # a request may name a user once
            credential = ScramCredential.of_password(USER, mechanism, PASSWORD, b"salt")
            change = AlterScramCredentialsCommand(upsertions=[credential.to_message()])
            command = Command(request_id=uuid.uuid4().bytes, alter_scram_credentials=change)
            response = ControllerStub(channel).Submit(command, timeout=WAIT_S)
            assert [each.error_code for each in response.alter_scram_credentials.users] == [0], response
    cluster.wait_until(lambda: asyncio.run(_can_log_in(cluster, tls)), what=f"user {USER} at the broker")


async def _can_log_in(cluster: LocalCluster, tls: ssl.SSLContext) -> bool:
    host, _, port = cluster.kafka_bootstrap_servers.rpartition(":")
    async with KafkaClient.connect(host, int(port), tls=tls) as client:
        await client.call("sasl_handshake", 1, mechanism="PLAIN")
        response = await client.call("sasl_authenticate", 1, auth_bytes=f"\0{USER}\0{PASSWORD}".encode())
        return not response.error_code


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_kafka_python(broker: SecureBroker, name: str, mechanism: str) -> None:
    config = {**broker.of_kafka_python(mechanism), "ssl_cafile": str(broker.authority)}
    producer = KafkaProducer(**config)
    sent = producer.send(name, b"1").get(timeout=WAIT_S)
    producer.close()
    assert sent.offset == 0
    consumer = KafkaConsumer(name, auto_offset_reset="earliest", group_id=name, **config)
    assert [record.value for record in read(consumer, 1)] == [b"1"]
    consumer.close()


@pytest.mark.parametrize("mechanism", MECHANISMS)
async def test_aiokafka(broker: SecureBroker, name: str, mechanism: str) -> None:
    tls = ssl.create_default_context(cafile=str(broker.authority))

    config = {**broker.of_kafka_python(mechanism), "ssl_context": tls}
    async with asyncio.timeout(WAIT_S), AIOKafkaProducer(**config) as producer:
        assert (await producer.send_and_wait(name, b"1")).offset == 0
    async with (
        asyncio.timeout(WAIT_S),
        AIOKafkaConsumer(name, auto_offset_reset="earliest", group_id=name, **config) as consumer,
    ):
        assert (await consumer.getone()).value == b"1"


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_confluent_kafka(broker: SecureBroker, name: str, mechanism: str) -> None:
    config = broker.of_librdkafka(mechanism)
    errors: list[KafkaError] = []
    producer = Producer(config | {"error_cb": errors.append})
    producer.produce(name, b"1")
    assert producer.flush(WAIT_S) == 0 and not errors
    consumer = Consumer(config | {"group.id": name, "auto.offset.reset": "earliest"})
    consumer.subscribe([name])
    assert [message.value() for message in read_confluent(consumer, 1)] == [b"1"]
    consumer.close()


def test_a_login_is_renewed_on_the_same_connection(broker: SecureBroker, name: str) -> None:
    """librdkafka knows KIP-368. If the broker did not let it log in again, it would lose its connection."""
    errors: list[KafkaError] = []
    producer = Producer(broker.of_librdkafka("SCRAM-SHA-256") | {"error_cb": errors.append})
    end = time.monotonic() + 2.2 * LIFETIME_MS / 1000
    while time.monotonic() < end:
        producer.produce(name, b"1")
        assert producer.flush(WAIT_S) == 0
        time.sleep(0.01)
    assert not errors


async def test_tokens_of_an_identity_provider(broker: SecureBroker, name: str) -> None:
    token = broker.provider.token()
    config = {"bootstrap_servers": broker.servers, "security_protocol": "SASL_SSL", "sasl_mechanism": "OAUTHBEARER"}

    class Provider(kafka.net.sasl.oauth.AbstractTokenProvider):  # type: ignore[misc]
        def token(self) -> str:
            return token

    class AsyncProvider(aiokafka.abc.AbstractTokenProvider):  # type: ignore[misc]
        async def token(self) -> str:
            return token

    producer = KafkaProducer(sasl_oauth_token_provider=Provider(), ssl_cafile=str(broker.authority), **config)
    assert producer.send(name, b"0").get(timeout=WAIT_S).offset == 0
    producer.close()
    tls = ssl.create_default_context(cafile=str(broker.authority))

    provider = AsyncProvider()
    async with AIOKafkaProducer(sasl_oauth_token_provider=provider, ssl_context=tls, **config) as producer:
        assert (await asyncio.wait_for(producer.send_and_wait(name, b"1"), WAIT_S)).offset == 1
    confluent = {key: value for key, value in broker.of_librdkafka("OAUTHBEARER").items() if "user" not in key}
    del confluent["sasl.password"]
    consumer = Consumer(
        confluent
        | {"oauth_cb": lambda _: (token, time.time() + 3600), "group.id": name, "auto.offset.reset": "earliest"}
    )
    consumer.subscribe([name])
    assert [message.value() for message in read_confluent(consumer, 2)] == [b"0", b"1"]
    consumer.close()


@pytest.mark.hole("scram-nonce")
def test_kcat(broker: SecureBroker, name: str, tmp_path: Path) -> None:
    """That of Debian 12 has librdkafka 2.0.2, which does SCRAM in its own way."""
    if shutil.which("kcat") is None:
        pytest.skip("there is no kcat")
    path = tmp_path / "kcat.conf"
    config = broker.of_librdkafka("SCRAM-SHA-512")
    path.write_text("".join(f"{key}={value}\n" for key, value in config.items()), encoding="utf-8")
    admin = AdminClient(config)
    admin.create_topics([NewTopic(name, 1)], operation_timeout=20)[name].result(WAIT_S)
    options = ["kcat", "-F", str(path), "-t", name]
    sent = subprocess.run([*options, "-P"], input=b"1\n", capture_output=True, timeout=WAIT_S)
    assert not sent.returncode, sent.stderr
    read = subprocess.run([*options, "-C", "-e", "-q"], check=True, capture_output=True, timeout=WAIT_S)
    assert read.stdout == b"1\n"


@pytest.mark.job("java")
def test_kafkas_tools_add_a_user_who_can_log_in_at_once(broker: SecureBroker, name: str, tmp_path: Path) -> None:
    try:
        tools = KafkaTools()
    except NoKafkaToolsError as error:
        pytest.skip(str(error))

    def settings_of(user: str, password: str) -> str:
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        path = tmp_path / f"{user}.properties"
        path.write_text(
            "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\nssl.truststore.type=PEM\n"
            f"ssl.truststore.location={broker.authority}\n"
            f'sasl.jaas.config={module} required username="{user}" password="{password}";\n',
            encoding="latin-1",  # as Java reads them
        )
        return str(path)

    at = ("--bootstrap-server", broker.servers)
    new = ("--alter", "--entity-type", "users", "--entity-name", "bob", "--add-config")
    as_ann = ("--command-config", settings_of(USER, PASSWORD))
    tools.run("kafka-configs", *at, *as_ann, *new, "SCRAM-SHA-512=[iterations=4096,password=bobs]")
    as_bob = ("--command-config", settings_of("bob", "bobs"))
    tools.run("kafka-topics", *at, *as_bob, "--create", "--topic", name)
    assert name in tools.run("kafka-topics", *at, *as_bob, "--list").split()


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_klamms_own_clients(broker: SecureBroker, name: str, mechanism: str) -> None:
    config = broker.of_kafka_python(mechanism) | {
        "bootstrap_servers": broker.grpc_servers,
        "ssl_cafile": str(broker.authority),
    }
    with klamm_client.Producer(**config) as producer:
        assert producer.send(name, b"1").get(timeout=WAIT_S).offset == 0
    with klamm_client.Consumer(name, auto_offset_reset="earliest", group_id=name, **config) as consumer:
        assert next(consumer).value == b"1"


def test_the_programs_of_the_documentation(broker: SecureBroker, name: str) -> None:
    own = {"a-long-secret": PASSWORD, "ca.pem": broker.authority}
    made: dict[str, Any] = {}
    exec(sample("logins-sdk", own | {"kafka-1.example.org:9192": broker.grpc_servers}), made)
    exec(sample("logins-clients", own | {"kafka-1.example.org:9094": broker.servers}), made)
    for offset, producer in enumerate((made["producer"], made["with_kafka_python"])):
        assert producer.send(name, b"1", partition=0).get(timeout=WAIT_S).offset == offset
        producer.close()
    errors: list[KafkaError | None] = []
    made["with_confluent_kafka"].produce(name, b"1", on_delivery=lambda error, _: errors.append(error))
    assert made.pop("with_confluent_kafka").flush(WAIT_S) == 0 and errors == [None]


def test_the_command_line_logs_in_with_a_file(broker: SecureBroker, name: str, tmp_path: Path) -> None:
    path = tmp_path / "client.properties"
    own = {"a-long-secret": PASSWORD, "/etc/klamm/ca.pem": broker.authority}
    path.write_text(sample("logins-client-file", own), encoding="utf-8")
    servers = {"KLAMM_BOOTSTRAP_SERVERS": broker.grpc_servers}
    for command in (("topics", "create", name), ("topics", "describe", name)):
        done = run_klamm(*command, environment=servers | {"KLAMM_CLIENT_CONFIG": str(path)})
        assert not done.returncode, done.stderr
    refused = run_klamm("topics", "describe", name, environment=servers)
    assert refused.returncode and "if the brokers use TLS, create a profile" in refused.stderr


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_a_wrong_password_is_reported_as_such(broker: SecureBroker, mechanism: str) -> None:
    errors: list[KafkaError] = []
    config = {"error_cb": errors.append, "log_level": 0}
    admin = AdminClient(broker.of_librdkafka(mechanism, "wrong") | config)
    wait_for(lambda: admin.poll(0.1) is not None and bool(errors))
    assert errors[0].code() == KafkaError._AUTHENTICATION
    assert f"invalid credentials with SASL mechanism {mechanism}" in errors[0].str()


def test_a_refused_token_is_reported_as_such(broker: SecureBroker) -> None:
    errors: list[KafkaError] = []
    config = broker.of_librdkafka("OAUTHBEARER") | {"error_cb": errors.append, "log_level": 0}
    config["oauth_cb"] = lambda _: (broker.provider.token(exp=1), time.time() + 3600)
    admin = AdminClient(config)
    wait_for(lambda: admin.poll(0.1) is not None and bool(errors))
    assert errors[0].code() == KafkaError._AUTHENTICATION
    assert "invalid credentials with SASL mechanism OAUTHBEARER" in errors[0].str()
