"""The gRPC service `Controller`. It passes calls on to the active controller, the sessions and the metadata log."""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Final, Protocol, override

import grpc
import grpc.aio
from google.protobuf.message import DecodeError

from ..base.background import start_task
from ..proto.command_pb2 import Command, CommandResponse
from ..proto.controller_pb2 import (
    BrokerHeartbeat,
    BrokerHeartbeatResponse,
    DescribeQuorumRequest,
    DescribeQuorumResponse,
    FollowMetadataRequest,
    QuorumNode,
    ReportStallRequest,
    ReportStallResponse,
)
from ..proto.controller_pb2_grpc import ControllerServicer
from ..proto.errors import ERROR_CODE_KEY, ErrorCode
from ..proto.identifiers import NONE_ID, BrokerEpoch, BrokerId, NodeId
from ..proto.links_pb2 import LinkReport
from ..proto.metadata_pb2 import MetadataBatch
from .active_controller import PROPOSE_TIMEOUT_MS, ActiveController
from .contacts import Contacts
from .metadata_log import snapshot_batches
from .problems import cluster_report
from .raft.contract import RaftRole
from .raft.reconfiguration import Observer
from .raft.voters import Voter
from .session_driver import SessionDriver, SessionStream
from .state_machine import MetadataStateMachine

logger = logging.getLogger(__name__)

# The response comes a little before the caller gives up, so that it learns the reason.
_RESPONSE_MARGIN_MS: Final = 50
TIMEOUT_EXCESS_MAX: Final = 1.05
"""The timeout that a server sees is at most this many times the caller's own. grpcio 1.86.1 rounds it up by 1 %, and
may send a recent one that is 3 % longer, because HPACK has that in its table."""

Context = grpc.aio.ServicerContext


class QuorumView(Protocol):
    """What this needs of `RaftNode` to describe the quorum."""

    @property
    def role(self) -> RaftRole: ...

    @property
    def term(self) -> int: ...

    @property
    def commit_index(self) -> int: ...

    @property
    def last_index(self) -> int: ...

    @property
    def is_voter(self) -> bool: ...

    @property
    def quorum_id(self) -> str: ...

    @property
    def participants(self) -> tuple[NodeId, ...]: ...

    @property
    def voters(self) -> Mapping[NodeId, Voter]: ...

    @property
    def observers(self) -> Mapping[NodeId, Observer]: ...

    def lag_of(self, node_id: NodeId) -> int | None: ...

    def times_of(self, node_id: NodeId, *, is_observer: bool = False) -> tuple[int | None, int | None]: ...

    def is_reachable(self, node_id: NodeId) -> bool: ...


