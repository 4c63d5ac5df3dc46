"""AddRaftVoter (key 80), versions 0 to 1. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta
from uuid import UUID

from ....proto.errors import ErrorCode


class AddRaftVoterRequest:
    __slots__ = ()

    cluster_id: str | None
    timeout: timedelta
    voter_id: int
    voter_directory_id: UUID | None
    listeners: tuple[RequestListener, ...]
    ack_when_committed: bool = True  # version 1


class RequestListener:
    __slots__ = ()

    name: str
    host: str
    port: int


@dataclass(slots=True)
class AddRaftVoterResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    error_message: str | None
