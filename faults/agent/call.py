"""The interface that each listener gives to faults, so that the same code applies them for Kafka's protocol, gRPC and
HTTP.
"""

from collections.abc import Awaitable
from typing import Protocol

from ...proto.errors import ErrorCode
from ..fault_rule import FaultRule
from ..seen_request import SeenRequest


class Call[Response](Protocol):
    """One request, and the ways to answer it. Each `rule` has the action `error`; `FaultRule.fails` says for what."""

    def start(self) -> Awaitable[Response]:
        """Begins the work. Batches must be appended before this returns, or in a task that it has created."""

    def can_fail(self, rule: FaultRule) -> bool:
        """Returns False if the response has no place for the error, so that the client would not notice the fault."""

    def refuse(self, rule: FaultRule) -> Awaitable[Response]:
        """Starts the work, except for the parts of the request that get the error."""

    def with_error(self, response: Response, rule: FaultRule) -> Response:
        """Returns the response to work that was done, with the error in place of the results."""

    def with_throttle(self, response: Response, pause_ms: int) -> Response:
        """Returns the response with this throttle time."""

    def describe(self, request: SeenRequest, response: Response) -> SeenRequest:
        """Returns the request with what the response says: errors, offsets and the like."""


def error_of(rule: FaultRule) -> ErrorCode:
    """Returns the error that a fault gives."""
    return ErrorCode[rule.action.error or ErrorCode.UNKNOWN_SERVER_ERROR.name]
