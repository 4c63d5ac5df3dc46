"""ShareAcknowledge (key 79): acknowledges records that a member of a share group has acquired (KIP-932).

Versions 1 and 2. 2 can renew locks, and says how long they last (KIP-1222). Version 0 was for Kafka 4.0's early access.
"""

from collections.abc import Awaitable
from typing import Final

from ....node.process.eager_start import start_eagerly
from ....proto.errors import ErrorCode
from ....proto.identifiers import TopicIdPartition
from ..context import RequestContext
from ..typed.share_acknowledge import (
    ShareAcknowledgeRequest,
)
from .shared.share_requests import Errors, Refusal, ShareResponse, acknowledge, refusal_of, resume_session
from .shared.share_sessions import INITIAL_EPOCH

_LOCK_DURATION: Final = 2


def handle(request: ShareAcknowledgeRequest, context: RequestContext) -> bytes | Awaitable[bytes]:
    """Responds when the outcome is stored."""
    return start_eagerly(_serve(request, context))


async def _serve(request: ShareAcknowledgeRequest, context: RequestContext) -> bytes:
    if (refusal := refusal_of(request, context)) is not None:
        return _response(context, {}, refusal=refusal)
    if request.share_session_epoch == INITIAL_EPOCH:
        refusal = Refusal(ErrorCode.INVALID_SHARE_SESSION_EPOCH, "only ShareFetch opens a share session")
        return _response(context, {}, refusal=refusal)
    session = resume_session(request, context)
    if isinstance(session, ErrorCode):
        return _response(context, {}, refusal=Refusal(session))
    errors = await acknowledge(request, session, context, names_all=True)
    return _response(context, errors, session.member.lock_duration_ms)


def _response(context: RequestContext, errors: Errors, lock_ms: int = 0, refusal: Refusal | None = None) -> bytes:
    response = ShareResponse(context, refusal, lock_ms if context.api_version >= _LOCK_DURATION else None)

    def write(partition: TopicIdPartition) -> None:
        error = errors[partition]
        response.error(error)
        response.current_leader(partition, error)

    return response.finish(errors, write)
