"""AddRaftVoter (key 80), versions 0 and 1 (KIP-853): gives a vote to a controller that follows the log of the quorum.

Version 1 may ask for a response before the change is committed. That would say little, so it comes afterwards, too.

The rules for changes are in `controller/raft/voters.py`. A controller has one endpoint, so only the first one counts.
"""

from ....cluster.security.acls import Operation, ResourceType
from ....proto.command_pb2 import AddControllerCommand, Command
from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.add_raft_voter import AddRaftVoterRequest, AddRaftVoterResponse
from .shared.fields import error_message, milliseconds


async def handle(request: AddRaftVoterRequest, context: RequestContext) -> AddRaftVoterResponse:
    """Responds once the controller has copied the log, and its vote is committed."""
    error, message = await change_voters(context, _command(request), request.cluster_id, milliseconds(request.timeout))
    return AddRaftVoterResponse(
        throttle_time=NO_THROTTLE, error_code=error, error_message=error_message(error, message)
    )


async def change_voters(
    context: RequestContext, command: Command, cluster_id: str | None, timeout_ms: int
) -> tuple[ErrorCode, str]:
    """Asks the controllers to change the quorum, if the client means this cluster. Returns an error and its message."""
    if not context.allows(Operation.ALTER, ResourceType.CLUSTER):
        return ErrorCode.CLUSTER_AUTHORIZATION_FAILED, ""
    if cluster_id is not None and cluster_id != context.broker.image().cluster_id:
        return ErrorCode.INCONSISTENT_CLUSTER_ID, ""
    response = await context.commands.submit(command, timeout_ms)
    return ErrorCode.of(response.error_code), response.error_message


def _command(request: AddRaftVoterRequest) -> Command:
    directory_id = request.voter_directory_id
    command = AddControllerCommand(
        controller_id=request.voter_id, directory_id=b"" if directory_id is None else directory_id.bytes
    )
    if request.listeners:
        command.host, command.port = request.listeners[0].host, request.listeners[0].port
    return Command(add_controller=command)
