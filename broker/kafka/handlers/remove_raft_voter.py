"""RemoveRaftVoter (key 81), version 0 (KIP-853): takes away a controller's vote.

The controllers that the quorum began with have no directory id: clients send that of 16 zeros for them.
"""

from typing import Final

from ....proto.command_pb2 import Command, RemoveControllerCommand
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.remove_raft_voter import RemoveRaftVoterRequest, RemoveRaftVoterResponse
from .add_raft_voter import change_voters
from .shared.fields import error_message

TIMEOUT_MS: Final = 30_000
"""The request has no time-out of its own."""


async def handle(request: RemoveRaftVoterRequest, context: RequestContext) -> RemoveRaftVoterResponse:
    """Responds once the removal is committed."""
    directory_id = request.voter_directory_id
    command = RemoveControllerCommand(
        controller_id=request.voter_id, directory_id=b"" if directory_id is None else directory_id.bytes
    )
    error, message = await change_voters(context, Command(remove_controller=command), request.cluster_id, TIMEOUT_MS)
    return RemoveRaftVoterResponse(
        throttle_time=NO_THROTTLE, error_code=error, error_message=error_message(error, message)
    )
