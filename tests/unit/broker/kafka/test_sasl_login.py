"""Logins over real sockets: what unauthenticated clients get, and what a login changes."""

import asyncio
import logging
import struct
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import replace
from random import Random
from typing import Any

import pytest
from harness.identity_provider import IdentityProvider, unreachable
from harness.kafka_client import KafkaClient, decode_response, encode, encode_header, request
from harness.kafka_handlers import Handlers
from harness.kafka_listener import HOST, Serving, handlers, run_as_a_broker_does, serving, soon
from harness.kafka_messages import hostile
from harness.metadata_cluster import MetadataCluster
from kafka.net.sasl.scram import ScramClient
from klamm.broker.kafka import sasl_login, unauthenticated_limits
from klamm.broker.kafka.connection import Connection
from klamm.broker.kafka.messages import NO_THROTTLE
from klamm.broker.kafka.typed.heartbeat import HeartbeatResponse
from klamm.broker.listeners import KafkaConfig, ListenerConfig, ListenerSecurity
from klamm.broker.security.sasl import key_set
from klamm.broker.security.sasl.config import OAuthConfig, SaslConfig
from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism
from klamm.node.process import scheduler
from klamm.node.settings.node_config import Address
from klamm.proto.command_pb2 import AlterScramCredentialsCommand
from klamm.proto.errors import ErrorCode

SASL = SaslConfig(("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"), failure_delay_ms=1)
SHORT = replace(SASL, lifetimes_ms=dict.fromkeys(SASL.mechanisms, 3_600_000))
SCRAM = ScramMechanism.SCRAM_SHA_256
PASSWORD = "secret"
type Test = Callable[[Serving], Awaitable[None]]


def run(test: Test, sasl: SaslConfig = SASL, **config: Any) -> Handlers:
    """Runs a test on a listener that knows the users ann and bob."""
    cluster = MetadataCluster()
    cluster.become_controller()
    users = [ScramCredential.of_password(name, SCRAM, PASSWORD, b"salt").to_message() for name in ("ann", "bob")]
    cluster.run(alter_scram_credentials=AlterScramCredentialsCommand(upsertions=users))
    broker = Handlers(cluster)

    async def main() -> None:
        listener = ListenerConfig(Address(HOST, 0), security=ListenerSecurity(sasl=sasl))
        async with serving(broker.broker, KafkaConfig((listener,), **config)) as served:
            await test(served)

    run_as_a_broker_does(main())
    return broker


async def shake_hands(client: KafkaClient, mechanism: str = "PLAIN", version: int = 1) -> Any:
    return await client.call("sasl_handshake", version, mechanism=mechanism)


async def present(client: KafkaClient, token: str, version: int = 2) -> Any:
    return await client.call("sasl_authenticate", version, auth_bytes=token.encode())


async def log_in(client: KafkaClient, user: str = "ann", password: str = PASSWORD) -> Any:
    """By PLAIN; returns the broker's last response."""
    assert (await shake_hands(client)).error_code == ErrorCode.NONE
    return await present(client, f"\0{user}\0{password}")


async def heartbeat(client: KafkaClient) -> Any:
    return await client.call("heartbeat", 3, group_id="g", generation_id=1, member_id="m", group_instance_id=None)


class Requests:
    """A handler that notes whose requests arrive."""

    def __init__(self) -> None:
        self.principals: list[str] = []

    def heartbeat(self, request: Any, context: Any) -> Any:
        self.principals.append(context.client.principal)
        return HeartbeatResponse(throttle_time=NO_THROTTLE, error_code=ErrorCode.NONE)

    def produce(self, frame: bytearray, position: int, context: Any) -> Any:
        self.principals.append(context.client.principal)
        return (b"",)


@pytest.fixture
def requests() -> Any:
    seen = Requests()
    with handlers(heartbeat=seen.heartbeat, produce=seen.produce):
        yield seen


# --- logging in ------------------------------------------------------------------------------------------------


