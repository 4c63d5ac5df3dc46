"""A connection ends when the credential of its login is removed or changed."""

import asyncio
import struct
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any

import pytest
from harness.kafka_client import KafkaClient, encode, encode_header, request
from harness.kafka_handlers import Handlers
from harness.kafka_listener import HOST, Serving, handlers, run_as_a_broker_does, serving, soon
from harness.metadata_cluster import MetadataCluster
from kafka.net.sasl.scram import ScramClient
from klamm.broker.kafka.messages import NO_THROTTLE
from klamm.broker.kafka.route import Deferred
from klamm.broker.kafka.typed.heartbeat import HeartbeatResponse
from klamm.broker.listeners import KafkaConfig, ListenerConfig, ListenerSecurity
from klamm.broker.security.sasl.config import SaslConfig
from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism
from klamm.node.settings.node_config import Address
from klamm.proto.command_pb2 import AlterScramCredentialsCommand
from klamm.proto.errors import ErrorCode

SHA_256, SHA_512 = ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512
SASL = SaslConfig(("PLAIN", SHA_256.sasl_name), failure_delay_ms=1)
PASSWORD = "secret"
HEARTBEAT = {"group_id": "g", "generation_id": 1, "member_id": "m", "group_instance_id": None}
PRODUCE = b"\0\0\0\x08\0\0\0\1\xff\xff"


def config_of(sasl: SaslConfig) -> KafkaConfig:
    return KafkaConfig((ListenerConfig(Address(HOST, 0), security=ListenerSecurity(sasl=sasl)),))


class Broker:
    """A listener with the users ann and bob, whose handlers answer when the test lets them."""

    def __init__(self) -> None:
        self.cluster = MetadataCluster()
        self.cluster.become_controller()
        self.begun: list[str] = []
        self.may_answer = asyncio.Event()
        self.served: Serving

    def run(self, test: Callable[[], Awaitable[None]], sasl: SaslConfig = SASL) -> None:
        async def main() -> None:
            async with serving(Handlers(self.cluster).broker, config_of(sasl)) as self.served:
                for user in ("ann", "bob"):
                    self.set_password(user, PASSWORD)
                await test()

        run_as_a_broker_does(main())

    def set_password(self, user: str, password: str, mechanism: ScramMechanism = SHA_256) -> None:
        salt = f"salt {self.cluster.image.end_offset}".encode()
        self._alter(upsertions=[ScramCredential.of_password(user, mechanism, password, salt).to_message()])

    def delete(self, user: str) -> None:
        self._alter(deletions=[self.cluster.image.scram_credentials[user, SHA_256].to_message()])

    def _alter(self, **change: Any) -> None:
        self.cluster.run(alter_scram_credentials=AlterScramCredentialsCommand(**change))
        self.served.listener.metadata_applied(self.cluster.image)

    @asynccontextmanager
    async def logged_in(self, user: str) -> AsyncIterator[KafkaClient]:
        async with self.served.client() as client:
            await client.call("sasl_handshake", 1, mechanism="PLAIN")
            response = await client.call("sasl_authenticate", 2, auth_bytes=f"\0{user}\0{PASSWORD}".encode())
            assert response.error_code == ErrorCode.NONE
            yield client

    async def heartbeat(self, request: Any, context: Any) -> HeartbeatResponse:
        self.begun.append("heartbeat")
        await self.may_answer.wait()
        return HeartbeatResponse(throttle_time=NO_THROTTLE, error_code=ErrorCode.NONE)

    def produce(self, frame: bytearray, position: int, context: Any) -> Deferred:
        self.begun.append("produce")
        return Deferred(asyncio.ensure_future(self.may_answer.wait()), lambda _: (b"",))


@pytest.fixture
def broker() -> Iterator[Broker]:
    made = Broker()
    with handlers(heartbeat=made.heartbeat, produce=made.produce):
        yield made


