"""Over TCP, nodes accept each other's certificates, refuse strangers', and carry on when certificates change."""

import asyncio
import re
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import grpc
import grpc.aio
import pytest
from harness.fake_controllers import until
from klamm.broker.membership.controller_client import ControllerClient
from klamm.node.process.standard_services import add_standard_services
from klamm.node.process.system_clock import SystemClock
from klamm.node.settings.node_network_keys import network_with_certificates
from klamm.proto.command_pb2 import Command, CommandResponse
from klamm.proto.controller_pb2 import (
    BrokerHeartbeat,
    BrokerHeartbeatResponse,
    DescribeQuorumRequest,
    DescribeQuorumResponse,
    FollowMetadataRequest,
)
from klamm.proto.controller_pb2_grpc import ControllerServicer, ControllerStub, add_ControllerServicer_to_server
from klamm.proto.metadata_pb2 import MetadataBatch
from klamm.proto.raft_pb2 import RaftMessage, RaftStreamEnd
from klamm.proto.raft_pb2_grpc import RaftServicer, RaftStub, add_RaftServicer_to_server
from klamm.proto.replication_pb2 import ReplicaFetchRequest, ReplicaFetchResponse
from klamm.proto.replication_pb2_grpc import ReplicationServicer, ReplicationStub, add_ReplicationServicer_to_server
from klamm.transport import channels
from klamm.transport.node_identity import NodeRole
from klamm.transport.node_network import NodeNetwork
from klamm.transport.renewed_channel import is_about_certificates
from klamm.transport.tls.authority import CertificateAuthority

NOW_S = time.time()
OLD_CA = CertificateAuthority.create("Old CA", NOW_S)
NEW_CA = CertificateAuthority.create("New CA", NOW_S)


class Servicer(ControllerServicer, RaftServicer, ReplicationServicer):
    """Has one method of each kind that nodes serve, and notes whose messages have arrived."""

    def __init__(self) -> None:
        self.received: list[int] = []

    async def Submit(self, request: Command, context: Any) -> CommandResponse:
        self.received.append(request.register_broker.broker_id)
        return CommandResponse()

    async def DescribeQuorum(self, request: DescribeQuorumRequest, context: Any) -> DescribeQuorumResponse:
        return DescribeQuorumResponse()

    async def FollowMetadata(self, request: FollowMetadataRequest, context: Any) -> AsyncIterator[MetadataBatch]:
        self.received.append(request.broker_id)
        yield MetadataBatch()

    async def BrokerSession(
        self, request_iterator: AsyncIterator[BrokerHeartbeat], context: Any
    ) -> AsyncIterator[BrokerHeartbeatResponse]:
        async for heartbeat in request_iterator:
            self.received.append(heartbeat.broker_id)
            yield BrokerHeartbeatResponse()

    async def Exchange(self, request_iterator: AsyncIterator[RaftMessage], context: Any) -> RaftStreamEnd:
        async for message in request_iterator:
            self.received.append(message.sender_id)
        return RaftStreamEnd()

    async def Replicate(self, request_iterator: object, context: Any) -> None:  # type: ignore[override]
        while (message := await context.read()) is not grpc.aio.EOF:
            self.received.append(message.broker_id)
            await context.write(ReplicaFetchResponse())


class Node:
    """The certificates of one node in a folder."""

    def __init__(self, folder: Path, node_id: int, role: NodeRole = NodeRole.BROKER, *, cluster: str = "test") -> None:
        self._id, self._role, self._cluster = node_id, role, cluster
        self._key_store, self._trust_store = folder / f"{role}-{node_id}.pem", folder / f"{role}-{node_id}-ca.pem"
        self.issue(OLD_CA)
        self.trust(OLD_CA)

    def issue(self, authority: CertificateAuthority, days: int = 1) -> None:
        uri = f"klamm://{self._cluster}/{self._role}/{self._id}"
        self._key_store.write_bytes(authority.issue("node", hosts=["localhost"], uris=[uri], days=days))

    def trust(self, *authorities: CertificateAuthority) -> None:
        self._trust_store.write_bytes(b"".join(each.certificate for each in authorities))

    def network(self) -> NodeNetwork:
        return network_with_certificates(self._key_store, self._trust_store, self._role, self._id)


async def serve(network: NodeNetwork) -> tuple[grpc.aio.Server, str, Servicer]:
    server, servicer = channels.node_server(network), Servicer()
    add_ControllerServicer_to_server(servicer, server)
    add_RaftServicer_to_server(servicer, server)
    add_ReplicationServicer_to_server(servicer, server)
    add_standard_services(server, ()).set_serving(True)
    # With "localhost:0", gRPC takes a free port of ::1, and goes on without 127.0.0.1 if that has the port in use.
    port = channels.open_node_port(server, "127.0.0.1:0", network)
    await server.start()
    return server, f"localhost:{port}", servicer