class ControllerService(ControllerServicer):
    """Lives on one event loop. Any controller follows and describes; only the active one submits and holds sessions."""

    def __init__(
        self,
        *,
        node_id: NodeId,
        raft: QuorumView,
        machine: MetadataStateMachine,
        controller: ActiveController,
        sessions: SessionDriver,
        contacts: Contacts | None = None,
        link_reports: Callable[[], list[LinkReport]] = list,
        update_problems: Callable[[], None] = lambda: None,
        uses_unix_sockets: bool = False,
    ) -> None:
        self._node_id = node_id
        self._raft = raft
        self._machine = machine
        self._controller = controller
        self._sessions = sessions
        self._contacts = contacts
        self._link_reports = link_reports
        self._update_problems = update_problems  # for those that depend on the voters, whose changes raise no event
        self._uses_unix_sockets = uses_unix_sockets
        self._closed = False

    def close(self) -> None:
        """Ends the metadata streams, which never end by themselves."""
        self._closed = True
        self._machine.log.wake()

    @override
    async def Submit(self, request: Command, context: Context[Command, CommandResponse]) -> CommandResponse:
        """Carries out one command, or names the active controller."""
        remaining_s = context.time_remaining()
        if remaining_s is None:
            timeout_ms = PROPOSE_TIMEOUT_MS
        else:
            caller_waits_ms = int(remaining_s * 1000 / TIMEOUT_EXCESS_MAX)
            timeout_ms = caller_waits_ms - _RESPONSE_MARGIN_MS
        return await self._controller.submit(request, timeout_ms=timeout_ms)

    @override
    async def BrokerSession(
        self,
        request_iterator: AsyncIterator[BrokerHeartbeat],
        context: Context[BrokerHeartbeat, BrokerHeartbeatResponse],
    ) -> AsyncIterator[BrokerHeartbeatResponse]:
        """Receives heartbeats and sends responses. Ends when this controller is not active."""
        stream = self._sessions.open()
        reader = start_task(self._read_heartbeats(stream, request_iterator), name="heartbeat-reader")
        try:
            while (response := await stream.next_response()) is not None:
                yield self._sessions.stamped(stream, response)
        finally:
            reader.cancel()
            self._sessions.closed(stream)
            await asyncio.wait({reader})

    async def _read_heartbeats(self, stream: SessionStream, heartbeats: AsyncIterator[BrokerHeartbeat]) -> None:
        try:
            await self._sessions.read(stream, heartbeats)
        except (DecodeError, grpc.RpcError, grpc.aio.BaseError) as error:
            logger.info("broker_stream_failed error=%r", error)

    @override
    async def ReportStall(
        self, request: ReportStallRequest, context: Context[ReportStallRequest, ReportStallResponse]
    ) -> ReportStallResponse:
        """Extends the session of a broker whose event loop is held up."""
        self._sessions.stall_reported(BrokerId(request.broker_id), BrokerEpoch(request.broker_epoch))
        return ReportStallResponse()

    @override
    async def FollowMetadata(
        self, request: FollowMetadataRequest, context: Context[FollowMetadataRequest, MetadataBatch]
    ) -> AsyncIterator[MetadataBatch]:
        """Streams committed records from an offset on. If they are no longer kept, it begins with a snapshot."""
        log = self._machine.log
        while self._machine.image.cluster_id is None and not self._closed:
            await log.wait_for_change()
        cluster_id = self._machine.image.cluster_id
        if request.cluster_id and request.cluster_id != cluster_id:
            message = (
                f"broker {request.broker_id} belongs to cluster {request.cluster_id}, this is cluster {cluster_id}"
            )
            logger.warning("metadata_follower_refused broker=%d error=%s", request.broker_id, message)
            context.set_trailing_metadata(((ERROR_CODE_KEY, str(int(ErrorCode.INCONSISTENT_CLUSTER_ID))),))
            await context.abort(grpc.StatusCode.FAILED_PRECONDITION, message)
        next_offset = request.next_offset
        if next_offset < 0:
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, f"next_offset must be at least 0, not {next_offset}")
        while not self._closed and not self._controller.history.has_seen(request.broker_id, request.seen):
            if self._controller.history.is_behind:
                await context.abort(grpc.StatusCode.UNAVAILABLE, "the controllers are behind the brokers")
            await log.wait_for_change()
        while not self._closed:
            history = self._machine.state.history
            if next_offset < log.start_offset:
                image = self._machine.image  # immutable: later commits follow it in the stream
                for batch in snapshot_batches(image):
                    batch.tenure_id = history.tenure_id_at(batch.end_offset)
                    yield batch
                next_offset = image.end_offset
            elif (records := log.read(next_offset)) is None:
                # The broker may also be ahead of this controller, which will catch up.
                await log.wait_for_change()
            else:
                records.tenure_id = history.tenure_id_at(records.end_offset)
                yield records
                next_offset = records.end_offset

    @override
    async def DescribeQuorum(
        self, request: DescribeQuorumRequest, context: Context[DescribeQuorumRequest, DescribeQuorumResponse]
    ) -> DescribeQuorumResponse:
        """Returns the leader, and how far each controller is, as far as this one knows."""
        image = self._machine.image
        if self._contacts is not None and request.HasField("seen") and request.seen.cluster_id == image.cluster_id:
            self._contacts.heard(BrokerId(request.broker_id))
        is_current = self._controller.history.has_seen(request.broker_id, request.seen)
        self._update_problems()
        active_id = self._controller.active_id
        is_ready = self._controller.is_active or (active_id is not None and active_id != self._node_id)
        return DescribeQuorumResponse(
            controller_id=self._node_id,
            active_controller_id=NONE_ID if active_id is None else active_id,
            controller_epoch=self._raft.term,
            commit_index=self._raft.commit_index,
            metadata_end_offset=image.end_offset,
            cluster_id=image.cluster_id or "",
            nodes=[self._node(voter, active_id) for voter in self._raft.voters.values()],
            observers=[self._observer(observer) for _, observer in sorted(self._raft.observers.items())],
            ready=is_ready and is_current,
            is_behind=self._controller.history.is_behind,
            voter=self._raft.is_voter,
            participants=self._raft.participants,
            quorum_id=self._raft.quorum_id,
            disks=self._sessions.disks(),
            problems=None
            if request.without_problems
            else cluster_report(self._controller.problems, self._sessions.problems(), image),
            links=None if request.without_problems else self._link_reports(),
            fenced_brokers=[broker_id for broker_id, broker in image.brokers.items() if broker.fenced],
        )

    def _observer(self, observer: Observer) -> QuorumNode:
        voter = observer.voter
        heard_ms, caught_up_ms = self._raft.times_of(voter.node_id, is_observer=True)
        return QuorumNode(
            controller_id=voter.node_id,
            host=voter.host,
            port=voter.port,
            reachable=self._raft.is_reachable(voter.node_id),
            log_end_index=observer.match_index,
            lag=self._raft.last_index - observer.match_index,
            directory_id=voter.directory_id,
            last_heard_ms=heard_ms,
            last_caught_up_ms=caught_up_ms,
            uses_unix_socket=self._uses_unix_sockets,
        )

    def _node(self, voter: Voter, active_id: NodeId | None) -> QuorumNode:
        node_id = voter.node_id
        leads = self._raft.role is RaftRole.LEADER
        log_end_index = NONE_ID
        lag = NONE_ID
        if node_id == self._node_id:
            log_end_index = self._raft.last_index
            if leads:
                lag = 0
        elif leads:
            known = self._raft.lag_of(node_id)
            if known is not None:
                log_end_index = self._raft.last_index - known
                lag = known
        heard_ms, caught_up_ms = self._raft.times_of(node_id)
        return QuorumNode(
            controller_id=node_id,
            host=voter.host,
            port=voter.port,
            directory_id=voter.directory_id,
            reachable=node_id == self._node_id or self._raft.is_reachable(node_id),
            log_end_index=log_end_index,
            lag=lag,
            is_leader=node_id == active_id,
            last_heard_ms=heard_ms,
            last_caught_up_ms=caught_up_ms,
            uses_unix_socket=self._uses_unix_sockets,
        )
