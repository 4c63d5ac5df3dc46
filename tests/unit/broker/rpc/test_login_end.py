"""What becomes of gRPC calls and of producers when their login ends: in time, or because the password was set."""

import asyncio
import time
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import grpc
import pytest
from harness.grpc_logins import (
    PASSWORD,
    SASL,
    USER,
    Served,
    UnauthenticatedCall,
    login_of,
    refusal,
    run,
    serving,
    token_of,
)
from harness.kafka_listener import soon
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.replication.partition_request import LATEST_TIMESTAMP
from klamm.broker.rpc import login_guard, logins, throttling
from klamm.broker.rpc.login_guard import LoginGuard
from klamm.broker.security.client_quotas import ClientQuotas
from klamm.broker.security.login_token import LoginTokens
from klamm.broker.security.sasl.exchange import LoginError
from klamm.broker.transactions.producer_session import Liveness, ProducerSession
from klamm.client import AsyncAdmin, AsyncConsumer
from klamm.client.consume.fetcher import Fetcher
from klamm.client.network import login as client_login
from klamm.client.network.coordinator import CoordinatorClient
from klamm.client.network.login import ClientLogin
from klamm.client.network.transport import Channels
from klamm.client.produce.produce_stream import ProduceStream
from klamm.client.producer import AsyncProducer, Producer
from klamm.client.security import Security
from klamm.client.structs import BrokerAddress
from klamm.proto.broker_pb2 import (
    DescribeClusterRequest,
    InitProducerIdRequest,
    ProduceRequest,
    ProduceResponse,
    ProducerHeartbeat,
)
from klamm.proto.broker_pb2_grpc import BrokerStub
from klamm.proto.command_pb2 import ReplaceSecretCommand
from klamm.proto.errors import ErrorCode, SaslAuthenticationFailedError
from klamm.proto.identifiers import TopicPartition
from klamm.transport.channels import client_channel

pytestmark = pytest.mark.job("security")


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
        call: Any = SimpleNamespace(peer=str, abort=abort, add_done_callback=lambda _: None)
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
        call: Any = UnauthenticatedCall("10.0.0.1")
        responses = LoginGuard(logins)._stream(serve, is_single=False)(ask(), call)
        assert await anext(responses) == "before"
        with pytest.raises(PermissionError, match="UNAVAILABLE"):
            await anext(responses)

    run_virtual(main)


async def test_a_call_whose_login_ends_before_its_request_has_come_is_told_to_log_in() -> None:
    """It must not look like a fault of the broker, with a traceback in the log."""
    has_ended = False

    class LoginRequired(Exception):
        pass

    async def admit(*_: Any, **__: Any) -> tuple[str, float]:
        if has_ended:
            raise LoginRequired
        return USER, 60.0

    async def read() -> DescribeClusterRequest:
        nonlocal has_ended
        has_ended = True
        return DescribeClusterRequest()

    async def describe(*_: Any) -> None:
        raise LoginError("the login has expired")

    logins: Any = SimpleNamespace(admit=admit, watch=lambda _: lambda: False)
    call: Any = SimpleNamespace(peer=str, read=read, add_done_callback=lambda _: None)
    with pytest.raises(LoginRequired):
        await cast(Any, LoginGuard(logins)._call(describe, is_single=True)(None, call))


def test_a_stream_whose_login_ends_before_it_is_served_is_told_to_log_in() -> None:
    async def admit(*_: Any, **__: Any) -> tuple[str, float]:
        return USER, 60.0

    async def serve(*_: Any) -> AsyncIterator[str]:
        raise LoginError("the login has expired")
        yield

    async def main(_: VirtualLoop) -> None:
        logins: Any = SimpleNamespace(admit=admit, watch=lambda _: lambda: False)
        with pytest.raises(PermissionError, match="UNAVAILABLE"):
            await anext(
                LoginGuard(logins)._stream(serve, is_single=False)(None, cast(Any, UnauthenticatedCall("10.0.0.1")))
            )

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
        call: Any = UnauthenticatedCall("10.0.0.1")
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