def test_a_request_has_the_name_of_the_user_who_has_logged_in(requests: Requests) -> None:
    async def test(served: Serving) -> None:
        async with served.client() as client, served.client() as other:
            for each, user in ((client, "ann"), (other, "bob")):
                versions = await each.call("api_versions", 3, client_software_name="a", client_software_version="1")
                assert versions.error_code == ErrorCode.NONE
                response = await log_in(each, user)
                assert (response.error_code, response.session_lifetime.total_seconds()) == (ErrorCode.NONE, 0)
                await heartbeat(each)

    run(test)
    assert requests.principals == ["User:ann", "User:bob"]


def test_scram_takes_two_steps(requests: Requests) -> None:
    async def test(served: Serving) -> None:
        async with served.client() as client:
            user: Any = ScramClient("ann", PASSWORD, SCRAM.sasl_name)
            assert (await shake_hands(client, SCRAM.sasl_name)).mechanisms == SASL.mechanisms
            first = await present(client, user.first_message().decode())
            user.process_server_first_message(first.auth_bytes)
            last = await present(client, user.final_message().decode())
            user.process_server_final_message(last.auth_bytes)
            await heartbeat(client)

    run(test)
    assert requests.principals == ["User:ann"]


def test_old_clients_send_tokens_without_requests(requests: Requests) -> None:
    async def test(served: Serving) -> None:
        async with served.client() as client, served.client() as other:
            assert (await shake_hands(client, version=0)).error_code == ErrorCode.NONE
            client.send_frame(f"\0ann\0{PASSWORD}".encode())
            assert await client.receive_frame() == b""
            await heartbeat(client)
            await shake_hands(other, version=0)
            other.send_frame(b"\0ann\0wrong")
            assert await other.reader.read() == b""

    run(test)
    assert requests.principals == ["User:ann"]


# --- before the login ------------------------------------------------------------------------------------------


def test_nothing_but_a_login_is_answered_before_it(requests: Requests) -> None:
    async def test(served: Serving) -> None:
        for frame in (b"\0\x0c\0\3\0\0\0\1\xff\xff", b"\0\3\0\0\0\0\0\1\xff\xff", b"\x7f\xff\0\0\0\0\0\1", b"", b"\0"):
            async with served.client() as client:
                client.send_frame(frame)
                assert await client.reader.read() == b""

    run(test)
    assert not requests.principals


def test_versions_are_told_once_and_a_wrong_version_does_not_count() -> None:
    async def test(served: Serving) -> None:
        async with served.client() as client:
            software = {"client_software_name": "a", "client_software_version": "1"}
            for _ in range(2):
                client.send_frame(struct.pack(">hhih", 18, 99, 7, -1))
                response = decode_response("api_versions", 0, (await client.receive_frame())[4:])
                assert response.error_code == ErrorCode.UNSUPPORTED_VERSION
                malformed = await client.call("api_versions", 3, **software | {"client_software_name": "a b"})
                assert malformed.error_code == ErrorCode.INVALID_REQUEST
            assert (await client.call("api_versions", 3, **software)).error_code == ErrorCode.NONE
            client.send("api_versions", 3, **software)
            assert await client.reader.read() == b""

    run(test)


@pytest.mark.job("slow")
def test_an_unknown_mechanism_is_answered_with_the_known_ones() -> None:
    async def test(served: Serving) -> None:
        async with served.client() as client:
            response = await shake_hands(client, "GSSAPI")
            assert (response.error_code, response.mechanisms) == (ErrorCode.UNSUPPORTED_SASL_MECHANISM, SASL.mechanisms)
            assert await client.is_closed()

    run(test)


@pytest.mark.job("slow")
@pytest.mark.parametrize(("user", "password"), [("ann", "wrong"), ("eve", PASSWORD)])
def test_a_failure_tells_neither_the_user_nor_the_cause(user: str, password: str, requests: Requests) -> None:
    async def test(served: Serving) -> None:
        async with served.client() as client:
            response = await log_in(client, user, password)
            assert response.error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
            assert response.error_message == (
                "Authentication failed during authentication due to invalid credentials with SASL mechanism PLAIN"
            )
            client.send("heartbeat", 3, group_id="g", generation_id=1, member_id="m", group_instance_id=None)
            assert await client.is_closed()

    run(test)
    assert not requests.principals


