"""DeleteTopics (key 20), versions 0 to 6.

    1    throttle time
    3    TOPIC_DELETION_DISABLED; before, INVALID_REQUEST stands for it
    4    flexible
    5    error messages (KIP-599)
    6    topics by id (KIP-516)

The controllers hold the rules (`controller/decisions/topics.py`).
"""

from collections import Counter
from typing import Final, NamedTuple

from ....proto.command_pb2 import Command, DeleteTopicsCommand, TopicReference
from ....proto.errors import ErrorCode
from ....proto.identifiers import TopicId
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.delete_topics import (
    DeletableTopicResult,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
)
from .shared.fields import error_message, milliseconds, topic_id

_DISABLED_VERSION: Final = 3
_REFUSED_VERSION: Final = 5
"""From here on clients understand THROTTLING_QUOTA_EXCEEDED (KIP-599)."""


class _Named(NamedTuple):
    """A topic as the request names it: by name or by id."""

    name: str | None
    topic_id: TopicId | None


async def handle(request: DeleteTopicsRequest, context: RequestContext) -> DeleteTopicsResponse:
    """Decides each topic separately. Responds once the deleted topics are gone from this broker's metadata."""
    named = _named(request, context.api_version)
    times_named = Counter(named)
    results: dict[_Named, DeletableTopicResult] = {}
    deletable = []
    both_ways = _named_both_ways(context, times_named)
    for topic in times_named:
        error = _error(topic, times_named[topic])
        if error is not None:
            results[topic] = _response(context, topic, ErrorCode.INVALID_REQUEST, error)
        elif topic in both_ways:
            if topic.name is not None:  # the two entries get one answer
                message = "The provided topic name maps to an ID that was already supplied."
                results[topic] = _response(context, both_ways[topic], ErrorCode.INVALID_REQUEST, message)
        elif topic.name == "":
            results[topic] = _response(context, topic, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "")
        else:
            deletable.append(topic)
    if deletable:
        command = DeleteTopicsCommand(topics=map(_reference, deletable))
        names = context.broker.image().topic_names  # read first: the command removes the names
        response = await context.commands.submit(
            Command(delete_topics=command, refuses_excess=context.api_version >= _REFUSED_VERSION),
            milliseconds(request.timeout),
        )
        for topic in deletable if response.error_code else ():
            results[topic] = _response(context, topic, ErrorCode.of(response.error_code), response.error_message)
        for topic, outcome in zip(deletable, response.delete_topics.topics, strict=False):
            topic_id = TopicId(bytes=outcome.topic_id) if outcome.topic_id else None
            name = topic.name
            error_code = ErrorCode.of(outcome.error_code)
            if name is None and error_code is not ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                name = outcome.name or (None if topic_id is None else names.get(topic_id))
            results[topic] = _response(context, _Named(name, topic_id), error_code, outcome.error_message)
    return DeleteTopicsResponse(
        throttle_time=NO_THROTTLE,
        responses=tuple(results[topic] for topic in times_named if topic in results),
    )


def _named(request: DeleteTopicsRequest, version: int) -> list[_Named]:
    if version >= 6:
        return [_Named(topic.name, topic_id(topic.topic_id)) for topic in request.topics]
    return [_Named(name, None) for name in request.topic_names]


def _named_both_ways(context: RequestContext, times_named: Counter[_Named]) -> dict[_Named, _Named]:
    """Returns topics that the request names once by name and once by id.

    They are not deleted: one entry may be a mistake.
    """
    topics = context.broker.image().topics
    both_ways = {}
    for topic, times in times_named.items():
        existing = None if topic.name is None or topic.topic_id is not None else topics.get(topic.name)
        if existing is not None and times == 1:
            by_id = _Named(None, existing.topic_id)
            if by_id in times_named:
                both_ways[topic] = both_ways[by_id] = _Named(topic.name, existing.topic_id)
    return both_ways


def _error(topic: _Named, times_named: int) -> str | None:
    if topic.name is None and topic.topic_id is None:
        return "Neither topic name nor id were specified."
    if topic.name is not None and topic.topic_id is not None:
        return "You may not specify both topic name and topic id."
    if times_named > 1:
        return "Duplicate topic name." if topic.topic_id is None else "Duplicate topic id."
    return None


def _reference(topic: _Named) -> TopicReference:
    if topic.topic_id is not None:
        return TopicReference(topic_id=topic.topic_id.bytes)
    return TopicReference(name=topic.name or "")


def _response(context: RequestContext, topic: _Named, error: ErrorCode, message: str) -> DeletableTopicResult:
    if error is ErrorCode.TOPIC_DELETION_DISABLED and context.api_version < _DISABLED_VERSION:
        error = ErrorCode.INVALID_REQUEST
    return DeletableTopicResult(
        name=topic.name,
        topic_id=topic.topic_id,
        error_code=error,
        error_message=error_message(error, message),
    )
