"""TLS at a Kafka listener: handshakes, users by certificate, and what unauthenticated clients cannot do."""

import asyncio
import gc
import socket
import ssl
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest
from harness.fake_clock import FakeClock
from harness.kafka_client import KafkaClient
from harness.kafka_handlers import Handlers
from harness.kafka_listener import HOST, Serving, handlers, run_as_a_broker_does, serving, soon
from harness.metadata_cluster import MetadataCluster
from klamm.broker.kafka import tls_acceptor
from klamm.broker.kafka.messages import NO_THROTTLE
from klamm.broker.kafka.typed.heartbeat import HeartbeatResponse
from klamm.broker.listeners import KafkaConfig, ListenerConfig, ListenerSecurity
from klamm.broker.replication.large_responses import BYTES_MAX, LargeResponses
from klamm.broker.security.sasl.config import SaslConfig
from klamm.node.security.principal_rules import parse_principal_rules
from klamm.node.settings import cipher_suites
from klamm.node.settings.cipher_suites import CipherSuites
from klamm.node.settings.node_config import Address
from klamm.node.settings.tls_keys import TlsConfig
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import USUAL_BATCH_BYTES_MAX
from klamm.transport.tls import certificates
from klamm.transport.tls.authority import CertificateAuthority
from klamm.transport.tls.certificates import Certificates, TlsFiles
from klamm.transport.tls.ssl_contexts import client_context

type Test = Callable[[Serving], Awaitable[None]]


@pytest.fixture(autouse=True)
def no_hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    """A connection that is closed because its handshake is late must not pass for one that was refused."""
    monkeypatch.setattr(tls_acceptor, "HANDSHAKE_SECONDS_MAX", 3_600.0)


@pytest.fixture(scope="module")
def authority() -> CertificateAuthority:
    return CertificateAuthority.create("Test CA", time.time())


def key_store(authority: CertificateAuthority, name: str = "broker") -> str:
    return authority.issue(name, hosts=[HOST]).decode()


def client_tls(
    authority: CertificateAuthority, name: str | None = None, issuer: CertificateAuthority | None = None
) -> ssl.SSLContext:
    """Trusts the authority, and shows a certificate with this name."""
    own = () if name is None else (key_store(issuer or authority, name),)
    return client_context(Certificates(TlsFiles(own, (authority.certificate.decode(),))))


def run(test: Test, security: ListenerSecurity, **config: Any) -> None:
    async def main() -> None:
        cluster = MetadataCluster()
        cluster.become_controller()
        listener = ListenerConfig(Address(HOST, 0), security=security)
        async with serving(Handlers(cluster).broker, KafkaConfig((listener,), **config)) as served:
            await test(served)

    run_as_a_broker_does(main())


def tls_of(authority: CertificateAuthority, client_auth: ssl.VerifyMode = ssl.CERT_NONE) -> TlsConfig:
    return TlsConfig(TlsFiles((key_store(authority),), (authority.certificate.decode(),)), client_auth)


@pytest.mark.job("slow")
@pytest.mark.parametrize("over_tls", [False, True])
def test_a_busy_broker_accepts_many_connections_in_one_turn(authority: CertificateAuthority, over_tls: bool) -> None:
    """With one in each turn of the event loop, 400 clients waited 20 seconds beside eight producers."""

    def work_for_others(seconds: float) -> None:
        ends = time.monotonic() + seconds
        while time.monotonic() < ends:
            pass

    async def test(served: Serving) -> None:
        with ExitStack() as stack:
            for _ in range(40):
                stack.enter_context(socket.create_connection((HOST, served.port)))
            accepted, turns = served.listener.handshakes if over_tls else served.listener.limits.connections, 0
            while len(accepted) < 40:
                work_for_others(0.03)
                await asyncio.sleep(0)
                turns += 1
                assert turns < 30

    run(test, ListenerSecurity(tls=tls_of(authority) if over_tls else None))