@pytest.mark.parametrize("calls_late_callbacks", [False, True], ids=["gRPC", "test cluster"])
def test_no_call_inherits_the_later_login_of_a_stream_that_had_ended(
    calls_late_callbacks: bool, tmp_path: Path
) -> None:
    """A request can be read after the end of its call, and Python gives the id of a freed context to the next one."""

    class Call(UnauthenticatedCall):
        def __init__(self, metadata: Any) -> None:
            super().__init__("10.0.0.1")
            self.invocation_metadata = lambda: metadata
            self.add_done_callback = lambda callback: callback(None) if calls_late_callbacks else None

    async def test(served: Served) -> None:
        async with client_channel(served.address) as channel:
            metadata = await token_of(BrokerStub(channel))  # type: ignore[no-untyped-call,unused-ignore]
        login = served.guard._logins
        ended: list[Any] = [Call(metadata) for _ in range(100)]
        for index in range(100):
            login.extend(ended[index], metadata[0][1].removeprefix("Bearer "))
        ended.clear()
        for stranger in [Call(()) for _ in range(1000)]:
            with pytest.raises(LoginError, match="has named no user"):
                login.client(cast(Any, stranger))

    run(tmp_path, SASL, test)


def test_a_stream_is_not_replaced_while_a_request_on_it_has_no_response(tmp_path: Path) -> None:
    """The broker may have carried it out. On a new stream it would be written twice, or be overtaken."""

    async def test(served: Served) -> None:
        settings = {"bootstrap_servers": served.address, **login_of()}
        async with AsyncProducer(acks=1, retries=0, linger_ms=0, **settings) as producer:
            await producer.send_and_wait("t", b"0")
            assert producer._core is not None
            (stream,) = producer._core._sender._streams.values()
            old_call, address, written = stream._call, stream.address, stream._on_writable
            assert address is not None
            asked: list[bool] = []

            def renewal_is_due() -> None:  # the request has just been written
                stream._on_writable, stream._renew_at_s = written, 0.0
                assert stream._requests
                asked.append(stream.is_ready(address) or stream._call is not old_call)
                written()

            stream._on_writable = renewal_is_due
            assert [(await producer.send_and_wait("t", value)).offset for value in (b"1", b"2")] == [1, 2]
            assert asked == [False]
            assert stream._call is not old_call

    run(tmp_path, SASL, test)


