"""Asks a controller directly for the state of the metadata quorum. Used by `klamm status`."""

from typing import TYPE_CHECKING
from uuid import UUID

from ..structs import QuorumInfo, QuorumNodeInfo

if TYPE_CHECKING:
    from ...proto.controller_pb2 import DescribeQuorumResponse, QuorumNode


def describe_quorum(address: str, timeout_ms: float = 2000) -> QuorumInfo:
    """Returns the response of the controller at host:port.

    :raises NetworkError: nothing listens there
    :raises RequestTimedOutError: it does not respond in time
    """
    from .loop_thread import loop_thread

    return loop_thread().run(describe_quorum_async(address, timeout_ms))


async def describe_quorum_async(address: str, timeout_ms: float = 2000) -> QuorumInfo:
    """Describes the quorum as `describe_quorum` does, on the running event loop."""
    return quorum_info(await ask_controller(address, timeout_ms))


async def ask_controller(address: str, timeout_ms: float) -> DescribeQuorumResponse:
    """Returns the response as it came.

    :raises KafkaError: see `describe_quorum`
    """
    from ...proto.controller_pb2 import DescribeQuorumRequest
    from ...proto.controller_pb2_grpc import ControllerStub
    from ...transport.channels import client_channel
    from .fork import GrpcUser, check_fork
    from .transport import call

    check_fork()
    user = GrpcUser("the connection to a controller")
    user.connect()
    async with client_channel(address) as channel:
        stub = ControllerStub(channel)
        response: DescribeQuorumResponse = await call(stub.DescribeQuorum, DescribeQuorumRequest(), timeout_ms)
    return response


def quorum_info(response: DescribeQuorumResponse) -> QuorumInfo:
    """Converts the response to the public type."""
    return QuorumInfo(
        controller_id=response.controller_id,
        active_controller_id=_known(response.active_controller_id),
        controller_epoch=response.controller_epoch,
        commit_index=response.commit_index,
        metadata_end_offset=response.metadata_end_offset,
        cluster_id=response.cluster_id or None,
        ready=response.ready,
        voter=response.voter,
        nodes=tuple(map(controller_info, response.nodes)),
        observers=tuple(map(controller_info, response.observers)),
    )


def controller_info(node: QuorumNode) -> QuorumNodeInfo:
    """Converts one controller of a response to the public type."""
    return QuorumNodeInfo(
        controller_id=node.controller_id,
        host=node.host,
        port=node.port,
        reachable=node.reachable,
        log_end_index=_known(node.log_end_index),
        lag=_known(node.lag),
        is_leader=node.is_leader,
        directory_id=UUID(bytes=node.directory_id) if node.directory_id else None,
        last_heard_ms=node.last_heard_ms or None,
        last_caught_up_ms=node.last_caught_up_ms or None,
        uses_unix_socket=node.uses_unix_socket,
    )


def _known(number: int) -> int | None:
    return None if number < 0 else number
