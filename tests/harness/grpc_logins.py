"""One broker's gRPC service on a real port, with logins and one user."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import pytest
from harness.kafka_listener import OneBroker, one_broker, run_as_a_broker_does
from klamm.broker.listeners import ListenerSecurity
from klamm.broker.rpc.client_memory import GrpcMemory
from klamm.broker.rpc.login_guard import LoginGuard
from klamm.broker.rpc.logins import GrpcLogins
from klamm.broker.rpc.memory_guard import MemoryGuard
from klamm.broker.rpc.service import BrokerService
from klamm.broker.security.sasl.config import SaslConfig
from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism
from klamm.proto.broker_pb2 import LoginRequest
from klamm.proto.broker_pb2_grpc import add_BrokerServicer_to_server
from klamm.proto.command_pb2 import AlterScramCredentialsCommand
from klamm.transport.channels import broker_server, open_port
from klamm.transport.login_metadata import LoginMessage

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
        self.memory: GrpcMemory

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
            take_cut=None,
        )
        expelled: list[str] = []
        guard = LoginGuard(login, expelled.append, service.memory.identify)
        server = broker_server(MemoryGuard(service.memory), guard)
        add_BrokerServicer_to_server(service, server)
        tls = security.tls
        certificates = None if tls is None else tls.open()
        require_client = tls is not None and tls.client_auth is not ssl.CERT_NONE
        port = open_port(server, "127.0.0.1:0", certificates, require_client=require_client)
        broker.cluster.register(1, port=port)
        broker.cluster.unfence(1)
        await server.start()
        served = Served(broker, port, seen, guard, expelled)
        served.memory = service.memory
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
    """Returns the arguments with which a client of the SDK logs in."""
    return {
        "security_protocol": protocol,
        "sasl_mechanism": mechanism,
        "sasl_plain_username": USER,
        "sasl_plain_password": password,
    }


async def refusal(call: Any) -> tuple[grpc.StatusCode, str]:
    """Awaits a call that must fail, and returns its status and message."""
    with pytest.raises(grpc.aio.AioRpcError) as refused:
        async with asyncio.timeout(30):
            await call
    return refused.value.code(), refused.value.details() or ""


async def token_of(stub: Any, user: str = USER) -> tuple[tuple[str, str], ...]:
    """Logs in, and returns the metadata that authenticates further calls."""
    response = await stub.Login(
        LoginRequest(), metadata=LoginMessage("PLAIN", f"\0{user}\0{PASSWORD}".encode()).metadata()
    )
    return (("authorization", f"Bearer {response.token}"),)


class UnauthenticatedCall:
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
