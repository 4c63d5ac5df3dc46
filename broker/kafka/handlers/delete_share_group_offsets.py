"""DeleteShareGroupOffsets (key 92), version 0: a share group without members forgets some topics (KIP-932)."""

from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.delete_share_group_offsets import (
    DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse,
    DeleteShareGroupOffsetsResponseTopic,
)


async def handle(request: DeleteShareGroupOffsetsRequest, context: RequestContext) -> DeleteShareGroupOffsetsResponse:
    """Returns an error code for each topic, or one for the whole group and no topics."""
    names = list(dict.fromkeys(topic.topic_name for topic in request.topics))
    result = await context.share_offsets.delete(request.group_id, names)
    topics = context.broker.image().topics
    return DeleteShareGroupOffsetsResponse(
        throttle_time=NO_THROTTLE,
        error_code=result.error,
        error_message=result.message or None,
        responses=tuple(
            DeleteShareGroupOffsetsResponseTopic(
                topic_name=name,
                topic_id=topics[name].topic_id if error is ErrorCode.NONE and name in topics else None,
                error_code=error,
                error_message=message or None,
            )
            for name, (error, message) in zip(names, result.outcomes, strict=False)
        ),
    )
