"""FindCoordinator (key 10), versions 0 to 6. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class FindCoordinatorRequest:
    __slots__ = ()

    key_type: int = 0  # versions 1 to 6
    coordinator_keys: tuple[str, ...] = ()  # versions 4 to 6
    key: str = ""  # versions 0 to 3


@dataclass(slots=True)
class FindCoordinatorResponse:
    throttle_time: timedelta  # versions 1 to 6
    coordinators: tuple[Coordinator, ...]  # versions 4 to 6
    error_code: ErrorCode = ErrorCode.NONE  # versions 0 to 3
    error_message: str | None = None  # versions 1 to 3
    node_id: int = 0  # versions 0 to 3
    host: str = ""  # versions 0 to 3
    port: int = 0  # versions 0 to 3


@dataclass(slots=True)
class Coordinator:
    key: str
    node_id: int
    host: str
    port: int
    error_code: ErrorCode
    error_message: str | None