@pytest.mark.parametrize("acks", [0, 1])
@pytest.mark.parametrize("has_stream", [False, True])
def test_a_producer_loses_nothing_when_its_password_is_set_again(acks: int, has_stream: bool, tmp_path: Path) -> None:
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
def test_a_producer_loses_nothing_when_its_next_login_is_disturbed(
    moment: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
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


def test_a_producer_loses_nothing_when_a_quota_holds_it_back_beyond_its_login(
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
            await soon(lambda: served.guard._admitted)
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
        call: Any = UnauthenticatedCall("10.0.0.1")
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


def test_the_login_of_an_open_stream_ends_when_the_secret_is_replaced(tmp_path: Path) -> None:
    async def test(served: Served) -> None:
        cluster = served.broker.cluster
        expires_ms = served.broker.context.clock.wall_ms() + 600_000
        token = LoginTokens(lambda: cluster.image).issue(USER, expires_ms)
        metadata = (("authorization", f"Bearer {token}"),)
        stream: Any = SimpleNamespace(peer=lambda: "ipv4:10.0.0.1:1", invocation_metadata=lambda: metadata)
        check = served.guard._logins.checker(stream)
        check()
        cluster.run(replace_secret=ReplaceSecretCommand(secret=b"n" * 32))
        with pytest.raises(LoginError):
            check()

    run(tmp_path, SASL, test)


@pytest.mark.parametrize("skew_minutes", [-60, -30, 120])
def test_a_client_works_with_brokers_whose_clocks_disagree(tmp_path: Path, skew_minutes: int) -> None:
    async def use_both(first: Served, second: Served) -> None:
        clock = first.broker.context.clock
        second.guard._logins._tokens = first.guard._logins._tokens  # as in one cluster
        second.guard._logins._clock = cast(
            Any, SimpleNamespace(wall_ms=lambda: clock.wall_ms() + skew_minutes * 60_000)
        )
        channels = Channels("test", security=Security(**login_of("PLAIN")))
        ports = [int(served.address.rpartition(":")[2]) for served in (first, second)]
        stubs = [channels.stub(BrokerAddress("localhost", port)) for port in ports]
        try:
            for stub in stubs * 3:
                await stub.DescribeCluster(DescribeClusterRequest(), timeout=20)
            for stub in stubs:
                stream = stub.ProduceStream()
                await stream.done_writing()
                assert await stream.code() is grpc.StatusCode.OK
        finally:
            await channels.close()
        assert sum(served.guard._logins.counts.successful["GRPC"] for served in (first, second)) <= 2

    async def test(first: Served) -> None:
        (tmp_path / "second").mkdir()
        async with serving(tmp_path / "second", SASL) as second:
            await use_both(first, second)

    run(tmp_path, SASL, test)


def test_the_session_of_a_producer_logs_in_at_a_coordinator_that_refuses_its_token(tmp_path: Path) -> None:
    async def test(served: Served) -> None:
        async with client_channel(served.address) as channel:
            stub: Any = BrokerStub(channel)  # type: ignore[no-untyped-call,unused-ignore]
            heartbeat = await heartbeat_of_a_new_producer(served, stub)
        heartbeat.producer_id += 1  # so that the coordinator responds at once
        async with AsyncAdmin(bootstrap_servers=served.address, **login_of("PLAIN")) as admin:
            coordinator = CoordinatorClient(admin._client(), "a", is_transactional=True)
            await coordinator.find()
            served.broker.cluster.run(replace_secret=ReplaceSecretCommand(secret=b"n" * 32))
            response = await coordinator.stay_connected("HoldProducerSession", lambda: heartbeat, 3)
        assert response.error_code == ErrorCode.PRODUCER_FENCED

    run(tmp_path, SASL, test)


@pytest.mark.parametrize("is_paused", [False, True])
def test_a_consumer_replaces_its_stream_before_its_login_ends(
    is_paused: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its fetches would wait for longer than a login lasts, and must still return the few records that there are."""
    errors: list[Exception | None] = []
    on_ended = Fetcher._on_ended

    def noted(fetcher: Fetcher, stream: Any, error: Any) -> None:
        errors.append(error)
        on_ended(fetcher, stream, error)

    async def test(served: Served) -> None:
        settings = {"bootstrap_servers": served.address, **login_of("PLAIN")}
        waits: dict[str, Any] = {} if is_paused else {"fetch_min_bytes": 10**6, "fetch_max_wait_ms": 20_000}
        consumer = AsyncConsumer("t", auto_offset_reset="earliest", **waits, **settings)
        async with AsyncProducer(acks=1, **settings) as producer, consumer, asyncio.timeout(15):
            for offset in range(2):
                await producer.send_and_wait("t", b"1")
                assert (await anext(consumer)).offset == offset
                if is_paused:
                    consumer.pause(TopicPartition("t", 0))
                await soon(lambda: errors)
                consumer.resume(TopicPartition("t", 0))
        assert set(errors) == {None}

    monkeypatch.setattr(Fetcher, "_on_ended", noted)
    monkeypatch.setattr(logins, "LIFETIME_MS_MAX", 4_000)
    monkeypatch.setattr(client_login, "_RENEWED_AFTER", 0.2)  # leaves time to spare on a busy machine
    run(tmp_path, SASL, test)