@pytest.mark.parametrize(
    ("rules", "certificate", "user"),
    [
        ("DEFAULT", "Ann", "User:CN=Ann"),
        ("RULE:^CN=(.*)$/$1/L", "Ann", "User:ann"),
        ("DEFAULT", None, "User:ANONYMOUS"),
    ],
)
def test_a_certificate_names_the_user(
    rules: str, certificate: str | None, user: str, authority: CertificateAuthority
) -> None:
    seen: list[str] = []

    def heartbeat(request: Any, context: Any) -> Any:
        seen.append(context.client.principal)
        return HeartbeatResponse(throttle_time=NO_THROTTLE, error_code=ErrorCode.NONE)

    async def test(served: Serving) -> None:
        async with KafkaClient.connect(HOST, served.port, tls=client_tls(authority, certificate)) as client:
            await client.call("heartbeat", 3, group_id="g", generation_id=1, member_id="m", group_instance_id=None)

    with handlers(heartbeat=heartbeat):
        run(test, ListenerSecurity(tls_of(authority, ssl.CERT_OPTIONAL), principal_rules=parse_principal_rules(rules)))
    assert seen == [user]


def test_a_certificate_for_which_no_rule_has_a_name_is_refused(
    authority: CertificateAuthority, caplog: pytest.LogCaptureFixture
) -> None:
    async def test(served: Serving) -> None:
        async with KafkaClient.connect(HOST, served.port, tls=client_tls(authority, "eve")) as client:
            client.send("api_versions", 0)
            assert await client.is_closed()

    with caplog.at_level("INFO"):
        run(
            test,
            ListenerSecurity(
                tls_of(authority, ssl.CERT_REQUIRED), principal_rules=parse_principal_rules("RULE:^CN=ann$/ann/")
            ),
        )
    assert "ssl.principal.mapping.rules has no name for the certificate of 'CN=eve'" in caplog.text


def test_a_certificate_needs_no_name_if_the_client_logs_in(authority: CertificateAuthority) -> None:
    async def test(served: Serving) -> None:
        async with KafkaClient.connect(HOST, served.port, tls=client_tls(authority, "eve")) as client:
            response = await client.call("sasl_handshake", 1, mechanism="SCRAM-SHA-512")
            assert response.error_code == ErrorCode.NONE

    rules = parse_principal_rules("RULE:^CN=ann$/ann/")
    run(test, ListenerSecurity(tls_of(authority, ssl.CERT_REQUIRED), sasl=SaslConfig(), principal_rules=rules))


def test_a_client_that_must_show_a_certificate_gets_nowhere_without_one(authority: CertificateAuthority) -> None:
    other = CertificateAuthority.create("Other CA", time.time())

    async def test(served: Serving) -> None:
        for tls in (client_tls(authority), client_tls(authority, "ann", issuer=other)):
            with pytest.raises((OSError, asyncio.IncompleteReadError)):
                async with KafkaClient.connect(HOST, served.port, tls=tls) as client:
                    await client.call("api_versions", 0)
        await soon(lambda: not len(served.listener.handshakes))
        assert not served.listener.limits.connections

    run(test, ListenerSecurity(tls_of(authority, ssl.CERT_REQUIRED)))


