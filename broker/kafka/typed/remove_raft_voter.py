"""RemoveRaftVoter (key 81), version 0. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class RemoveRaftVoterRequest:
    __slots__ = ()

    cluster_id: str | None
    voter_id: int
    voter_directory_id: UUID | None


@dataclass(slots=True)
class RemoveRaftVoterResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    error_message: str | None