@pytest.mark.hole("refused-token")
@pytest.mark.parametrize("version", [0, 1])
def test_a_refused_token_is_answered_with_an_error_code_if_the_client_takes_one(version: int) -> None:
    """RFC 7628 has the client confirm the failure first. kafkajs 2.2.4 sends its next request instead."""

    async def test(served: Serving) -> None:
        token = b"n,,\x01auth=Bearer invented\x01\x01"
        async with served.client() as client:
            await shake_hands(client, "OAUTHBEARER", version)
            if version:
                response = await client.call("sasl_authenticate", 1, auth_bytes=token)
                assert response.error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
            else:
                client.send_frame(token)
                assert await client.receive_frame() == b'{"status":"invalid_token"}'
                client.send_frame(b"\x01")
                assert await client.reader.read() == b""

    run(test, SaslConfig(("OAUTHBEARER",), failure_delay_ms=1, oauth=OAuthConfig("https://login.example.org/keys")))


@pytest.mark.job("slow")
@pytest.mark.parametrize("version", [0, 1])
def test_a_token_that_cannot_be_checked_now_is_not_called_wrong(version: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Clients would give up. After a closed connection they try again, and the provider may be back by then."""
    monkeypatch.setattr(key_set, "read_url", lambda url, _: unreachable(url))

    async def test(served: Serving) -> None:
        token = f"n,,\1auth=Bearer {IdentityProvider().token()}\1\1".encode()
        async with served.client() as client:
            await shake_hands(client, "OAUTHBEARER", version)
            if version:
                client.send("sasl_authenticate", 1, auth_bytes=token)
            else:
                client.send_frame(token)
            assert await client.reader.read() == b""

    run(test, SaslConfig(("OAUTHBEARER",), failure_delay_ms=1, oauth=OAuthConfig("https://login.example.org/keys")))


@pytest.mark.job("slow")
@pytest.mark.parametrize("closes_first", ["client", "broker"])
def test_the_log_says_once_why_a_login_has_failed(closes_first: str, caplog: pytest.LogCaptureFixture) -> None:
    async def test(served: Serving) -> None:
        async with served.client() as client:
            assert (await log_in(client, password="guessed")).error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
            if closes_first == "broker":
                assert await client.is_closed()
        await soon(lambda: "login failed" in caplog.text)

    with caplog.at_level(logging.INFO):
        run(test)
    (line,) = (record.getMessage() for record in caplog.records if "login failed" in record.getMessage())
    assert line.startswith("kafka_connection_closed") and "ann" in line


@pytest.mark.job("slow")
@pytest.mark.parametrize("name", ["sasl_handshake", "api_versions"])
def test_a_login_request_out_of_turn_is_answered_and_ends_the_connection(name: str) -> None:
    async def test(served: Serving) -> None:
        async with served.client() as client:
            await shake_hands(client)
            fields = {"mechanism": "PLAIN"} if name == "sasl_handshake" else {}
            assert (await client.call(name, 0, **fields)).error_code == ErrorCode.ILLEGAL_SASL_STATE
            assert await client.is_closed()

    run(test)


@pytest.mark.hole("4-large-request")
def test_a_large_request_is_refused_until_the_login_is_done(requests: Requests) -> None:
    async def test(served: Serving) -> None:
        async with served.client() as client:
            await log_in(client)
            client.send_frame(b"\0\x0c\0\3\0\0\0\1\0\1t\0\1g\0\0\0\1\0\1m\xff\xff" + bytes(600_000))
            await client.receive_frame()
        async with served.client() as client:
            client.send_bytes(struct.pack(">i", 524_289))
            assert await client.is_closed()

    run(test)
    assert requests.principals == ["User:ann"]


def test_with_users_in_jaas_only_they_log_in_by_plain(requests: Requests) -> None:
    async def test(served: Serving) -> None:
        for user, password in (("cy", "wrong"), ("dan", "of cy"), ("dan", ""), ("ann", PASSWORD)):
            async with served.client() as client:
                assert (await log_in(client, user, password)).error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
        async with served.client() as client:
            assert not (await log_in(client, "cy", "of cy")).error_code
            await heartbeat(client)

    run(test, replace(SASL, users={"cy": "of cy"}))
    assert requests.principals == ["User:cy"]


def test_the_limit_per_address_counts_only_unauthenticated_connections() -> None:
    async def test(served: Serving) -> None:
        async with AsyncExitStack() as stack:
            for _ in range(5):
                assert not (await log_in(await stack.enter_async_context(served.client()))).error_code
            waiting = [await stack.enter_async_context(served.client()) for _ in range(2)]
            await soon(lambda: len(served.listener.unauthenticated) == 2)
            for client in waiting:
                assert not (await log_in(client)).error_code
        await soon(lambda: len(served.listener.unauthenticated) == 0)

    run(test, unauthenticated_per_ip_max=2)


def test_logins_beyond_the_limit_of_an_address_wait_for_a_place(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(served: Serving) -> None:
        limits = served.listener.unauthenticated
        async with AsyncExitStack() as stack:
            clients = []
            for count in range(1, 5):
                clients.append(await stack.enter_async_context(served.client()))
                await soon(lambda: len(limits) == count)  # noqa: B023
            assert await (await stack.enter_async_context(served.client())).is_closed()  # the queue is full
            logins = [asyncio.create_task(log_in(client)) for client in clients[1:]]
            await soon(lambda: len(limits.memory.holders_of(HOST)) == 3)
            assert not (await clients[0].call("api_versions", 0)).error_code
            assert not any(login.done() for login in logins)
            assert not (await log_in(clients[0])).error_code
            assert [response.error_code for response in await asyncio.gather(*logins)] == [0, 0, 0]
        assert (len(limits), limits._queued, limits._queues, limits._per_ip) == (0, 0, {}, {})

    monkeypatch.setattr(unauthenticated_limits, "waiting_logins_max", lambda: 3)
    run(test, unauthenticated_per_ip_max=1, login_seconds_max=3_600.0)


def test_the_time_for_a_login_does_not_run_in_the_queue() -> None:
    class Client:
        is_closed = False

        def abort(self, reason: str) -> None:
            self.is_closed = True

    async def main() -> None:
        limits, first, second = unauthenticated_limits.UnauthenticatedLimits(per_ip_max=1), Client(), Client()
        for client in (first, second):
            limits.arrived(client, HOST, lambda: None)
            limits._entries[client].since -= 3_600
        limits._close_late()
        assert (first.is_closed, second.is_closed, limits.is_queued(second)) == (True, False, False)
        limits.stop()

    run_as_a_broker_does(main())


@pytest.mark.job("slow")
def test_a_connection_that_does_not_log_in_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(served: Serving) -> None:
        async with served.client() as client, served.client() as other:
            await log_in(other)
            assert await client.is_closed()
            assert (await other.call("api_versions", 0)).error_code == ErrorCode.NONE

    monkeypatch.setattr(unauthenticated_limits, "_SWEEP_SECONDS", 0.05)
    run(test, login_seconds_max=0.2)


@pytest.mark.job("slow")
def test_the_time_for_a_login_begins_when_the_broker_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(served: Serving) -> None:
        async with AsyncExitStack() as stack:
            clients = [await stack.enter_async_context(served.client()) for _ in range(12)]
            assert not (await log_in(clients[-1])).error_code  # has to wait for two seconds

    monkeypatch.setattr(unauthenticated_limits, "_SWEEP_SECONDS", 0.05)
    run(test, login_seconds_max=1.0, connection_rate_max=1)


@pytest.mark.hole("4-memory-before-login")
@pytest.mark.buffers("kafka_logins")
def test_when_memory_before_the_login_is_short_the_largest_holders_are_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(served: Serving) -> None:
        async with served.client() as modest, served.client() as greedy, served.client() as other:
            modest.send_bytes(struct.pack(">i", 30_000) + bytes(20_000))
            await soon(lambda: served.listener.unauthenticated.memory.total > 0)
            greedy.send_bytes(struct.pack(">i", 300_000) + bytes(200_000))
            assert await greedy.is_closed()
            assert not (await log_in(other)).error_code
            assert len(served.listener.unauthenticated) == 1

    monkeypatch.setattr(unauthenticated_limits.UnauthenticatedLimits.__init__, "__defaults__", (10.0, 100_000))
    run(test)


def test_a_client_that_has_logged_in_does_not_wait_for_the_logins_of_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scheduler, "turn_seconds", lambda *_: 0)  # one login in each turn, however fast the machine is
    monkeypatch.setattr(scheduler, "TIME_SLICE_SECONDS", 0)

    async def test(served: Serving) -> None:
        begun: list[int] = []

        def note(request: Any, context: Any) -> Any:
            begun.append(sum(each._login._exchange is not None for each in served.listener.limits.connections))  # type: ignore[attr-defined]
            return HeartbeatResponse(throttle_time=NO_THROTTLE, error_code=ErrorCode.NONE)

        with handlers(heartbeat=note):
            async with AsyncExitStack() as stack:
                client = await stack.enter_async_context(served.client())
                await log_in(client)
                others = [await stack.enter_async_context(served.client()) for _ in range(60)]
                await soon(lambda: len(served.listener.unauthenticated) == 60)
                for each in others:
                    each.send("sasl_handshake", 1, mechanism="PLAIN")
                await heartbeat(client)
                for each in others:
                    assert (await each.receive())[1].error_code == ErrorCode.NONE
        assert begun[0] <= 1

    run(test)


def test_an_unauthenticated_connection_has_only_a_few_requests() -> None:
    async def test(served: Serving) -> None:
        async with served.client() as client:
            for _ in range(sasl_login.REQUESTS_BEFORE_LOGIN_MAX):
                client.send_frame(struct.pack(">hhih", 18, 99, 7, -1))
                await client.receive_frame()
            client.send_frame(struct.pack(">hhih", 18, 99, 7, -1))
            assert await client.reader.read(1) == b""

    run(test)


def test_little_is_read_at_once_before_the_login() -> None:
    """Splitting what was read into requests does not wait for a turn."""

    async def test(served: Serving) -> None:
        async with served.client() as client:
            await soon(lambda: served.listener.limits.connections)
            (connection,) = served.listener.limits.connections
            assert isinstance(connection, Connection)
            assert len(connection.get_buffer(-1)) <= 4096
            await log_in(client)
            assert len(connection.get_buffer(-1)) > 4096

    run(test)


def test_an_unauthenticated_connection_waits_for_a_turn_only_with_a_complete_request(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def test(served: Serving) -> None:
        waiting, turns = served.listener.unauthenticated, list[bool]()
        logins = scheduler.running_scheduler().logins
        call = logins.call

        def noting(work: Callable[[], None], *, is_urgent: bool) -> None:
            turns.append(is_urgent)
            call(work, is_urgent=is_urgent)

        monkeypatch.setattr(logins, "call", noting)
        monkeypatch.setattr(logins, "is_free", lambda: False)  # as beside other logins
        frame = struct.pack(">ihhih", 10, 18, 0, 7, -1)
        async with served.client() as client:
            client.send_bytes(frame[:-1])
            await soon(lambda: waiting.memory.total)
            assert turns == []
            client.send_bytes(frame[-1:])
            await client.receive_frame()
            assert turns == [False]
            await log_in(client)
            assert turns[-1], "a login that has begun goes first"

    run(test)


# --- what a login is worth ---------------------------------------------------------------------------------------


@pytest.mark.hole("7-old-identity")
@pytest.mark.job("slow")
def test_a_login_with_a_lifetime_can_be_renewed_and_no_old_identity_survives(requests: Requests) -> None:
    async def test(served: Serving) -> None:
        async with served.client() as client:
            response = await log_in(client)
            assert response.session_lifetime.total_seconds() == 3600
            await heartbeat(client)
            assert (await log_in(client)).error_code == ErrorCode.NONE
            await heartbeat(client)
            again = await shake_hands(client)  # within a second
            assert again.error_code == ErrorCode.ILLEGAL_SASL_STATE
            await heartbeat(client)
        async with served.client() as client:
            await log_in(client)
            changed = await log_in(client, "bob")
            assert changed.error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
            assert "re-authentication" in changed.error_message
            assert await client.is_closed()

    run(test, SHORT)
    assert requests.principals == ["User:ann"] * 3


def test_an_expired_login_ends_with_the_next_request(requests: Requests) -> None:
    async def test(served: Serving) -> None:
        async with served.client() as client, served.client() as other:
            for each in (client, other):
                await log_in(each)
                await heartbeat(each)
            served.listener.broker.clock.advance(3_600_000)  # type: ignore[attr-defined]
            assert (await log_in(other)).error_code == ErrorCode.NONE
            await heartbeat(other)
            client.send("heartbeat", 3, group_id="g", generation_id=1, member_id="m", group_instance_id=None)
            assert await client.reader.read() == b""
            counts = served.listener.broker.login_counts
            assert (counts.successful.total(), counts.expired.total(), counts.failed.total()) == (3, 1, 0)

    run(test, SHORT)
    assert requests.principals == ["User:ann"] * 3


PRODUCE = b"\0\0\0\x08\0\0\0\1\xff\xff"


@pytest.mark.hole("7-produce-without-login")
@pytest.mark.parametrize("state", ["missing", "pending", "renewed", "expired"])
def test_a_produce_that_is_left_behind_needs_a_login(state: str, requests: Requests) -> None:
    """A connection that ends carries out the produces it has sent, which `acks=0` relies on. Only after a login."""

    async def test(served: Serving) -> None:
        async with served.client() as client:
            if state in ("renewed", "expired"):
                await log_in(client)
            if state in ("pending", "renewed"):
                await shake_hands(client)
            if state == "expired":
                served.listener.broker.clock.advance(3_600_000)  # type: ignore[attr-defined]
            (connection,) = served.listener.limits.connections
            connection._queue.append(bytearray(PRODUCE))  # type: ignore[attr-defined]
        await soon(lambda: not served.listener.limits.connections)

    run(test, SHORT)
    assert not requests.principals


def test_a_produce_behind_a_token_that_is_being_checked_is_not_carried_out(
    requests: Requests, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Checker:
        def __init__(self) -> None:
            self.asked = asyncio.Event()

        async def is_right(self, *_: object) -> bool:
            self.asked.set()
            await asyncio.get_running_loop().create_future()
            return True

    async def test(served: Serving) -> None:
        checker = Checker()
        monkeypatch.setattr(served.listener.broker.password_checker, "is_right", checker.is_right)
        async with served.client() as client:
            await shake_hands(client)
            token = request("sasl_authenticate", 0, auth_bytes=f"\0ann\0{PASSWORD}".encode())
            login = encode_header(36, 0, 1, None, flexible=False) + encode(token)
            client.send_bytes(b"".join(struct.pack(">i", len(frame)) + frame for frame in (login, PRODUCE)))
            await checker.asked.wait()
            (connection,) = served.listener.limits.connections
            assert list(connection._queue) == [PRODUCE]  # type: ignore[attr-defined]
            connection.abort("as if the network had failed")
            assert await client.is_closed()

    run(test)
    assert not requests.principals


@pytest.mark.job("slow")
def test_hostile_bytes_in_a_login_harm_nobody(requests: Requests, caplog: pytest.LogCaptureFixture) -> None:
    """Damaged messages at each step of a login: every connection ends, and nothing of it stays."""
    random = Random(7)
    first = encode(request("sasl_handshake", 1, mechanism="SCRAM-SHA-256"))
    token = encode(request("sasl_authenticate", 1, auth_bytes=b"n,,n=ann,r=abc"))
    last = encode(request("sasl_authenticate", 1, auth_bytes=b"c=biws,r=abc,p=AAAA"))
    whole = [
        encode_header(key, 1, 1, None, flexible=False) + body for key, body in ((17, first), (36, token), (36, last))
    ]

    async def attack(served: Serving, before: int, frame: bytes) -> None:
        async with served.client() as client:
            try:
                for known in whole[:before]:
                    client.send_frame(known)
                    await client.receive_frame()
                client.send_frame(frame)
                client.writer.write_eof()
                assert await client.is_closed()
            except OSError, asyncio.IncompleteReadError:
                pass

    async def test(served: Serving) -> None:
        for before, good in enumerate(whole):
            frames = hostile(good, random, 150)
            await asyncio.gather(*(attack(served, before, frame) for frame in frames))
        await soon(lambda: not served.listener.limits.connections and not len(served.listener.unauthenticated))
        assert served.listener.limits.requests.total == served.listener.unauthenticated.memory.total == 0
        async with served.client() as client:
            assert not (await log_in(client)).error_code

    with caplog.at_level("INFO"):
        run(test)
    assert not [record for record in caplog.records if record.exc_info]
    assert not requests.principals
