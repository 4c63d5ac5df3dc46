"""Klamm's own clients log in over gRPC, with TLS: the real SDK against the real service of one broker."""

import asyncio
import gc
import ssl
import time
import zlib
from collections import Counter
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import grpc
import pytest
from harness.fake_clock import FakeClock
from harness.grpc_logins import (
    GUESS,
    MECHANISMS,
    PASSWORD,
    SASL,
    USER,
    Served,
    UnauthenticatedCall,
    login_of,
    refusal,
    run,
    token_of,
)
from harness.http2_connection import http2_connection
from harness.identity_provider import IdentityProvider, unreachable
from harness.kafka_listener import soon
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.listeners import ListenerSecurity
from klamm.broker.rpc import client_memory, login_guard, logins
from klamm.broker.rpc.login_guard import LoginGuard
from klamm.broker.rpc.logins import GrpcLogins
from klamm.broker.security.sasl import key_set
from klamm.broker.security.sasl.config import OAuthConfig, SaslConfig
from klamm.client import Admin, NewTopic
from klamm.client.admin import AsyncAdmin
from klamm.client.consumer import Consumer
from klamm.client.network.scram import ScramLogin
from klamm.client.network.transport import translate
from klamm.client.producer import Producer
from klamm.cluster.image import MetadataImage
from klamm.cluster.security.scram_credential import ScramCredential
from klamm.node.process.standard_services import add_standard_services
from klamm.node.security.principal_rules import parse_principal_rules
from klamm.node.settings.tls_keys import TlsConfig
from klamm.proto.broker_pb2 import (
    DescribeClusterRequest,
    ProduceRequest,
)
from klamm.proto.broker_pb2_grpc import BrokerStub
from klamm.proto.command_pb2 import Command, CommandResponse
from klamm.proto.errors import ErrorCode, NetworkError, SaslAuthenticationFailedError
from klamm.transport import channels
from klamm.transport.channels import broker_server, client_channel, open_port
from klamm.transport.login_metadata import LoginMessage
from klamm.transport.tls.authority import CertificateAuthority
from klamm.transport.tls.certificates import TlsFiles


def produce_and_read(address: str, **security: Any) -> None:
    with Producer(bootstrap_servers=address, **security) as producer:
        producer.send("t", b"1").get(timeout=20)
    options = {"auto_offset_reset": "earliest", "consumer_timeout_ms": 20_000}
    with Consumer("t", bootstrap_servers=address, **options, **security) as consumer:
        assert next(consumer).value == b"1"


@pytest.mark.job("slow")
@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_the_sdk_logs_in_and_all_its_calls_have_a_user(mechanism: str, tmp_path: Path) -> None:
    async def test(served: Served) -> None:
        await asyncio.to_thread(produce_and_read, served.address, **login_of(mechanism))
        assert set(served.seen) == {f"User:{USER}"}

    run(tmp_path, SASL, test)


