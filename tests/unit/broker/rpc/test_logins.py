"""Klamm's own clients log in over gRPC, with TLS: the real SDK against the real service of one broker."""

from __future__ import annotations

import asyncio
import gc
import ssl
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import grpc
import pytest
from harness.fake_clock import FakeClock
from harness.http2_connection import http2_connection
from harness.identity_provider import IdentityProvider, unreachable
from harness.kafka_listener import OneBroker, one_broker, run_as_a_broker_does, soon
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.listeners import ListenerSecurity
from klamm.broker.replication.partition_request import LATEST_TIMESTAMP
from klamm.broker.rpc import login_guard, logins, throttling
from klamm.broker.rpc.login_guard import LoginGuard
from klamm.broker.rpc.logins import GrpcLogins
from klamm.broker.rpc.service import BrokerService
from klamm.broker.security.client_quotas import ClientQuotas
from klamm.broker.security.login_token import LoginTokens
from klamm.broker.security.principal_rules import parse_principal_rules
from klamm.broker.security.sasl.config import OAuthConfig, SaslConfig
from klamm.broker.security.sasl.exchange import LoginError
from klamm.broker.security.sasl.key_set import KeySet
from klamm.broker.transactions.producer_session import Liveness, ProducerSession
from klamm.client import AsyncConsumer
from klamm.client.admin import AsyncAdmin
from klamm.client.consumer import Consumer
from klamm.client.network import login as client_login
from klamm.client.network.login import ClientLogin
from klamm.client.network.scram import ScramLogin
from klamm.client.network.transport import translate
from klamm.client.produce.produce_stream import ProduceStream
from klamm.client.producer import AsyncProducer, Producer
from klamm.cluster.image import MetadataImage
from klamm.cluster.process.standard_services import add_standard_services
from klamm.cluster.process.tls_keys import TlsConfig
from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism
from klamm.proto import channels
from klamm.proto.broker_pb2 import (
    DescribeClusterRequest,
    InitProducerIdRequest,
    LoginRequest,
    ProduceRequest,
    ProduceResponse,
    ProducerHeartbeat,
)
from klamm.proto.broker_pb2_grpc import BrokerStub, add_BrokerServicer_to_server
from klamm.proto.channels import broker_server, client_channel, open_port
from klamm.proto.command_pb2 import AlterScramCredentialsCommand, Command, CommandResponse
from klamm.proto.errors import ErrorCode, NetworkError, RequestTimedOutError, SaslAuthenticationFailedError
from klamm.proto.identifiers import TopicPartition
from klamm.proto.login_metadata import LoginMessage
from klamm.proto.tls.authority import CertificateAuthority
from klamm.proto.tls.certificates import TlsFiles

USER, PASSWORD = "ann,=", "secret"
MECHANISMS = ("SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN")
SASL = ListenerSecurity(sasl=SaslConfig(MECHANISMS, failure_delay_ms=1))
GUESS = LoginMessage("PLAIN", b"\0ann\0guessed")


class Served:
    """The gRPC service of one broker, and whose calls have arrived."""

    def __init__(self, broker: OneBroker, port: int, seen: list[str], guard: LoginGuard, expelled: list[str]) -> None:
        self.expelled = expelled
        self.guard = guard
        self.broker = broker
        self.address = f"localhost:{port}"
        self.seen = seen

    def set_password(self, password: str | None, user: str = USER, salt: bytes = b"salt") -> None:
        """None removes the user."""
        for mechanism in ScramMechanism:
            message = ScramCredential.of_password(user, mechanism, password or "", salt).to_message()
            change = {"deletions" if password is None else "upsertions": [message]}
            applied = self.broker.cluster.run(alter_scram_credentials=AlterScramCredentialsCommand(**change))
            assert [each.error_code for each in applied.response.alter_scram_credentials.users] == [0]


