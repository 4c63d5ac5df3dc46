"""Raft messages over gRPC: one stream to each other controller, and the service that takes theirs.

A stream carries one sender's messages in order; responses travel on the receiver's own stream. Raft copes with loss, so
nothing waits: a message is dropped if its peer is unreachable or the queue is full. A broken stream is opened again
after a pause, which doubles up to a limit until a stream lasts.
"""

import asyncio
import logging
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, Literal, Protocol, override

import grpc
from grpc import aio

from ...base.background import keep_running
from ...base.backoff import Backoff
from ...proto.clock_pb2 import ClockStamp
from ...proto.controller_pb2 import ControllerContacts
from ...proto.identifiers import NodeId
from ...proto.raft_pb2 import RaftMessage, RaftStreamEnd
from ...proto.raft_pb2_grpc import RaftServicer, RaftStub
from ...transport.cancellation import end_tasks
from ...transport.channels import address_of, raft_channel
from ...transport.node_network import TCP, NodeNetwork
from .contract import JOIN_INSTEAD

logger = logging.getLogger(__name__)

QUEUE_MESSAGES_MAX: Final = 10_000
_QUEUE_BYTES_MAX: Final = 256 * 1024 * 1024
_RECONNECT_MS_FIRST: Final = 50
_RECONNECT_MS_MAX: Final = 1000
_SOCKET_LOOKS_MAX: Final = 200
_SOCKET_LOOK_S: Final = 0.005


@dataclass(slots=True)
class MessageCount:
    """Messages since the start, and their size."""

    messages: int = 0
    size_bytes: int = 0

    def add(self, size_bytes: int) -> None:
        self.messages += 1
        self.size_bytes += size_bytes


class PeerClocks(Protocol):
    """What this needs of `NodeClocks`."""

    def stamp(self, role: Literal["controller"], node_id: int) -> ClockStamp: ...

    def received(self, role: Literal["controller"], node_id: int, stamp: ClockStamp) -> None: ...


class PeerContacts(Protocol):
    """What this needs of `Contacts`."""

    def report_for(self, receiver: NodeId) -> ControllerContacts | None: ...

    def received(self, sender: NodeId, contacts: ControllerContacts) -> None: ...


