"""UnregisterBroker (key 64), version 0: removes a broker that will not return from the metadata (KIP-631).

The controllers hold the rules (`controller/decisions/brokers.py`). Unlike Kafka's, they refuse to remove a broker that
is alive, or that has the only copy of some data.
"""

from typing import Final

from ....proto.command_pb2 import Command, UnregisterBrokerCommand
from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.unregister_broker import UnregisterBrokerRequest, UnregisterBrokerResponse
from .shared.fields import error_message

TIMEOUT_MS: Final = 30_000
"""The request has no time-out of its own."""


async def handle(request: UnregisterBrokerRequest, context: RequestContext) -> UnregisterBrokerResponse:
    """Responds once the removal has reached this broker's metadata."""
    command = Command(unregister_broker=UnregisterBrokerCommand(broker_id=request.broker_id))
    response = await context.commands.submit(command, TIMEOUT_MS)
    error = ErrorCode.of(response.error_code)
    return UnregisterBrokerResponse(
        throttle_time=NO_THROTTLE,
        error_code=error,
        error_message=error_message(error, response.error_message),
    )
