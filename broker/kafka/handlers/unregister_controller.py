"""UnregisterController (key 94), version 0 (KIP-1312): the last step in the removal of a controller.

In Kafka, the registration of a removed controller stays in the metadata, and can prevent upgrades. Klamm knows its
controllers from the voters alone, so RemoveRaftVoter has left nothing behind, and this request only confirms that.
Unlike Kafka, Klamm refuses it for every controller that still has a vote.
"""

from ....cluster.security.acls import Operation, ResourceType
from ....proto.controller_pb2 import DescribeQuorumResponse
from ....proto.errors import ErrorCode
from ....proto.identifiers import NONE_ID
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.unregister_controller import UnregisterControllerRequest, UnregisterControllerResponse
from .shared.fields import error_message


async def handle(request: UnregisterControllerRequest, context: RequestContext) -> UnregisterControllerResponse:
    """Succeeds for a controller that has taken part in the quorum, and has no vote now."""
    if context.allows(Operation.ALTER, ResourceType.CLUSTER):
        error, message = _outcome(request.controller_id, await context.broker.admin.controller.describe_quorum())
    else:
        error, message = ErrorCode.CLUSTER_AUTHORIZATION_FAILED, ""
    return UnregisterControllerResponse(
        throttle_time=NO_THROTTLE, error_code=error, error_message=error_message(error, message)
    )


def _outcome(controller_id: int, quorum: DescribeQuorumResponse | None) -> tuple[ErrorCode, str]:
    if quorum is None or quorum.active_controller_id == NONE_ID:
        return ErrorCode.REQUEST_TIMED_OUT, "there is no active controller"
    if any(node.controller_id == controller_id for node in quorum.nodes):
        return ErrorCode.INVALID_REQUEST, (
            f"Controller {controller_id} still has a vote. Remove it first: `klamm controller remove {controller_id}` "
            "or `kafka-metadata-quorum remove-controller`."
        )
    if controller_id in quorum.participants or any(node.controller_id == controller_id for node in quorum.observers):
        return ErrorCode.NONE, ""
    return ErrorCode.CONTROLLER_ID_NOT_REGISTERED, f"Controller ID {controller_id} is not currently registered."