class GrpcRaftTransport(RaftServicer):
    """`RaftTransport` over gRPC. Add it to a server with `add_RaftServicer_to_server` before the server starts."""

    def __init__(
        self, *, network: NodeNetwork = TCP, clocks: PeerClocks | None = None, contacts: PeerContacts | None = None
    ) -> None:
        """Creates the transport.

        With `clocks`, the messages also carry the stamps by which controllers compare their clocks. With
        `contacts`, they say which nodes the sender hears.
        """
        self._network = network
        self._clocks = clocks
        self._contacts = contacts
        self.sent = MessageCount()
        self.received = MessageCount()
        self._peers: dict[NodeId, Peer] = {}
        self._cluster_token: str | None = None
        self._on_message: Callable[[NodeId, RaftMessage], None] | None = None
        self._on_connection: Callable[[NodeId, bool], None] | None = None
        self._tasks: dict[NodeId, asyncio.Task[None]] = {}
        self._incoming: dict[NodeId, object] = {}  # the newest stream of each peer

    async def start(
        self,
        cluster_token: str,
        on_message: Callable[[NodeId, RaftMessage], None],
        on_connection: Callable[[NodeId, bool], None],
    ) -> None:
        """Begins to exchange messages; the callbacks run on this event loop."""
        self._cluster_token = cluster_token
        self._on_message = on_message
        self._on_connection = on_connection

    def reach(self, addresses: Mapping[NodeId, tuple[str, int]]) -> None:
        """Keeps streams to these controllers, and ends those to others."""
        if self._on_connection is None:
            return
        for node_id, peer in list(self._peers.items()):
            if addresses.get(node_id) != peer.place:
                self._tasks.pop(node_id).cancel()
                del self._peers[node_id]
        for node_id, (host, port) in addresses.items():
            if node_id not in self._peers:
                peer = self._peers[node_id] = Peer(node_id, host, port, self._network, self.sent)
                connect = partial(peer.run, self._on_connection)
                self._tasks[node_id] = keep_running(connect, name="raft-to", subject=node_id)

    async def stop(self) -> None:
        """Ends the streams; queued messages are lost. Idempotent."""
        self._on_message = self._on_connection = None
        tasks, self._tasks = self._tasks, {}
        await end_tasks(*tasks.values())

    def send(self, node_id: NodeId, message: RaftMessage) -> None:
        """Queues a message; drops it if the peer is unreachable or does not keep up."""
        message.cluster_token = self._cluster_token or ""
        peer = self._peers.get(node_id)
        if peer is not None:
            if self._clocks is not None:
                message.clock.CopyFrom(self._clocks.stamp("controller", node_id))
            if self._contacts is not None and (contacts := self._contacts.report_for(node_id)) is not None:
                message.contacts.CopyFrom(contacts)
            peer.send(message)

    def is_connected(self, node_id: NodeId) -> bool:
        """Returns True if a stream to the peer is open."""
        peer = self._peers.get(node_id)
        return peer is not None and peer.connected

    @override
    async def Exchange(
        self, request_iterator: AsyncIterator[RaftMessage], context: aio.ServicerContext[RaftMessage, RaftStreamEnd]
    ) -> RaftStreamEnd:
        """Receives another controller's messages until its stream ends."""
        if self._on_message is None:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "this controller does not take part in a quorum yet")
        await context.send_initial_metadata(())
        sender: NodeId | None = None
        try:
            async for message in request_iterator:
                if not is_same_quorum(message.cluster_token, self._cluster_token or ""):
                    logger.error(
                        "raft_message_refused sender=%d quorum=%s own_quorum=%s",
                        message.sender_id,
                        message.cluster_token,
                        self._cluster_token,
                    )
                    await context.abort(
                        grpc.StatusCode.PERMISSION_DENIED,
                        f"controller {message.sender_id} was formatted for the quorum {message.cluster_token!r}, but "
                        f"here is {self._cluster_token!r}. Correct controller.quorum.voters if it is wrong. "
                        f"{JOIN_INSTEAD}",
                    )
                if self._on_message is None:
                    break
                if sender is None:
                    sender = NodeId(message.sender_id)
                    self._incoming[sender] = context
                self.received.add(message.ByteSize())
                if self._clocks is not None and message.HasField("clock"):
                    self._clocks.received("controller", sender, message.clock)
                if self._contacts is not None and message.HasField("contacts"):
                    self._contacts.received(sender, message.contacts)
                self._on_message(sender, message)
        finally:
            # Messages sent before the peer died may be read after the stream to it broke, and look like signs of life.
            if sender is not None and self._incoming.get(sender) is context:  # else it has already reconnected
                del self._incoming[sender]
                if self._on_connection is not None:
                    self._on_connection(sender, False)
        return RaftStreamEnd()