async def one_of(message: Any) -> AsyncIterator[Any]:
    yield message


async def every_call(channel: grpc.aio.Channel, node_id: int, *, writes: bool = True) -> list[str]:
    """Makes each kind of call in a node's name, and returns how they ended.

    A caller that is refused before its first message must not write to streams: `grpc.aio` of grpcio 1.86.1 may then
    report INTERNAL in place of the server's status.
    """
    register = Command()
    register.register_broker.broker_id = node_id
    controller: Any = ControllerStub(channel)

    async def first(responses: Any) -> None:
        assert await responses.read() is not grpc.aio.EOF

    async def replicate() -> None:
        call: Any = ReplicationStub(channel).Replicate()  # type: ignore[call-arg]
        if writes:
            await call.write(ReplicaFetchRequest(broker_id=node_id))
        await first(call)
        await call.done_writing()

    calls: list[Callable[[], Awaitable[Any]]] = [
        lambda: controller.Submit(register),
        lambda: first(controller.FollowMetadata(FollowMetadataRequest(broker_id=node_id))),
        lambda: first(controller.BrokerSession(one_of(BrokerHeartbeat(broker_id=node_id)) if writes else None)),
        replicate,
    ]
    ended = []
    for call in calls:
        try:
            await call()
            ended.append("OK")
        except grpc.aio.AioRpcError as error:
            ended.append(error.code().name)
    return ended


async def test_a_certificate_is_good_for_its_own_node_only(tmp_path: Path) -> None:
    server, address, servicer = await serve(Node(tmp_path, 1).network())
    try:
        async with channels.controller_channel(address, Node(tmp_path, 2).network()) as channel:
            assert await every_call(channel, 2) == ["OK"] * 4
            assert servicer.received == [2] * 4
            assert await every_call(channel, 3) == ["PERMISSION_DENIED"] * 4
            raft: Any = RaftStub(channel)
            with pytest.raises(grpc.aio.AioRpcError, match="only a controller of this cluster"):
                await raft.Exchange()  # without a message: see `every_call`
        async with channels.raft_channel(address, Node(tmp_path, 2, NodeRole.CONTROLLER).network()) as channel:
            raft = RaftStub(channel)
            with pytest.raises(grpc.aio.AioRpcError, match="the message is from controller 3"):
                await raft.Exchange(one_of(RaftMessage(sender_id=3)))
            assert servicer.received == [2] * 4
            await raft.Exchange(one_of(RaftMessage(sender_id=2)))
            assert servicer.received == [2] * 5
    finally:
        await server.stop(None)


async def test_callers_that_are_not_nodes_are_refused(tmp_path: Path) -> None:
    """The first has no certificate, the second one of another authority, and the third one that has expired."""

    server, address, servicer = await serve(Node(tmp_path, 1).network())
    expired = CertificateAuthority(OLD_CA.key_store, NOW_S - 1_000)
    key_stores = [
        None,
        NEW_CA.issue("stranger", uris=["klamm://test/broker/2"]),
        expired.issue("late", uris=["klamm://test/broker/2"], days=0),
    ]
    try:
        for key_store in key_stores:
            key, chain = (None, None) if key_store is None else (key_store, key_store)
            credentials = grpc.ssl_channel_credentials(OLD_CA.certificate, key, chain)
            async with grpc.aio.secure_channel(address, credentials) as channel:
                assert await every_call(channel, 2, writes=False) == ["UNAVAILABLE"] * 4
        async with channels.controller_channel(address) as channel:
            assert await every_call(channel, 2, writes=False) == ["UNAVAILABLE"] * 4
        client = OLD_CA.issue("alice")  # of the same authority, but no node
        credentials = grpc.ssl_channel_credentials(OLD_CA.certificate, client, client)
        async with grpc.aio.secure_channel(address, credentials) as channel:
            assert await every_call(channel, 2, writes=False) == ["PERMISSION_DENIED"] * 4
            unread: Any = channel.stream_unary("/klamm.v1.Controller/Submit")()
            async with asyncio.timeout(20):  # it must not wait for a request, which could be large
                assert await unread.code() is grpc.StatusCode.PERMISSION_DENIED
        assert not servicer.received
    finally:
        await server.stop(None)


