"""CreateTopics (key 19), versions 0 to 7.

    1    validation only, and error messages
    2    throttle time
    4    -1 partitions or replicas stand for the broker's default (KIP-464)
    5    flexible; partitions, replicas and settings in the response (KIP-525)
    6    THROTTLING_QUOTA_EXCEEDED (KIP-599)
    7    topic ids in the response (KIP-516)

The controllers hold the rules (`controller/decisions/topics.py`). The response is written topic by topic, because each
topic has about forty settings.
"""

from collections import Counter
from collections.abc import Hashable, Mapping
from typing import Final

from ....cluster.security.acls import Operation, ResourceType
from ....cluster.topic_names import CLUSTER_METADATA_TOPIC
from ....node.process.time_slice import TimeSlice
from ....proto.command_pb2 import Command, CreatableTopic, CreatedTopic, CreateTopicsCommand, ReplicaAssignment
from ....proto.errors import ErrorCode
from ....proto.identifiers import TopicId
from ....proto.kafka_types import NO_TAGS, WireWriter
from ..context import RequestContext
from ..messages import encoded
from ..typed.create_topics import (
    CreatableTopicConfigs,
    CreatableTopicResult,
    CreateTopicsRequest,
    RequestCreatableTopic,
)
from .shared.described_settings import in_kafkas_terms
from .shared.fields import error_message, milliseconds

_THROTTLE_VERSION: Final = 2
_REFUSED_VERSION: Final = 6
"""From here on clients understand THROTTLING_QUOTA_EXCEEDED (KIP-599)."""
FLEXIBLE: Final = 5


async def handle(request: CreateTopicsRequest, context: RequestContext) -> bytes:
    """Decides each topic separately. Responds once this broker has the new topics in its metadata."""
    version = context.api_version
    times_named = Counter(topic.name for topic in request.topics)
    results: dict[str, bytes] = {}
    creatable: dict[str, RequestCreatableTopic] = {}
    for topic in request.topics:
        error = _error(topic, times_named[topic.name])
        if error is None:
            creatable[topic.name] = topic
        else:
            results[topic.name] = encoded(_refused(topic.name, *error), version)
    if creatable:
        command = CreateTopicsCommand(topics=map(_creatable, creatable.values()), validate_only=request.validate_only)
        response = await context.commands.submit(
            Command(create_topics=command, refuses_excess=version >= _REFUSED_VERSION),
            milliseconds(request.timeout),
        )
        for name in creatable if response.error_code else ():
            refused = _refused(name, ErrorCode.of(response.error_code), response.error_message)
            results[name] = encoded(refused, version)
        settings = _Settings(context)
        time_slice = TimeSlice()
        for created in response.create_topics.topics:
            results[created.name] = encoded(_response(context, created, creatable[created.name], settings), version)
            await time_slice.pause()
    result = WireWriter(version >= FLEXIBLE)
    if version >= _THROTTLE_VERSION:
        result.int32(0)
    result.count(len(times_named))
    result.raw(b"".join([results[name] for name in times_named]))
    result.tags(NO_TAGS)
    return result.getvalue()


def _error(topic: RequestCreatableTopic, times_named: int) -> tuple[ErrorCode, str] | None:
    """Returns the error that the broker finds before it asks the controllers, or None."""
    if times_named > 1:
        return ErrorCode.INVALID_REQUEST, "Duplicate topic name."
    if topic.name == CLUSTER_METADATA_TOPIC:
        return ErrorCode.INVALID_REQUEST, f"Creation of internal topic {topic.name} is prohibited."
    without_value = [config.name for config in topic.configs if config.value is None]
    if without_value:
        return ErrorCode.INVALID_CONFIG, f"Null value not supported for topic configs: {','.join(without_value)}"
    return None


def _creatable(topic: RequestCreatableTopic) -> CreatableTopic:
    return CreatableTopic(
        name=topic.name,
        num_partitions=topic.num_partitions,
        replication_factor=topic.replication_factor,
        assignments=[
            ReplicaAssignment(partition=assignment.partition_index, broker_ids=assignment.broker_ids)
            for assignment in topic.assignments
        ],
        configs=_overrides(topic),
    )


def _overrides(topic: RequestCreatableTopic) -> dict[str, str]:
    """Returns the topic's own settings. `_error` has refused topics with a null value."""
    return {config.name: config.value or "" for config in topic.configs}


def _refused(name: str, error: ErrorCode, message: str) -> CreatableTopicResult:
    return CreatableTopicResult(
        name=name,
        topic_id=None,
        error_code=error,
        error_message=error_message(error, message),
        configs=(),
    )


class _Settings:
    """The settings of new topics, as this broker sees them. They are cached: most topics of a request share them."""

    def __init__(self, context: RequestContext) -> None:
        self._context = context
        self._known: dict[Hashable, tuple[CreatableTopicConfigs, ...]] = {}

    def of(self, overrides: Mapping[str, str], replication_factor: int) -> tuple[CreatableTopicConfigs, ...]:
        """Returns the settings of a topic that has these overrides."""
        likeness = replication_factor, frozenset(overrides.items())
        settings = self._known.get(likeness)
        if settings is None:
            admin = self._context.broker.admin
            described = admin.configs.of_topic(admin.image(), overrides, replication_factor)
            settings = self._known[likeness] = tuple(
                CreatableTopicConfigs(
                    name=config.name,
                    value=config.value,
                    read_only=config.read_only,
                    config_source=config.source,
                    is_sensitive=False,
                )
                for config in map(in_kafkas_terms, described)
            )
        return settings


def _may_see_settings(context: RequestContext, name: str) -> bool:
    return context.allows(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, name, audited=False)


def _response(
    context: RequestContext, created: CreatedTopic, topic: RequestCreatableTopic, settings: _Settings
) -> CreatableTopicResult:
    if created.error_code:
        return _refused(created.name, ErrorCode.of(created.error_code), created.error_message)
    result = CreatableTopicResult(
        name=created.name,
        topic_id=TopicId(bytes=created.topic_id),
        error_code=ErrorCode.NONE,
        error_message=None,
        configs=(),
    )
    if context.api_version >= FLEXIBLE and _may_see_settings(context, created.name):
        result.num_partitions = created.num_partitions
        result.replication_factor = created.replication_factor
        result.configs = settings.of(_overrides(topic), created.replication_factor)
    else:
        result.topic_config_error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
    return result