@pytest.mark.job("slow")
def test_handshakes_are_few_per_address_and_end_soon(
    authority: CertificateAuthority, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test(served: Serving) -> None:
        async with AsyncExitStack() as stack:
            silent = [await stack.enter_async_context(served.client()) for _ in range(2)]
            await soon(lambda: len(served.listener.handshakes) == 2)
            monkeypatch.setattr(tls_acceptor, "HANDSHAKE_SECONDS_MAX", 3_600.0)
            async with KafkaClient.connect(HOST, served.port, tls=client_tls(authority)) as client:
                assert len(served.listener.handshakes) < 3  # it has waited for the place of one of them
                assert (await client.call("api_versions", 0)).error_code == ErrorCode.NONE
            for client in silent:
                assert await client.is_closed()

    monkeypatch.setattr(tls_acceptor, "HANDSHAKE_SECONDS_MAX", 0.5)
    run(test, ListenerSecurity(tls_of(authority)), unauthenticated_per_ip_max=2)


def test_a_client_counts_once_while_its_handshake_becomes_a_login(authority: CertificateAuthority) -> None:
    async def test(served: Serving) -> None:
        for _ in range(3):
            async with KafkaClient.connect(HOST, served.port, tls=client_tls(authority)) as client:
                assert (await client.call("api_versions", 0)).error_code == ErrorCode.NONE
            await soon(lambda: not served.listener.limits.connections)

    run(test, ListenerSecurity(tls_of(authority), sasl=SaslConfig()), unauthenticated_per_ip_max=1)


def test_new_certificates_need_no_restart(
    authority: CertificateAuthority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "broker.pem"
    path.write_text(key_store(authority))

    async def serial(served: Serving) -> object:
        async with KafkaClient.connect(HOST, served.port, tls=client_tls(authority)) as client:
            assert (await client.call("api_versions", 0)).error_code == ErrorCode.NONE
            return client.writer.get_extra_info("peercert")["serialNumber"]

    async def test(served: Serving) -> None:
        before = await serial(served)
        async with KafkaClient.connect(HOST, served.port, tls=client_tls(authority)) as client:
            path.write_text(key_store(authority))
            after = await serial(served)
            assert after != before
            path.write_text(key_store(authority, "another"))  # that of another host, by mistake
            assert await serial(served) == after
            assert (await client.call("api_versions", 0)).error_code == ErrorCode.NONE

    monkeypatch.setattr(certificates, "LOOK_EVERY_S", 0)
    run(test, ListenerSecurity(TlsConfig(TlsFiles((path,)))))


def test_a_session_cannot_be_resumed_when_its_authority_is_no_longer_trusted(
    authority: CertificateAuthority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With TLS 1.2, OpenSSL remembers sessions even without tickets, and does not look at their certificates again."""
    old, path = CertificateAuthority.create("Old CA", time.time()), tmp_path / "ca.pem"
    path.write_bytes(old.certificate)
    context = client_tls(authority, "ann", old)
    context.maximum_version = ssl.TLSVersion.TLSv1_2

    def connect(port: int, session: ssl.SSLSession | None = None) -> ssl.SSLSession | None:
        with (
            socket.create_connection((HOST, port), 20) as plain,
            context.wrap_socket(plain, server_hostname=HOST, session=session) as secured,
        ):
            assert secured.session_reused == (session is not None)
            session = secured.session
            secured.unwrap().close()
            return session

    async def test(served: Serving) -> None:
        session = await asyncio.to_thread(connect, served.port)
        await asyncio.to_thread(connect, served.port, session)
        path.write_bytes(authority.certificate)
        with pytest.raises(OSError):
            await asyncio.to_thread(connect, served.port, session)

    monkeypatch.setattr(certificates, "LOOK_EVERY_S", 0)
    run(test, ListenerSecurity(TlsConfig(TlsFiles((key_store(authority),), (path,)), ssl.CERT_REQUIRED)))


def test_clients_are_told_the_addresses_of_the_listener_that_they_use() -> None:
    async def main() -> None:
        cluster = MetadataCluster()
        cluster.become_controller()
        cluster.register(1, listeners={"INSIDE": 1, "OUTSIDE": 2})
        cluster.unfence(1)
        listeners = tuple(ListenerConfig(Address(HOST, 0), name=name) for name in ("INSIDE", "OUTSIDE"))
        async with serving(Handlers(cluster).broker, KafkaConfig(listeners)) as served:
            for name, advertised in (("INSIDE", 1), ("OUTSIDE", 2)):
                async with KafkaClient.connect(HOST, served.ports[name]) as client:
                    response = await client.call("metadata", 1, topics=())
                    assert [each.port for each in response.brokers] == [advertised]

    run_as_a_broker_does(main())


def test_any_certificate_of_the_trust_store_is_an_anchor(authority: CertificateAuthority) -> None:
    """The store has the certificate of one client, and not that of its authority."""
    ann = key_store(authority, "ann")

    async def test(served: Serving) -> None:
        tls = client_context(Certificates(TlsFiles((ann,), (authority.certificate.decode(),))))
        async with KafkaClient.connect(HOST, served.port, tls=tls) as client:
            assert (await client.call("api_versions", 0)).error_code == ErrorCode.NONE
        with suppress(OSError):
            async with KafkaClient.connect(HOST, served.port, tls=client_tls(authority, "bob")) as client:
                assert await client.is_closed()

    run(test, ListenerSecurity(TlsConfig(TlsFiles((key_store(authority),), (ann,)), ssl.CERT_REQUIRED)))


@pytest.mark.job("slow")
def test_only_the_chosen_cipher_suites_are_served(authority: CertificateAuthority) -> None:
    async def is_served(port: int, version: ssl.TLSVersion) -> bool:
        tls = client_tls(authority)
        tls.maximum_version = version
        with suppress(OSError, EOFError):
            async with KafkaClient.connect(HOST, port, tls=tls) as client:
                return not (await client.call("api_versions", 0)).error_code
        return False

    def check(suites: CipherSuites, expected: list[bool]) -> None:
        async def test(served: Serving) -> None:
            versions = (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)
            assert [await is_served(served.port, version) for version in versions] == expected

        run(test, ListenerSecurity(replace(tls_of(authority), ciphers=suites)))

    check(CipherSuites.parse("TLS_AES_256_GCM_SHA384"), [False, True])
    both = CipherSuites.parse("TLS_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384")
    check(both, [True, True])
    with patch.object(cipher_suites, "_PREFERRED", ""):  # Python's clients cannot leave that suite out
        check(both, [True, False])


@pytest.mark.job("slow")
def test_a_large_response_holds_shared_memory_until_it_is_read(authority: CertificateAuthority) -> None:
    """A transport with TLS takes a first response of any size without a pause, and keeps two encrypted copies."""
    body = Random(0).randbytes(1_000_003) * 32

    async def test(served: Serving) -> None:
        large = LargeResponses(FakeClock())
        vars(served.listener.broker)["replica_manager"] = SimpleNamespace(large_responses=large)
        async with KafkaClient.connect(HOST, served.port, tls=client_tls(authority)) as client:
            client.send("list_groups", 0)
            client.send("api_versions", 0)
            size = int.from_bytes(await client.reader.readexactly(4))
            assert large.free_bytes < BYTES_MAX - USUAL_BATCH_BYTES_MAX
            is_intact = (await client.reader.readexactly(size))[4:] == body  # pytest would take long to show more
            assert is_intact
            assert (await client.receive())[1].api_keys
            assert large.free_bytes == BYTES_MAX

    with handlers(list_groups=lambda *_: body):
        run(test, ListenerSecurity(tls=tls_of(authority)))


@pytest.mark.job("slow")
def test_a_closed_connection_is_freed_without_a_garbage_collection(authority: CertificateAuthority) -> None:
    def count() -> int:
        return sum(type(each).__name__ in ("FrameReader", "SSLProtocol") for each in gc.get_objects())

    async def test(served: Serving) -> None:
        gc.collect()
        async with KafkaClient.connect(HOST, served.port, tls=client_tls(authority)) as client:
            await client.call("api_versions", 0)
            before = count()
            client.send_bytes(b"\0\1\0\0" + bytes(5000))
            await soon(lambda: served.listener.limits.requests.total)
            next(iter(served.listener.limits.connections)).abort("it is a test")
            await soon(lambda: count() <= before - 2)

    gc.disable()
    try:
        run(test, ListenerSecurity(tls=tls_of(authority)))
    finally:
        gc.enable()