class Peer:
    """The stream to one other controller."""

    def __init__(
        self, node_id: NodeId, host: str, port: int, network: NodeNetwork = TCP, sent: MessageCount | None = None
    ) -> None:
        self.node_id = node_id
        self._sent = sent or MessageCount()
        self._network = network
        self.place = (host, port)
        self._address = address_of(host, port)
        self.connected = False
        self._queue: deque[RaftMessage] = deque()
        self._queue_bytes = 0
        self._dropping = False
        self._wake = asyncio.Event()
        self._refusal: str | None = None

    @property
    def queued(self) -> int:
        """How many messages wait."""
        return len(self._queue)

    def send(self, message: RaftMessage) -> None:
        """Queues or drops."""
        if not self.connected:
            return
        size = message.ByteSize()
        if len(self._queue) >= QUEUE_MESSAGES_MAX or self._queue_bytes + size > _QUEUE_BYTES_MAX:
            if not self._dropping:
                logger.warning("raft_message_dropped peer=%d queued_bytes=%d", self.node_id, self._queue_bytes)
            self._dropping = True
            return
        self._dropping = False
        self._queue.append(message)
        self._queue_bytes += size
        self._wake.set()

    async def run(self, on_connection: Callable[[NodeId, bool], None]) -> None:
        """Keeps a stream open until cancelled."""
        for _ in range(_SOCKET_LOOKS_MAX):
            if not self._network.lacks_socket(self._address):
                break
            await asyncio.sleep(_SOCKET_LOOK_S)
        backoff = reconnect_backoff()
        async with raft_channel(self._address, self._network) as channel:
            stub = RaftStub(channel)
            while True:
                call: Any = stub.Exchange()
                opened_s = asyncio.get_running_loop().time()
                try:
                    async with asyncio.timeout(self._network.setup_timeout_ms / 1000):
                        await call.wait_for_connection()
                        await call.initial_metadata()
                    self._set_connected(True, on_connection)
                    await self._carry(call)
                except (aio.AioRpcError, aio.UsageError, asyncio.InvalidStateError, TimeoutError) as error:
                    self._note_refusal(error)
                    if self.connected:
                        logger.info("raft_stream_broken peer=%d error=%s", self.node_id, _brief(error))
                finally:
                    call.cancel()
                    self._set_connected(False, on_connection)
                wait_ms = wait_before_next(backoff, 1000 * (asyncio.get_running_loop().time() - opened_s))
                await asyncio.sleep(wait_ms / 1000)

    def _note_refusal(self, error: BaseException) -> None:
        """Logs once why the peer refuses this controller: trying again does not help, so somebody must act."""
        if isinstance(error, aio.AioRpcError) and error.code() is grpc.StatusCode.PERMISSION_DENIED:
            if error.details() != self._refusal:
                logger.error("raft_refused peer=%d reason=%s", self.node_id, error.details())
            self._refusal = error.details()

    async def _carry(self, call: Any) -> None:
        """Writes queued messages until the stream breaks; notices a break even while the queue is empty."""
        call.add_done_callback(lambda _: self._wake.set())
        while not call.done():
            while self._queue:
                message = self._queue.popleft()
                size = message.ByteSize()
                self._queue_bytes -= size
                self._sent.add(size)
                await call.write(message)
            self._wake.clear()
            if not self._queue and not call.done():
                await self._wake.wait()
        await call  # raises what broke it

    def _set_connected(self, connected: bool, on_connection: Callable[[NodeId, bool], None]) -> None:
        if connected == self.connected:
            return
        self.connected = connected
        self._queue.clear()
        self._queue_bytes = 0
        on_connection(self.node_id, connected)


def is_same_quorum(token: str, own_token: str) -> bool:
    """Returns True if two controllers may talk to each other.

    Those that joined later name no voters; their log does.
    """
    quorum_id, _, voters = token.rpartition("/")
    own_quorum_id, _, own_voters = own_token.rpartition("/")
    return quorum_id == own_quorum_id and (voters == own_voters or not voters or not own_voters)


def reconnect_backoff() -> Backoff:
    """Returns the pauses between the streams to one peer."""
    return Backoff(_RECONNECT_MS_FIRST, _RECONNECT_MS_MAX)


def wait_before_next(backoff: Backoff, lasted_ms: float) -> float:
    """Returns the pause before the next stream.

    A peer without a formatted folder accepts each stream and ends it at once.
    """
    if lasted_ms > _RECONNECT_MS_MAX:
        backoff.reset()
    return backoff.next_ms()


def _brief(error: BaseException) -> str:
    return error.code().name if isinstance(error, aio.AioRpcError) else type(error).__name__