def send_together(client: KafkaClient, *frames: bytes) -> None:
    client.send_bytes(b"".join(struct.pack(">i", len(frame)) + frame for frame in frames))


def heartbeat_frame() -> bytes:
    return encode_header(12, 3, 1, None, flexible=False) + encode(request("heartbeat", 3, **HEARTBEAT))


@pytest.mark.parametrize("change", ["deleted", "changed"])
def test_only_the_connections_that_have_used_the_credential_are_closed(change: str, broker: Broker) -> None:
    async def test() -> None:
        broker.may_answer.set()
        async with broker.logged_in("ann") as ann, broker.logged_in("bob") as bob:
            broker.set_password("bob", "of another mechanism", SHA_512)
            if change == "deleted":
                broker.delete("ann")
            else:
                broker.set_password("ann", "new")
            assert await ann.is_closed()
            await bob.call("heartbeat", 3, **HEARTBEAT)

    broker.run(test)


@pytest.mark.hole("65-queued-request")
def test_neither_a_waiting_nor_a_queued_request_is_served(broker: Broker) -> None:
    """A connection that ends for another reason still appends its queued records."""

    async def test() -> None:
        async with broker.logged_in("ann") as ann:
            send_together(ann, heartbeat_frame(), PRODUCE, heartbeat_frame())
            await soon(lambda: bool(broker.begun))
            broker.delete("ann")
            broker.may_answer.set()
            assert await ann.reader.read(1) == b""
        await soon(lambda: not broker.served.listener.limits.connections)

    broker.run(test)
    assert broker.begun == ["heartbeat"]


@pytest.mark.job("slow")
def test_records_that_were_appended_are_acknowledged_and_later_ones_are_not_appended(broker: Broker) -> None:
    async def test() -> None:
        async with broker.logged_in("ann") as ann:
            send_together(ann, PRODUCE, PRODUCE, heartbeat_frame())
            await soon(lambda: len(broker.begun) == 2)
            broker.set_password("ann", PASSWORD)
            send_together(ann, PRODUCE)
            broker.may_answer.set()
            for _ in range(2):
                await ann.receive_frame()
            assert await ann.is_closed()
        await soon(lambda: not broker.served.listener.limits.connections)

    broker.run(test)
    assert broker.begun == ["produce", "produce"]


def test_a_login_during_which_the_password_is_set_again_is_not_called_wrong(broker: Broker) -> None:
    """Java's clients give up after SASL_AUTHENTICATION_FAILED, but connect again after a disconnect."""

    async def test() -> None:
        async with broker.served.client() as client:
            ann: Any = ScramClient("ann", PASSWORD, SHA_256.sasl_name)
            await client.call("sasl_handshake", 1, mechanism=SHA_256.sasl_name)
            first = await client.call("sasl_authenticate", 2, auth_bytes=ann.first_message())
            ann.process_server_first_message(first.auth_bytes)
            broker.set_password("ann", PASSWORD)
            client.send("sasl_authenticate", 2, auth_bytes=ann.final_message())
            assert await client.reader.read(1) == b""

    broker.run(test)


def test_a_user_that_is_taken_out_of_jaas_is_disconnected_even_in_the_middle_of_a_login(broker: Broker) -> None:
    async def test() -> None:
        broker.may_answer.set()
        async with broker.logged_in("cy") as cy, broker.logged_in("dan") as dan, broker.served.client() as late:
            await late.call("sasl_handshake", 1, mechanism="PLAIN")
            broker.served.listener.prepare(config_of(replace(SASL, users={"dan": PASSWORD})), reads_stores=False)()
            assert await cy.is_closed()
            late.send("sasl_authenticate", 2, auth_bytes=f"\0cy\0{PASSWORD}".encode())
            assert await late.reader.read(1) == b""
            await dan.call("heartbeat", 3, **HEARTBEAT)

    broker.run(test, replace(SASL, users={"cy": PASSWORD, "dan": PASSWORD}))
