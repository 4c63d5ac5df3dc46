"""DescribeQuorum (key 55), versions 0 to 2: the state of the controllers' Raft quorum (KIP-595).

    1    when each voter last fetched, and was last caught up (KIP-836); here, a fetch is any response to the leader
    2    error messages, and the addresses of the controllers (KIP-853)

In Kafka's protocol the quorum is partition 0 of topic __cluster_metadata. Offsets are those of the Raft log. Observers
are controllers without a vote. Brokers are none, because they read the metadata from any controller. The controllers
that the quorum began with have no directory id.
"""

from typing import Final
from uuid import UUID

from ....cluster.security.acls import Operation, ResourceType
from ....cluster.topic_names import CLUSTER_METADATA_TOPIC
from ....proto import controller_pb2
from ....proto.controller_pb2 import QuorumNode
from ....proto.errors import ErrorCode
from ....proto.identifiers import NONE_ID
from ..context import RequestContext
from ..typed.describe_quorum import (
    DescribeQuorumRequest,
    DescribeQuorumResponse,
    Listener,
    Node,
    PartitionData,
    ReplicaState,
    TopicData,
)

_LISTENER: Final = "CONTROLLER"
_EPOCH_MAX: Final = 2**31 - 1


async def handle(request: DescribeQuorumRequest, context: RequestContext) -> DescribeQuorumResponse:
    """Responds with the view of the active controller, or of any controller that answers."""
    asked = [(topic.topic_name, tuple(part.partition_index for part in topic.partitions)) for topic in request.topics]
    if asked != [(CLUSTER_METADATA_TOPIC, (0,))]:
        return _response(
            context, [(name, partitions, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION) for name, partitions in asked]
        )
    if not context.allows(Operation.DESCRIBE, ResourceType.CLUSTER):
        return _refused(ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    quorum = await context.broker.admin.controller.describe_quorum()
    if quorum is None:
        return _refused(ErrorCode.REQUEST_TIMED_OUT, "no controller answers")
    leads = quorum.active_controller_id != NONE_ID
    error = ErrorCode.NONE if leads else ErrorCode.NOT_LEADER_OR_FOLLOWER
    return _response(context, [(CLUSTER_METADATA_TOPIC, (0,), error)], quorum if leads else None)


def _refused(error: ErrorCode, message: str = "") -> DescribeQuorumResponse:
    return DescribeQuorumResponse(
        error_code=error,
        error_message=message or error.message,
        topics=(),
        nodes=(),
    )


def _response(
    context: RequestContext,
    topics: list[tuple[str, tuple[int, ...], ErrorCode]],
    quorum: controller_pb2.DescribeQuorumResponse | None = None,
) -> DescribeQuorumResponse:
    return DescribeQuorumResponse(
        error_code=ErrorCode.NONE,
        error_message=None,
        topics=tuple(
            TopicData(
                topic_name=name,
                partitions=tuple(_partition(partition, error, quorum) for partition in partitions),
            )
            for name, partitions, error in topics
        ),
        nodes=_nodes(quorum) if quorum and context.api_version >= 2 else (),
    )


def _partition(partition: int, error: ErrorCode, quorum: controller_pb2.DescribeQuorumResponse | None) -> PartitionData:
    return PartitionData(
        partition_index=partition,
        error_code=error,
        error_message=error.message if error else None,
        leader_id=NONE_ID if quorum is None else quorum.active_controller_id,
        leader_epoch=NONE_ID if quorum is None else min(quorum.controller_epoch, _EPOCH_MAX),
        high_watermark=NONE_ID if quorum is None else quorum.commit_index,
        current_voters=() if quorum is None else tuple(_voter(node) for node in quorum.nodes),
        observers=() if quorum is None else tuple(_voter(node) for node in quorum.observers),
    )


def _voter(node: QuorumNode) -> ReplicaState:
    return ReplicaState(
        replica_id=node.controller_id,
        replica_directory_id=UUID(bytes=node.directory_id) if node.directory_id else None,
        log_end_offset=node.log_end_index,
        last_fetch_timestamp=node.last_heard_ms or NONE_ID,
        last_caught_up_timestamp=node.last_caught_up_ms or NONE_ID,
    )


def _nodes(quorum: controller_pb2.DescribeQuorumResponse) -> tuple[Node, ...]:
    """Returns each node once. A controller that replaces another one has its id, and follows before it votes."""
    by_id = {node.controller_id: node for node in (*quorum.nodes, *quorum.observers)}
    return tuple(_node(node) for node in by_id.values())


def _node(node: QuorumNode) -> Node:
    listener = Listener(name=_LISTENER, host=node.host, port=node.port)
    return Node(node_id=node.controller_id, listeners=(listener,))