@pytest.mark.job("slow")
async def test_clients_leave_capacity_for_the_calls_of_nodes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Anybody with a certificate may ask for the health of a node. Such calls must not stay open."""
    # gRPC counts a call a little longer than its client sees it, so a limit of a few would refuse calls by chance.
    monkeypatch.setattr(channels, "NODE_CALLS_MAX", 30)

    server, address, _ = await serve(Node(tmp_path, 1).network())
    client = OLD_CA.issue("alice")
    credentials = grpc.ssl_channel_credentials(OLD_CA.certificate, client, client)
    try:
        async with grpc.aio.secure_channel(address, credentials) as channel:
            for _ in range(channels.NODE_CALLS_MAX):
                check: Any = channel.stream_unary("/grpc.health.v1.Health/Check")()  # its request never comes
                watch: Any = channel.unary_stream("/grpc.health.v1.Health/Watch")(b"")
                async with asyncio.timeout(20):
                    assert await check == b"\x08\x01", "serving"
                    assert await watch.code() is grpc.StatusCode.PERMISSION_DENIED
            async with channels.controller_channel(address, Node(tmp_path, 2).network()) as nodes:
                assert await every_call(nodes, 2) == ["OK"] * 4
    finally:
        await server.stop(None)


@pytest.mark.job("slow")
async def test_the_log_says_that_certificates_are_the_reason(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    server, address, _ = await serve(Node(tmp_path, 1).network())
    refused, refuses = Node(tmp_path, 2), Node(tmp_path, 3)
    refused.trust(OLD_CA, NEW_CA)
    refused.issue(NEW_CA)
    refuses.trust(NEW_CA)
    refuses.issue(NEW_CA)
    try:
        for node in (refused, refuses):
            async with channels.controller_channel(address, node.network()) as channel:
                for _ in range(3):
                    assert await every_call(channel, 2, writes=False) == ["UNAVAILABLE"] * 4
    finally:
        await server.stop(None)
    logged = [message for message in caplog.messages if message.startswith("tls_connection_failed address=localhost:")]
    assert len(logged) == 2  # one for each channel, however often it tries
    assert "CERTIFICATE_VERIFY_FAILED" in logged[1]


@pytest.mark.parametrize(
    "reason",
    [
        "Handshake read failed (Endpoint closing)",
        "tcp handshaker shutdown",
        "Handshake timed out",
        "Stream removed (Socket closed)",
        "Handshake read failed (Socket closed)",
    ],
)
def test_a_server_that_stops_or_is_gone_casts_no_doubt_on_certificates(reason: str) -> None:
    assert is_about_certificates("failed to connect to all addresses; last error: UNAVAILABLE: Socket closed")
    assert not is_about_certificates(reason)


@pytest.mark.job("slow")
async def test_a_broker_with_the_certificate_of_another_cluster_gets_the_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("klamm.broker.membership.controller_client.WAIT_WARNING_MS", 0)

    server, address, _ = await serve(Node(tmp_path, 1).network())
    host, _, port = address.partition(":")
    client = ControllerClient([(host, int(port))], SystemClock(), Node(tmp_path, 2, cluster="other").network())
    waiting = asyncio.create_task(client.cluster_id())
    try:
        await until(lambda: re.search("waiting_for_controllers.*names klamm://other/broker/2", caplog.text) is not None)
    finally:
        waiting.cancel()
        await client.close()
        await server.stop(None)


@pytest.mark.job("slow")
async def test_calls_go_on_while_certificates_and_their_authority_are_exchanged(tmp_path: Path) -> None:
    """No call fails, an open stream stays open, and at the end nobody accepts the old authority."""

    nodes = [Node(tmp_path, 1), Node(tmp_path, 2)]
    networks = [node.network() for node in nodes]
    server, address, _ = await serve(networks[0])
    channel = channels.controller_channel(address, networks[1])
    controller: Any = ControllerStub(channel)
    session: Any = controller.BrokerSession()
    done = False

    async def load() -> None:
        while not done:
            await controller.DescribeQuorum(DescribeQuorumRequest())

    async def some_calls() -> None:
        """Also through the stream that was opened at the beginning."""
        for _ in range(20):
            await controller.DescribeQuorum(DescribeQuorumRequest())
        await session.write(BrokerHeartbeat(broker_id=2))
        assert await session.read() is not grpc.aio.EOF

    def look() -> None:
        for network in networks:
            assert network.certificates is not None
            network.certificates.look()

    workers = [asyncio.create_task(load()) for _ in range(4)]
    try:
        await some_calls()
        for step in (
            lambda node: node.trust(OLD_CA, NEW_CA),
            lambda node: node.issue(NEW_CA),
            lambda node: node.trust(NEW_CA),
        ):
            for node in nodes:  # one after the other, as on several machines
                step(node)
                look()
                await some_calls()
        done = True
        await asyncio.gather(*workers)
        old = OLD_CA.issue("node", uris=["klamm://test/broker/2"])
        async with grpc.aio.secure_channel(address, grpc.ssl_channel_credentials(NEW_CA.certificate, old, old)) as late:
            assert await every_call(late, 2, writes=False) == ["UNAVAILABLE"] * 4
    finally:
        done = True
        await asyncio.gather(*workers, return_exceptions=True)
        await channel.close()
        await server.stop(None)