@asynccontextmanager
async def serving(folder: Path, security: ListenerSecurity, password: str | None = PASSWORD) -> AsyncIterator[Served]:
    seen: list[str] = []
    async with one_broker(folder) as (broker, _):
        context = broker.context
        login = GrpcLogins(security, lambda: broker.cluster.image, context.clock, context.admin.submit)
        client_of = login.client
        login.client = lambda call: seen.append((client := client_of(call)).principal) or client  # type: ignore
        service = BrokerService(
            context.admin,
            broker.replica_manager,
            context.producer_ids,
            broker.groups,
            broker.transactions.coordinator,
            broker.transactions.writer,
            context.authorizer,
            context.quotas,
            login,
        )
        expelled: list[str] = []
        guard = LoginGuard(login, expelled.append)
        server = broker_server(guard)
        add_BrokerServicer_to_server(service, server)
        tls = security.tls
        certificates = None if tls is None else tls.open()
        require_client = tls is not None and tls.client_auth is not ssl.CERT_NONE
        port = open_port(server, "127.0.0.1:0", certificates, require_client=require_client)
        broker.cluster.register(1, port=port)
        broker.cluster.unfence(1)
        await server.start()
        served = Served(broker, port, seen, guard, expelled)
        if password is not None:
            served.set_password(password)
        await broker.create_topic("t")
        try:
            yield served
        finally:
            await service.shutdown()
            await server.stop(0)


def run(
    folder: Path,
    security: ListenerSecurity,
    test: Callable[[Served], Coroutine[Any, Any, None]],
    password: str | None = PASSWORD,
) -> None:
    """Without a password, the cluster has no user."""

    async def main() -> None:
        async with serving(folder, security, password) as served:
            await test(served)

    run_as_a_broker_does(main())


def login_of(
    mechanism: str | None = None, password: str = PASSWORD, protocol: str = "SASL_PLAINTEXT"
) -> dict[str, Any]:
    return {
        "security_protocol": protocol,
        "sasl_mechanism": mechanism,
        "sasl_plain_username": USER,
        "sasl_plain_password": password,
    }


def produce_and_read(address: str, **security: Any) -> None:
    with Producer(bootstrap_servers=address, **security) as producer:
        producer.send("t", b"1").get(timeout=20)
    options = {"auto_offset_reset": "earliest", "consumer_timeout_ms": 20_000}
    with Consumer("t", bootstrap_servers=address, **options, **security) as consumer:
        assert next(consumer).value == b"1"


@pytest.mark.parametrize("mechanism", MECHANISMS)
def test_the_sdk_logs_in_and_all_its_calls_have_a_user(mechanism: str, tmp_path: Path) -> None:
    async def test(served: Served) -> None:
        await asyncio.to_thread(produce_and_read, served.address, **login_of(mechanism))
        assert set(served.seen) == {f"User:{USER}"}

    run(tmp_path, SASL, test)