@pytest.mark.job("slow")
def test_requests_are_decompressed_only_after_a_login(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    streams, begin = list[object](), zlib.decompressobj
    monkeypatch.setattr(zlib, "decompressobj", lambda **options: streams.append(options) or begin(**options))  # type: ignore
    kept = (each for each in channels.CLIENT_OPTIONS if "compression_enabled" not in each[0])
    monkeypatch.setattr(channels, "CLIENT_OPTIONS", (*kept, ("grpc.default_compression_algorithm", 2)))

    def use(address: str) -> None:
        with Producer(bootstrap_servers=address, **login_of()) as producer:
            producer.send("t", b"a" * 1_000).get(timeout=20)
        assert len(streams) == 1
        with Admin(bootstrap_servers=address, **login_of()) as admin:
            admin.create_topics([NewTopic("a" * 200, 1, 1)])
        assert len(streams) > 1

    async def test(served: Served) -> None:
        async with channels.client_channel(served.address) as channel:
            for method in ("ProduceStream", "CreateTopics", "Login"):
                assert (
                    await channel.unary_unary(f"/klamm.v1.Broker/{method}")(bytes(1_000)).code() != grpc.StatusCode.OK
                )
        assert not streams
        await asyncio.to_thread(use, served.address)

    run(tmp_path, SASL, test)


@pytest.mark.job("slow")
def test_users_of_an_identity_provider_have_no_password(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    provider = IdentityProvider()
    monkeypatch.setattr(key_set, "read_url", lambda *_: provider.key_set)
    settings = SaslConfig(("OAUTHBEARER",), failure_delay_ms=1, oauth=OAuthConfig("https://login.example.org"))
    login = {"security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": "OAUTHBEARER"}
    path, nobody = tmp_path / "token", SimpleNamespace(token=lambda: provider.token("eve", exp=1))

    async def test(served: Served) -> None:
        assert not served.broker.cluster.image.secret, "it must come with the first login"
        path.write_text(provider.token("bob") + "\n")
        await asyncio.to_thread(produce_and_read, served.address, **login, sasl_oauth_token_provider=provider)
        assert set(served.seen) == {"User:ann"}
        await asyncio.to_thread(produce_and_read, served.address, **login, sasl_oauth_token_provider=path)
        assert set(served.seen) == {"User:ann", "User:bob"}
        with pytest.raises(SaslAuthenticationFailedError):
            await asyncio.to_thread(produce_and_read, served.address, **login, sasl_oauth_token_provider=nobody)
        path.unlink()
        with pytest.raises(SaslAuthenticationFailedError, match="No such file"):
            await asyncio.to_thread(produce_and_read, served.address, **login, sasl_oauth_token_provider=path)
        assert served.broker.cluster.image.secret and not served.broker.cluster.image.scram_credentials

    run(tmp_path, ListenerSecurity(sasl=settings), test, password=None)


@pytest.mark.job("slow")
@pytest.mark.parametrize("down", ["controllers", "provider"])
async def test_a_first_login_that_cannot_be_finished_is_not_taken_for_a_wrong_one(
    down: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The controllers create the secret that tokens are signed with. Clients give up if their token is wrong."""
    provider = IdentityProvider()
    read = unreachable if down == "provider" else lambda _: provider.key_set
    monkeypatch.setattr(key_set, "read_url", lambda url, _: read(url))
    security = ListenerSecurity(sasl=SaslConfig(("OAUTHBEARER",), oauth=OAuthConfig("https://login.example.org")))

    async def submit(_: Command, __: int) -> CommandResponse:
        return CommandResponse(error_code=ErrorCode.REQUEST_TIMED_OUT, error_message="no response")

    login = GrpcLogins(security, MetadataImage.empty, FakeClock(), submit)
    message = LoginMessage("OAUTHBEARER", f"n,,\1auth=Bearer {provider.token('bob')}\1\1".encode())
    with pytest.raises(PermissionError, match="UNAVAILABLE"):
        await login.log_in(cast(Any, UnauthenticatedCall("10.0.0.1", message)))


@pytest.mark.job("slow")
def test_the_sdk_speaks_tls(tmp_path: Path) -> None:
    authority = CertificateAuthority.create("Test CA", time.time())
    (tmp_path / "ca.pem").write_bytes(authority.certificate)
    (tmp_path / "ann.pem").write_bytes(authority.issue("ann"))
    files = TlsFiles((authority.issue("broker", hosts=["localhost"]).decode(),), (authority.certificate.decode(),))
    trust = {"ssl_cafile": str(tmp_path / "ca.pem")}

    async def with_password(served: Served) -> None:
        await asyncio.to_thread(produce_and_read, served.address, **trust, **login_of(protocol="SASL_SSL"))
        assert set(served.seen) == {f"User:{USER}"}

    async def with_certificate(served: Served) -> None:
        own = {"security_protocol": "SSL", "ssl_certfile": str(tmp_path / "ann.pem"), **trust}
        await asyncio.to_thread(produce_and_read, served.address, **own)
        assert set(served.seen) == {"User:ann"}

    for name in ("1", "2"):
        (tmp_path / name).mkdir()
    run(tmp_path / "1", ListenerSecurity(TlsConfig(files), sasl=SASL.sasl), with_password)
    rules = parse_principal_rules("RULE:CN=(.*)/$1/")
    run(tmp_path / "2", ListenerSecurity(TlsConfig(files, ssl.CERT_REQUIRED), principal_rules=rules), with_certificate)


def test_a_wrong_password_is_reported_as_such(tmp_path: Path) -> None:
    def produce(address: str) -> None:
        with (
            Producer(bootstrap_servers=address, **login_of(password="wrong")) as producer,
            pytest.raises(SaslAuthenticationFailedError, match="credentials with SASL mechanism SCRAM-SHA-512"),
        ):
            producer.send("t", b"1").get(timeout=20)

    async def test(served: Served) -> None:
        await asyncio.to_thread(produce, served.address)
        assert not served.seen

    run(tmp_path, SASL, test)


@pytest.mark.job("slow")
@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_users_can_change_and_remove_their_own_password(mechanism: str, tmp_path: Path) -> None:
    """With the first change, the login of the client that makes it ends. The old password must not stay anywhere."""

    async def test(served: Served) -> None:
        def stored() -> list[ScramCredential]:
            return list(served.broker.cluster.image.scram_credentials.values())

        old = stored()
        async with AsyncAdmin(bootstrap_servers=served.address, **login_of(mechanism)) as admin:
            await admin.set_password(USER, "newer")
        assert len(stored()) == len(old) == 2 and not set(stored()) & set(old)
        async with AsyncAdmin(bootstrap_servers=served.address, **login_of(mechanism, "newer")) as admin:
            await admin.delete_password(USER, None)
        assert not stored()

    run(tmp_path, SASL, test)


def test_no_call_is_carried_out_without_a_valid_token(tmp_path: Path) -> None:
    async def test(served: Served) -> None:
        async with client_channel(served.address) as channel:
            stub: Any = BrokerStub(channel)  # type: ignore[no-untyped-call,unused-ignore]
            request = DescribeClusterRequest()
            nobody = grpc.StatusCode.UNAUTHENTICATED
            assert (await refusal(stub.DescribeCluster(request)))[0] is nobody
            good = await token_of(stub)
            await stub.DescribeCluster(request, metadata=good)
            value = good[0][1]
            for bad in ("Bearer ", "Bearer x", "Basic x", value[:-4], value[:-4] + "AAAA", "Bearer " + "A" * 64):
                assert (await refusal(stub.DescribeCluster(request, metadata=(("authorization", bad),))))[0] is nobody
            served.set_password("another")
            code, details = await refusal(stub.DescribeCluster(request, metadata=good))
            assert code is nobody and "before the password has changed" in details
            served.set_password(None)
            assert (await refusal(stub.DescribeCluster(request, metadata=good)))[0] is nobody

    run(tmp_path, SASL, test)


@pytest.mark.parametrize("method", ["DescribeCluster", "Login"])
def test_nothing_is_read_from_an_unauthenticated_client(method: str, tmp_path: Path) -> None:
    async def test(served: Served) -> None:
        async with client_channel(served.address) as channel:
            # A call with a single request, which begins without it: the answer comes all the same.
            call: Any = channel.stream_unary(f"/klamm.v1.Broker/{method}")(metadata=GUESS.metadata())
            status = asyncio.ensure_future(call.code())
            done, _ = await asyncio.wait({status}, timeout=20)
            call.cancel()
            assert done and status.result() is grpc.StatusCode.UNAUTHENTICATED

    run(tmp_path, SASL, test)


@pytest.mark.job("slow")
def test_a_refused_request_is_not_kept(tmp_path: Path) -> None:
    """Python's collector comes only after thousands of calls, and each request may have 32 MiB."""

    async def test(served: Served) -> None:
        async with client_channel(served.address) as channel:
            metadata = await token_of(BrokerStub(channel))  # type: ignore[no-untyped-call,unused-ignore]
            produce = ProduceRequest(acks=7).SerializeToString()
            for name in ("ProduceStream", "Produce"):
                call: Any = channel.stream_stream(f"/klamm.v1.Broker/{name}")(metadata=metadata)
                await call.write(produce)
                assert await call.code() is not grpc.StatusCode.OK
        await soon(lambda: requests() <= before)

    def requests() -> set[int]:
        return {id(each) for each in gc.get_objects() if type(each) is ProduceRequest}

    gc.collect()
    before = requests()  # those of other tests
    gc.disable()
    try:
        run(tmp_path, SASL, test)
    finally:
        gc.enable()


@pytest.mark.buffers("gRPC logins")
def test_one_address_cannot_keep_others_from_logging_in() -> None:
    async def main(_: VirtualLoop) -> None:
        security = ListenerSecurity(sasl=SaslConfig(MECHANISMS, failure_delay_ms=5_000))
        login = GrpcLogins(security, MetadataImage.empty, FakeClock(), cast(Any, None))

        async def guess(host: str) -> str:
            with pytest.raises(PermissionError) as refused:
                await login.log_in(cast(Any, UnauthenticatedCall(host, LoginMessage("SCRAM-SHA-512", b"guess"))))
            return str(refused.value)

        *many, other = await asyncio.gather(*map(guess, ["10.0.0.1"] * logins.LOGINS_MAX + ["10.0.0.2"]))
        assert Counter(many)["UNAUTHENTICATED"] == logins.LOGINS_PER_HOST_MAX
        assert other == "UNAUTHENTICATED", "its message was looked at"
        *many, other = await asyncio.gather(*map(guess, [f"10.0.1.{each}" for each in range(6)] * 100 + ["10.0.0.2"]))
        assert Counter(many)["UNAUTHENTICATED"] == logins.LOGINS_MAX
        assert other == "UNAUTHENTICATED", "even when several addresses have taken all places"
        assert not login._under_way

    run_virtual(main)


def test_logins_that_are_never_finished_keep_nobody_waiting_and_are_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    """Not even others of the same address, which may be that of a whole company."""
    monkeypatch.setattr(logins, "EXCHANGES_MAX", 2 * logins.LOGINS_PER_HOST_MAX)

    async def main(loop: VirtualLoop) -> None:
        login = GrpcLogins(SASL, MetadataImage.empty, FakeClock(), cast(Any, None))

        async def begin() -> str:
            first = LoginMessage("SCRAM-SHA-512", ScramLogin("SCRAM-SHA-512", "ann", "guessed").first())
            return (await login.log_in(cast(Any, UnauthenticatedCall("10.0.0.1", first)))).exchange_id

        async def finish(exchange_id: str) -> str:
            with pytest.raises(PermissionError) as refused:
                await login.log_in(cast(Any, UnauthenticatedCall("10.0.0.1", LoginMessage("", b"guess", exchange_id))))
            return str(refused.value)

        began_s = loop.time()
        begun = [await begin() for _ in range(logins.EXCHANGES_MAX + 1)]
        assert loop.time() == began_s and len(login._begun) == logins.EXCHANGES_MAX
        assert await finish(begun[0]) == "UNAVAILABLE", "the oldest was evicted"
        assert [await finish(begun[1]) for _ in range(2)] == ["UNAUTHENTICATED", "UNAVAILABLE"], "one guess for each"
        await asyncio.sleep(logins.LOGIN_SECONDS_MAX)
        assert await finish(begun[2]) == "UNAVAILABLE"
        assert not login._begun

    run_virtual(main)


def test_a_broker_with_too_many_calls_is_asked_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """gRPC has the same status for that as for a message that is too large, after which a producer gives up."""
    monkeypatch.setattr(channels, "CLIENT_CALLS_MAX", 1)

    async def test(served: Served) -> None:
        async with client_channel(served.address) as channel:
            stub: Any = BrokerStub(channel)  # type: ignore[no-untyped-call,unused-ignore]
            stream = stub.ProduceStream()
            await stream.write(ProduceRequest(acks=1))
            await stream.read()
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await stub.DescribeCluster(DescribeClusterRequest(), timeout=1)
            assert isinstance(translate(refused.value), NetworkError)
            stream.cancel()

    run(tmp_path, ListenerSecurity(), test)


@pytest.mark.hole("5-unlimited-calls")
@pytest.mark.buffers("grpc_calls")
def test_a_user_has_only_so_many_calls_at_a_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each takes memory, even if the user has no permission to anything."""
    monkeypatch.setattr(client_memory, "CALLS_MAX", 4)

    async def test(served: Served) -> None:
        async with client_channel(served.address) as channel:
            stub: Any = BrokerStub(channel)  # type: ignore[no-untyped-call,unused-ignore]
            metadata = await token_of(stub)
            streams = [stub.ProduceStream(metadata=metadata) for _ in range(2)]
            for stream in streams:
                await stream.write(ProduceRequest(acks=1))
                await stream.read()
            code, details = await refusal(stub.ProduceStream(metadata=metadata).read())
            assert code is grpc.StatusCode.UNAVAILABLE and f"calls of User:{USER}" in details
            served.set_password(PASSWORD, user="eve")
            async with client_channel(served.address, ("grpc.use_local_subchannel_pool", 1)) as own:
                other: Any = BrokerStub(own)  # type: ignore[no-untyped-call,unused-ignore]
                token = await token_of(other, "eve")
                await soon(lambda: served.memory.calls.total == 2)
                await other.DescribeCluster(DescribeClusterRequest(), metadata=token)
            streams[0].cancel()
            await soon(lambda: served.memory.calls.total == 1)
            await stub.DescribeCluster(DescribeClusterRequest(), metadata=metadata)

    run(tmp_path, SASL, test)


@pytest.mark.parametrize("method", ["Login", "DescribeCluster"])
def test_a_call_counts_until_its_client_has_taken_the_response(
    method: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """gRPC holds the call until then. If it did not count, one client could use up the calls of all."""
    if method == "Login":
        monkeypatch.setattr(login_guard, "UNAUTHENTICATED_CALLS_MAX", 2)
    else:
        monkeypatch.setattr(client_memory, "CALLS_MAX", 4)
    first = LoginMessage("SCRAM-SHA-512", ScramLogin("SCRAM-SHA-512", "ann", "guessed").first())

    async def test(served: Served) -> None:
        async with client_channel(served.address) as channel:
            token = await token_of(BrokerStub(channel))  # type: ignore[no-untyped-call,unused-ignore]
            await soon(lambda: not served.guard._calls and not served.memory.calls.total)
            path, metadata = f"/klamm.v1.Broker/{method}", first.metadata() + token
            await channel.unary_unary("/klamm.v1.Broker/DescribeCluster")(b"", metadata=token)  # shows its user
            await soon(lambda: not served.memory.calls.total)
            async with http2_connection(served.address, window_bytes=0) as slow:
                for _ in range(2):
                    await slow.call(path, metadata)
                code, _ = await refusal(channel.unary_unary(path)(b"", metadata=metadata, timeout=20))
                assert code is grpc.StatusCode.UNAVAILABLE
            await soon(lambda: not served.guard._calls and not served.memory.calls.total)

    run(tmp_path, SASL, test)


async def test_unauthenticated_clients_may_ask_for_health_but_not_watch_it() -> None:
    server = broker_server(LoginGuard(GrpcLogins(SASL, MetadataImage.empty, FakeClock(), cast(Any, None))))
    add_standard_services(server, ()).set_serving(True)
    port = open_port(server, "127.0.0.1:0")
    await server.start()
    try:
        async with client_channel(f"127.0.0.1:{port}") as channel, asyncio.timeout(20):
            check: Any = channel.unary_unary("/grpc.health.v1.Health/Check")
            assert await check(b"") == b"\x08\x01"  # SERVING
            unread: Any = channel.stream_unary("/grpc.health.v1.Health/Check")
            assert await unread() == b"\x08\x01", "it must not wait for a request, which could be large"
            watch: Any = channel.unary_stream("/grpc.health.v1.Health/Watch")
            assert await watch(b"").code() is grpc.StatusCode.UNAVAILABLE
    finally:
        await server.stop(0)
