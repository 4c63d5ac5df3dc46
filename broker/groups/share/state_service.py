"""Answers the requests of proto/share_state.proto, from other brokers and from this one. It has no rules of its own."""

from collections.abc import Awaitable, Callable
from typing import Final

from ....proto.forwarding_pb2 import ForwardedRequest, ForwardedResponse
from ....proto.identifiers import PARTITIONS_PER_REQUEST_MAX
from ....proto.kafka_types import WireError
from ....proto.share_state_pb2 import (
    SharePartitionRequest,
    SharePartitionResponse,
    ShareStateRequest,
    ShareStateResponse,
)
from ...shares.leader_answers import LeaderAnswers
from ...shares.snapshot_codec import check_snapshot
from ...shares.state_requests import partition_of
from ..coordinator import GroupCoordinator
from .slowest_groups import slowest_groups
from .unfinished_jobs import unfinished_jobs

type _Answer = Callable[[str, SharePartitionRequest], Awaitable[SharePartitionResponse]]

_TOPIC_ID_BYTES: Final = 16
_WITH_SNAPSHOTS: Final = (ShareStateRequest.WRITE, ShareStateRequest.PROGRESS)


class StateService:
    """One per broker."""

    def __init__(self, groups: GroupCoordinator, leader: LeaderAnswers) -> None:
        self._groups = groups
        self._answers: dict[int, _Answer] = {
            ShareStateRequest.LOAD: lambda *asked: groups.share_state.load(*asked),
            ShareStateRequest.CHECK: lambda *asked: groups.share_state.check(*asked),
            ShareStateRequest.START: leader.start,
            ShareStateRequest.PROGRESS: leader.progress,
            ShareStateRequest.FENCE: leader.fence,
        }

    async def handle(self, request: ForwardedRequest, held: object) -> ForwardedResponse:
        """Serves a request that came through `ForwardingService`."""
        return ForwardedResponse(share_state=await self.respond(request.share_state))

    async def respond(self, request: ShareStateRequest) -> ShareStateResponse:
        if problem := _problem(request):
            return ShareStateResponse(problem=problem)
        if request.kind == ShareStateRequest.WRITE:
            writes = [
                (partition_of(write), write.state_epoch, write.sequence, write.snapshot, write.base_sequence)
                for write in request.partitions
            ]
            errors = await self._groups.write_share_state(request.group_id, writes)
            return ShareStateResponse(partitions=[SharePartitionResponse(error_code=error) for error in errors])
        if request.kind == ShareStateRequest.UNFINISHED:
            return await unfinished_jobs(self._groups.shards(), [partition_of(asked) for asked in request.partitions])
        if request.kind == ShareStateRequest.SLOWEST:
            return await slowest_groups(self._groups.shards(), request.partitions)
        answer = self._answers.get(request.kind)
        if answer is None:
            return ShareStateResponse(problem="this broker does not know such a request")
        return ShareStateResponse(partitions=[await answer(request.group_id, asked) for asked in request.partitions])


def _problem(request: ShareStateRequest) -> str:
    """Returns why no broker can have sent this request; "" if it is valid."""
    if len(request.partitions) > PARTITIONS_PER_REQUEST_MAX:
        return f"a request may have at most {PARTITIONS_PER_REQUEST_MAX} partitions"
    if any(len(asked.topic_id) != _TOPIC_ID_BYTES for asked in request.partitions):
        return f"a topic id has {_TOPIC_ID_BYTES} bytes"
    try:
        for asked in request.partitions if request.kind in _WITH_SNAPSHOTS else ():
            check_snapshot(asked.snapshot)
    except WireError as error:
        return str(error)
    return ""