def test_users_of_an_identity_provider_have_no_password(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    provider = IdentityProvider()
    monkeypatch.setattr(KeySet.__init__, "__defaults__", (lambda _: provider.key_set, time.monotonic))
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


@pytest.mark.parametrize("down", ["controllers", "provider"])
def test_a_first_login_that_cannot_be_finished_is_not_taken_for_a_wrong_one(
    down: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The controllers create the secret that tokens are signed with. Clients give up if their token is wrong."""
    provider = IdentityProvider()
    read = unreachable if down == "provider" else lambda _: provider.key_set
    monkeypatch.setattr(KeySet.__init__, "__defaults__", (read, time.monotonic))
    security = ListenerSecurity(sasl=SaslConfig(("OAUTHBEARER",), oauth=OAuthConfig("https://login.example.org")))

    async def submit(_: Command, __: int) -> CommandResponse:
        return CommandResponse(error_code=ErrorCode.REQUEST_TIMED_OUT, error_message="no response")

    async def main() -> None:
        login = GrpcLogins(security, MetadataImage.empty, FakeClock(), submit)
        message = LoginMessage("OAUTHBEARER", f"n,,\1auth=Bearer {provider.token('bob')}\1\1".encode())
        with pytest.raises(PermissionError, match="UNAVAILABLE"):
            await login.log_in(cast(Any, Stranger("10.0.0.1", message)))

    asyncio.run(main())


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
    run(tmp_path / "1", ListenerSecurity(TlsConfig(files), SASL.sasl), with_password)
    rules = parse_principal_rules("RULE:CN=(.*)/$1/")
    run(tmp_path / "2", ListenerSecurity(TlsConfig(files, ssl.CERT_REQUIRED), None, rules), with_certificate)


def test_a_wrong_password_is_told_as_such(tmp_path: Path) -> None:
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


async def refusal(call: Any) -> tuple[grpc.StatusCode, str]:
    with pytest.raises(grpc.aio.AioRpcError) as refused:
        async with asyncio.timeout(30):
            await call
    return refused.value.code(), refused.value.details() or ""


async def token_of(stub: Any, user: str = USER) -> tuple[tuple[str, str], ...]:
    response = await stub.Login(
        LoginRequest(), metadata=LoginMessage("PLAIN", f"\0{user}\0{PASSWORD}".encode()).metadata()
    )
    return (("authorization", f"Bearer {response.token}"),)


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


def test_a_login_that_ends_while_a_response_is_sent_does_not_break_the_sending() -> None:
    """gRPC tells the client nothing if its own work is cancelled: the client would wait for the rest of the stream."""
    ended = "the login has ended"

    class Ends(Exception):
        pass

    async def admit(*_: Any, **__: Any) -> tuple[str, float]:
        return USER, 60.0

    async def abort(_: Any, message: str, *__: Any) -> None:
        raise Ends(message)

    async def numbers(*_: Any) -> AsyncIterator[int]:
        for number in range(3):
            yield number

    async def main(_: VirtualLoop) -> None:
        logins: Any = SimpleNamespace(admit=admit, watch=lambda _: lambda: False)
        call: Any = SimpleNamespace(abort=abort, add_done_callback=lambda _: None)
        responses = LoginGuard(logins)._stream(numbers, is_single=False)(None, call)
        assert await anext(responses) == 0
        await asyncio.sleep(100)  # gRPC sends it to a slow client
        with pytest.raises(Ends, match=ended):
            await anext(responses)

    run_virtual(main)


def test_what_was_read_before_a_login_ends_is_answered_after_it() -> None:
    """A record that is written and not acked would be written again, or be reported as lost."""

    async def admit(*_: Any, **__: Any) -> tuple[str, float]:
        return USER, 60.0

    async def serve(requests: AsyncIterator[str], _: Any) -> AsyncIterator[str]:
        async for request in requests:
            await asyncio.sleep(61)
            yield request

    async def ask() -> AsyncIterator[str]:
        yield "before"
        yield "after"

    async def main(_: VirtualLoop) -> None:
        logins: Any = SimpleNamespace(admit=admit, watch=lambda _: lambda: False)
        call: Any = Stranger("10.0.0.1")
        responses = LoginGuard(logins)._stream(serve, is_single=False)(ask(), call)
        assert await anext(responses) == "before"
        with pytest.raises(PermissionError, match="UNAVAILABLE"):
            await anext(responses)

    run_virtual(main)


def test_a_call_whose_login_ends_before_its_request_has_come_is_told_to_log_in() -> None:
    """It must not look like a fault of the broker, with a traceback in the log."""
    has_ended = False

    class ToldToLogIn(Exception):
        pass

    async def admit(*_: Any, **__: Any) -> tuple[str, float]:
        if has_ended:
            raise ToldToLogIn
        return USER, 60.0

    async def read() -> DescribeClusterRequest:
        nonlocal has_ended
        has_ended = True
        return DescribeClusterRequest()

    async def describe(*_: Any) -> None:
        raise LoginError("the login has expired")

    logins: Any = SimpleNamespace(admit=admit, watch=lambda _: lambda: False)
    call: Any = SimpleNamespace(read=read, add_done_callback=lambda _: None)
    with pytest.raises(ToldToLogIn):
        asyncio.run(cast(Any, LoginGuard(logins)._call(describe, is_single=True)(None, call)))


def test_so_is_a_stream_whose_login_ends_before_it_is_served() -> None:
    async def admit(*_: Any, **__: Any) -> tuple[str, float]:
        return USER, 60.0

    async def serve(*_: Any) -> AsyncIterator[str]:
        raise LoginError("the login has expired")
        yield

    async def main(_: VirtualLoop) -> None:
        logins: Any = SimpleNamespace(admit=admit, watch=lambda _: lambda: False)
        with pytest.raises(PermissionError, match="UNAVAILABLE"):
            await anext(LoginGuard(logins)._stream(serve, is_single=False)(None, cast(Any, Stranger("10.0.0.1"))))

    run_virtual(main)


def test_an_idle_stream_ends_at_once_with_its_login() -> None:
    """Otherwise the next record would be sent in vain, and a producer without retries would lose it."""

    async def admit(*_: Any, **__: Any) -> tuple[str, float]:
        return USER, 60.0

    async def serve(requests: AsyncIterator[str], _: Any) -> AsyncIterator[str]:
        async for request in requests:
            yield request

    async def ask() -> AsyncIterator[str]:
        yield "first"
        await asyncio.Event().wait()

    async def main(_: VirtualLoop) -> None:
        logins: Any = SimpleNamespace(admit=admit, watch=lambda _: lambda: False)
        call: Any = Stranger("10.0.0.1")
        responses = LoginGuard(logins)._stream(serve, is_single=False)(ask(), call)
        assert await anext(responses) == "first"
        async with asyncio.timeout(61):
            with pytest.raises(PermissionError, match="UNAVAILABLE"):
                await anext(responses)

    run_virtual(main)


def test_a_stream_ends_with_its_login_and_producers_do_not_notice(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    issued: list[str] = []
    issue = LoginTokens.issue

    def counted(tokens: LoginTokens, user: str, expires_ms: int, **options: Any) -> str:
        issued.append(issue(tokens, user, expires_ms, **options))
        return issued[-1]

    def produce(address: str) -> None:
        with Producer(bootstrap_servers=address, metadata_max_age_ms=100, **login_of()) as producer:
            while len(issued) < 3:  # a client logs in for the third time after its first login has ended
                producer.send("t", b"1").get(timeout=20)
                time.sleep(0.05)
            producer.send("t", b"1").get(timeout=20)

    async def test(served: Served) -> None:
        await asyncio.to_thread(produce, served.address)

    monkeypatch.setattr(LoginTokens, "issue", counted)
    monkeypatch.setattr(logins, "LIFETIME_MS_MAX", 1_000)
    run(tmp_path, SASL, test)


@pytest.mark.parametrize(("acks", "is_rare"), [(0, False), (1, False), (0, True)])
def test_a_producer_that_never_retries_loses_nothing_when_its_login_ends(
    acks: int, is_rare: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It logs in again before, and moves to a new stream. A rare one sends only after its login has ended."""
    ends_ms: list[int] = []
    issue = LoginTokens.issue

    def noted(tokens: LoginTokens, user: str, expires_ms: int, **options: Any) -> str:
        ends_ms.append(expires_ms)
        return issue(tokens, user, expires_ms, **options)

    async def test(served: Served) -> None:
        settings = {"bootstrap_servers": served.address, **login_of("PLAIN")}
        sent = 0
        async with AsyncProducer(acks=acks, retries=0, linger_ms=0, **settings) as producer:
            await producer.partitions_for("t")
            if is_rare:
                await soon(lambda: served.broker.context.clock.wall_ms() > ends_ms[-1])
            while not sent or len(ends_ms) < (2 if is_rare else 3):
                await producer.send_and_wait("t", b"%d" % sent)
                await producer.flush()
                sent += 1
        end = await served.broker.replica_manager.list_offset(TopicPartition("t", 0), LATEST_TIMESTAMP, None)
        assert end.offset == sent

    monkeypatch.setattr(LoginTokens, "issue", noted)
    monkeypatch.setattr(logins, "LIFETIME_MS_MAX", 3_000)
    monkeypatch.setattr(client_login, "_RENEWED_AFTER", 0.1)  # leaves time to spare on a busy machine
    run(tmp_path, SASL, test)


@pytest.mark.parametrize("acks", [0, 1])
@pytest.mark.parametrize("has_stream", [False, True])
def test_nor_does_it_lose_anything_when_its_password_is_set_again(acks: int, has_stream: bool, tmp_path: Path) -> None:
    """That ends its login at once, which only the broker knows. What was not read is sent again, in order."""

    async def test(served: Served) -> None:
        settings = {"bootstrap_servers": served.address, **login_of("PLAIN")}
        values = [b"%d" % number for number in range(12)]
        async with AsyncProducer(acks=acks, retries=0, linger_ms=0, batch_size=1, **settings) as producer:
            await producer.partitions_for("t")
            for number in range(0, len(values), 4):
                if number or not has_stream:
                    served.set_password(PASSWORD, salt=values[number])
                await asyncio.gather(*[await producer.send("t", value) for value in values[number : number + 4]])
                await producer.flush()
        end = await served.broker.replica_manager.list_offset(TopicPartition("t", 0), LATEST_TIMESTAMP, None)
        assert end.offset == len(values)
        async with AsyncConsumer("t", auto_offset_reset="earliest", **settings) as consumer:
            assert [(await consumer.getone()).value for _ in values] == values

    run(tmp_path, SASL, test)


@pytest.mark.parametrize("moment", ["during the next login", "before the next stream", "provider fails"])
def test_nor_when_its_next_login_is_disturbed(moment: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A password is set for one mechanism after the other, so its second change meets the login after the first."""

    async def test(served: Served) -> None:
        owner, name = (ProduceStream, "_open") if moment == "before the next stream" else (ClientLogin, "_ask")
        usual, calls = getattr(owner, name), []

        def disturbed(*arguments: Any) -> Any:
            calls.append(name)
            if len(calls) == (2 if moment == "during the next login" else 1):
                if moment == "provider fails":
                    raise SaslAuthenticationFailedError("sasl_oauth_token_provider has no token")
                served.set_password(PASSWORD, salt=b"second")
            return usual(*arguments)

        settings = {"bootstrap_servers": served.address, **login_of()}
        async with AsyncProducer(acks=1, retries=0, linger_ms=0, **settings) as producer:
            await producer.send_and_wait("t", b"0")
            monkeypatch.setattr(owner, name, disturbed)
            served.set_password(PASSWORD, salt=b"first")
            assert (await producer.send_and_wait("t", b"1")).offset == 1
            assert len(calls) >= 2

    run(tmp_path, SASL, test)


def test_nor_when_a_quota_holds_its_request_back_for_longer_than_the_login(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test(served: Served) -> None:
        async def held_once(*_: Any) -> None:
            monkeypatch.setattr(ClientQuotas, "admit_produce", admit_produce)
            served.set_password(PASSWORD, salt=b"again")
            await asyncio.Event().wait()

        admit_produce = ClientQuotas.admit_produce
        monkeypatch.setattr(ClientQuotas, "are_set", True)
        monkeypatch.setattr(ClientQuotas, "admit_produce", held_once)
        async with AsyncProducer(acks=1, retries=0, bootstrap_servers=served.address, **login_of()) as producer:
            assert (await producer.send_and_wait("t", b"0")).offset == 0

    monkeypatch.setattr(throttling, "_AFTER_LOGIN_SECONDS_MAX", 0.0)
    run(tmp_path, SASL, test)


@pytest.mark.parametrize("held_by", ["a request that never comes", "a stream that is silent"])
def test_the_connection_of_a_call_that_outlives_its_password_is_closed(held_by: str, tmp_path: Path) -> None:
    """Otherwise whoever once had the password could keep all calls of the user busy."""

    async def test(served: Served) -> None:
        async with client_channel(served.address) as channel:
            stub: Any = BrokerStub(channel)  # type: ignore[no-untyped-call,unused-ignore]
            single = channel.stream_unary("/klamm.v1.Broker/DescribeCluster")
            call = (single if "request" in held_by else stub.ProduceStream)(metadata=await token_of(stub))
            await soon(lambda: f"User:{USER}" in served.guard._calls)
            late_s = asyncio.get_running_loop().time() + 2 * login_guard.OVERDUE_SECONDS
            served.guard._look_for_overdue(late_s)
            served.set_password("another")
            served.guard._look_for_overdue(late_s)
            assert not served.expelled, "the client has some time to end the call itself"
            served.guard._look_for_overdue(late_s + login_guard.OVERDUE_SECONDS)
            assert len(served.expelled) == 1 and served.expelled[0].startswith("ipv4:127.0.0.1:")
            call.cancel()

    run(tmp_path, SASL, test)


@pytest.mark.parametrize("is_served", [False, True], ids=["its response is not taken", "it is still being served"])
def test_a_call_is_overdue_after_its_login_unless_the_broker_is_at_work_on_it(is_served: bool) -> None:
    """A member may wait minutes for the others of its group."""

    async def admit(*_: Any, **__: Any) -> tuple[str, float]:
        return USER, 60.0

    async def read() -> DescribeClusterRequest:
        return DescribeClusterRequest()

    async def serve(*_: Any) -> None:
        await asyncio.sleep(1_000 if is_served else 0)

    async def main(_: VirtualLoop) -> None:
        expelled: list[str] = []
        call: Any = Stranger("10.0.0.1")
        call.read = read
        guard = LoginGuard(cast(Any, SimpleNamespace(admit=admit, watch=lambda _: lambda: False)), expelled.append)
        serving = asyncio.ensure_future(guard._call(serve, is_single=True)(None, call))
        await asyncio.sleep(60 + login_guard.OVERDUE_SECONDS - 1)
        assert not expelled
        await asyncio.sleep(60)
        assert set(expelled) == (set() if is_served else {call.peer()})
        await serving

    run_virtual(main)


def test_a_stream_ends_when_its_user_is_removed(tmp_path: Path) -> None:
    """Otherwise it could go on writing for an hour."""

    async def test(served: Served) -> None:
        async with client_channel(served.address) as channel:
            stub: Any = BrokerStub(channel)  # type: ignore[no-untyped-call,unused-ignore]
            metadata = await token_of(stub)
            call = stub.ProduceStream(metadata=metadata)
            for number in range(2):  # other users may change
                await call.write(ProduceRequest(request_id=number, acks=1))
                assert (await call.read()).request_id == number
                served.set_password(PASSWORD, user="eve")
            served.set_password(None)
            await call.write(ProduceRequest(request_id=2, acks=1))
            assert await call.read() == ProduceResponse(login_has_ended=True)
            assert (await refusal(call.read()))[0] is grpc.StatusCode.UNAVAILABLE

    run(tmp_path, SASL, test)


@pytest.mark.parametrize("why", ["the user is removed", "its time is over"])
def test_the_session_of_a_producer_ends_with_its_login_and_aborts_nothing(
    why: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise whoever once had the password could keep all calls of a user busy for ever."""
    connected: list[ProducerSession] = []
    aborts_at: list[int | None] = []
    connect, disconnect = Liveness.connected, Liveness.disconnected

    def note_connected(liveness: Liveness, session: ProducerSession) -> None:
        connect(liveness, session)
        connected.append(session)

    def note_disconnected(liveness: Liveness, session: ProducerSession, now_ms: int) -> None:
        disconnect(liveness, session, now_ms)
        aborts_at.append(liveness.ends_ms(opened_ms=0, grace_ms=0))

    async def test(served: Served) -> None:
        async with client_channel(served.address) as channel:
            stub: Any = BrokerStub(channel)  # type: ignore[no-untyped-call,unused-ignore]
            heartbeat = await heartbeat_of_a_new_producer(served, stub)
            if why == "its time is over":
                monkeypatch.setattr(logins, "LIFETIME_MS_MAX", 1_000)
            call = stub.HoldProducerSession(metadata=await token_of(stub), timeout=20)
            await call.write(heartbeat)
            await soon(lambda: connected)
            if why == "the user is removed":
                served.set_password(None)
                await call.write(heartbeat)
            assert await refusal(call) == (grpc.StatusCode.UNAVAILABLE, "the login has ended: log in again")
            assert aborts_at == [None]

    monkeypatch.setattr(Liveness, "connected", note_connected)
    monkeypatch.setattr(Liveness, "disconnected", note_disconnected)
    run(tmp_path, SASL, test)


async def heartbeat_of_a_new_producer(served: Served, stub: Any) -> ProducerHeartbeat:
    request = InitProducerIdRequest(
        transactional_id="a", transaction_timeout_ms=60_000, producer_id=-1, producer_epoch=-1
    )
    metadata = await token_of(stub)
    async with asyncio.timeout(20):
        while (producer := await stub.InitProducerId(request, metadata=metadata)).error_code:
            await served.broker.transactions.coordinator.find("a")  # creates the coordinators' topic
            await served.broker.replay()
    return ProducerHeartbeat(
        transactional_id="a", producer_id=producer.producer_id, producer_epoch=producer.producer_epoch
    )


@pytest.mark.parametrize("method", ["DescribeCluster", "Login"])
def test_nothing_is_read_from_a_stranger(method: str, tmp_path: Path) -> None:
    async def test(served: Served) -> None:
        async with client_channel(served.address) as channel:
            # A call with a single request, which begins without it: the answer comes all the same.
            call: Any = channel.stream_unary(f"/klamm.v1.Broker/{method}")(metadata=GUESS.metadata())
            status = asyncio.ensure_future(call.code())
            done, _ = await asyncio.wait({status}, timeout=20)
            call.cancel()
            assert done and status.result() is grpc.StatusCode.UNAUTHENTICATED

    run(tmp_path, SASL, test)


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


class Stranger:
    """gRPC's context of a call from an address."""

    def __init__(self, host: str, message: LoginMessage = GUESS) -> None:
        self._host = host
        self.invocation_metadata = message.metadata
        self.done_callbacks: list[Callable[[Any], None]] = []
        self.add_done_callback = self.done_callbacks.append

    def peer(self) -> str:
        return f"ipv4:{self._host}:5000"

    async def abort(self, status: grpc.StatusCode, *_: Any) -> None:
        raise PermissionError(status.name)


def test_one_address_cannot_keep_others_from_logging_in() -> None:
    async def main(_: VirtualLoop) -> None:
        security = ListenerSecurity(sasl=SaslConfig(MECHANISMS, failure_delay_ms=5_000))
        login = GrpcLogins(security, MetadataImage.empty, FakeClock(), cast(Any, None))

        async def guess(host: str) -> str:
            with pytest.raises(PermissionError) as refused:
                await login.log_in(cast(Any, Stranger(host, LoginMessage("SCRAM-SHA-512", b"guess"))))
            return str(refused.value)

        *many, other = await asyncio.gather(*map(guess, ["10.0.0.1"] * logins.LOGINS_MAX + ["10.0.0.2"]))
        assert Counter(many)["UNAUTHENTICATED"] == logins.LOGINS_PER_HOST_MAX
        assert other == "UNAUTHENTICATED", "its message was looked at"
        assert not login._under_way

    run_virtual(main)


def test_logins_that_are_never_finished_keep_nobody_waiting_and_are_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    """Not even others of the same address, which may be that of a whole company."""
    monkeypatch.setattr(logins, "EXCHANGES_MAX", 2 * logins.LOGINS_PER_HOST_MAX)

    async def main(loop: VirtualLoop) -> None:
        login = GrpcLogins(SASL, MetadataImage.empty, FakeClock(), cast(Any, None))

        async def begin() -> str:
            first = LoginMessage("SCRAM-SHA-512", ScramLogin("SCRAM-SHA-512", "ann", "guessed").first())
            return (await login.log_in(cast(Any, Stranger("10.0.0.1", first)))).exchange_id

        async def finish(exchange_id: str) -> str:
            with pytest.raises(PermissionError) as refused:
                await login.log_in(cast(Any, Stranger("10.0.0.1", LoginMessage("", b"guess", exchange_id))))
            return str(refused.value)

        began_s = loop.time()
        begun = [await begin() for _ in range(logins.EXCHANGES_MAX + 1)]
        assert loop.time() == began_s and len(login._begun) == logins.EXCHANGES_MAX
        assert await finish(begun[0]) == "UNAVAILABLE", "the oldest has made room"
        assert [await finish(begun[1]) for _ in range(2)] == ["UNAUTHENTICATED", "UNAVAILABLE"], "one guess for each"
        await asyncio.sleep(logins.LOGIN_SECONDS_MAX)
        assert await finish(begun[2]) == "UNAVAILABLE"
        assert not login._begun

    run_virtual(main)


def test_a_client_from_before_logins_in_metadata_is_told_to_upgrade(tmp_path: Path) -> None:
    async def test(served: Served) -> None:
        async with client_channel(served.address) as channel:
            call: Any = channel.stream_stream("/klamm.v1.Broker/Login")()
            assert "upgrade it" in (await refusal(call.read()))[1]

    run(tmp_path, SASL, test)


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
                await stub.DescribeCluster(DescribeClusterRequest(), timeout=1)  # grpcio 1.60 lets it wait
            assert isinstance(translate(refused.value), NetworkError | RequestTimedOutError)
            stream.cancel()

    run(tmp_path, ListenerSecurity(), test)


def test_a_user_has_only_so_many_calls_at_a_time(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each takes memory, even if the user has no right to anything."""
    monkeypatch.setattr(login_guard, "CALLS_PER_USER_MAX", 2)

    async def test(served: Served) -> None:
        async with client_channel(served.address) as channel:
            stub: Any = BrokerStub(channel)  # type: ignore[no-untyped-call,unused-ignore]
            metadata = await token_of(stub)
            streams = [stub.ProduceStream(metadata=metadata) for _ in range(2)]
            for stream in streams:
                await stream.write(ProduceRequest(acks=1))
                await stream.read()
            code, details = await refusal(stub.ProduceStream(metadata=metadata).read())
            assert code is grpc.StatusCode.UNAVAILABLE and f"2 calls of User:{USER}" in details
            served.set_password(PASSWORD, user="eve")
            await stub.DescribeCluster(DescribeClusterRequest(), metadata=await token_of(stub, "eve"))
            streams[0].cancel()
            await soon(lambda: served.guard._calls == {f"User:{USER}": 1})
            await stub.DescribeCluster(DescribeClusterRequest(), metadata=metadata)

    run(tmp_path, SASL, test)


@pytest.mark.parametrize("method", ["Login", "DescribeCluster"])
def test_a_call_counts_until_its_client_has_taken_the_response(
    method: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """gRPC holds the call until then. If it did not count, one client could use up the calls of all."""
    monkeypatch.setattr(login_guard, "CALLS_PER_USER_MAX", 2)
    monkeypatch.setattr(login_guard, "CALLS_PER_STRANGER_MAX", 2)
    first = LoginMessage("SCRAM-SHA-512", ScramLogin("SCRAM-SHA-512", "ann", "guessed").first())

    async def test(served: Served) -> None:
        async with client_channel(served.address) as channel:
            token = await token_of(BrokerStub(channel))  # type: ignore[no-untyped-call,unused-ignore]
            await soon(lambda: not served.guard._calls)
            path, metadata = f"/klamm.v1.Broker/{method}", first.metadata() + token
            async with http2_connection(served.address, window_bytes=0) as slow:
                for _ in range(2):
                    await slow.call(path, metadata)
                code, _ = await refusal(channel.unary_unary(path)(b"", metadata=metadata, timeout=20))
                assert code is grpc.StatusCode.UNAVAILABLE
            await soon(lambda: not served.guard._calls)

    run(tmp_path, SASL, test)


def test_strangers_may_ask_for_health_but_not_watch_it() -> None:
    async def main() -> None:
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

    asyncio.run(main())
