"""Metadata (key 3), versions 0 to 13: the brokers, and the leaders and replicas of topics.

    0    an empty list of topics stands for all topics; replicas that are not alive are left out
    1    null stands for all topics, an empty list for none; controller id, rack, internal topics
    2    cluster id
    3    throttle time
    4    automatic creation may be forbidden (KIP-204)
    5    offline replicas
    6    LISTENER_NOT_FOUND; older versions get LEADER_NOT_AVAILABLE instead
    7    leader epochs (KIP-320)
    8    authorized operations (KIP-430); those of the cluster only up to version 10
    9    flexible
    10   topic ids in the response (KIP-516)
    12   topics requested by id; if one is, topics requested by name are ignored
    13   an error for the whole response (KIP-1102), which is never set

As in Apache Kafka, the request that creates a missing topic gets UNKNOWN_TOPIC_OR_PARTITION, and the client asks again.
"""

from collections.abc import Collection, Iterable, Sequence

from ....cluster.image import Endpoint, MetadataImage
from ....cluster.security.acls import Operation, ResourceType
from ....node.process.time_slice import TimeSlice
from ....proto.errors import ErrorCode
from ....proto.identifiers import BrokerId, TopicId
from ...groups.share.topic_aliases import resolve_alias
from ..client_library import ClientLibrary
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.metadata import (
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    MetadataResponseBroker,
)
from .shared.authorized_operations import ALL, NOT_ASKED, operations_of
from .shared.crashes import wait_for_failure_detection
from .shared.fields import topic_id
from .shared.metadata_encoding import EncodedTopics
from .shared.topic_view import alive_brokers, controller_id, endpoint_of


async def handle(request: MetadataRequest, context: RequestContext) -> bytes:
    """Responds with brokers and topics from this broker's current metadata image, already encoded."""
    admin = context.broker.admin
    asked = request.topics
    if asked:
        await wait_for_failure_detection(context)
        # client case: wait-for-new-leader
        while (leader := _lost_leader(asked, context)) is not None:
            await context.broker.lost_leaders.wait_for_successor(leader)
    if asked is None or (not asked and context.api_version == 0):
        image = admin.image()
        visible = _visible(context, image.topics, audited=False)
        return await _response(request, context, image, sorted(visible), ())
    if context.api_version < 12 and any(topic.name is None or topic.topic_id for topic in asked):
        return _refused(request, context)
    ids = dict.fromkeys(topic_id for topic in asked if (topic_id := _id_of(topic, context)) is not None)
    if ids:
        image = admin.image()
        known = {wanted: name for wanted in ids if (name := image.topic_names.get(wanted)) is not None}
        visible = _visible(context, known.values())
        return await _response(
            request,
            context,
            image,
            [name for name in known.values() if name in visible],
            [topic_id for topic_id in ids if topic_id not in known],
            hidden_ids=[wanted for wanted, name in known.items() if name not in visible],
        )
    names = list(dict.fromkeys(topic.name for topic in asked if topic.name is not None))
    image = admin.image()
    visible = _visible(context, names)
    hidden = [name for name in names if name not in visible]
    names = [name for name in names if name in visible]
    if request.allow_auto_topic_creation:
        refused = await context.commands.create_missing(names, slowly=True)
        hidden += refused
        names = [name for name in names if name not in refused]
    return await _response(request, context, image, names, (), hidden)


def _lost_leader(asked: Sequence[MetadataRequestTopic], context: RequestContext) -> BrokerId | None:
    """Returns a leader of these topics that is being replaced at the moment: see `LostLeaders`."""
    lost = context.broker.lost_leaders.recent()
    if not lost:
        return None
    image = context.broker.image()
    topics = (image.topics.get(_name_of(wanted, context)) for wanted in asked)
    leaders = (partition.leader for topic in topics if topic for partition in topic.partitions)
    return next((leader for leader in leaders if leader in lost), None)


def _id_of(asked: MetadataRequestTopic, context: RequestContext) -> TopicId | None:
    """Returns the id of a topic that a client asks for, or None if it asks by name."""
    wanted = topic_id(asked.topic_id)
    # client case: topic-of-alias
    if wanted is not None and context.library is ClientLibrary.LIBRDKAFKA:
        return resolve_alias(wanted, context.broker.image().topic_names)
    return wanted


def _name_of(asked: MetadataRequestTopic, context: RequestContext) -> str:
    """Returns the name of a topic that a client asks for, or "" if there is no topic with this id."""
    wanted = _id_of(asked, context)
    return asked.name or "" if wanted is None else context.broker.image().topic_names.get(wanted, "")


def _visible(context: RequestContext, names: Collection[str], *, audited: bool = True) -> Collection[str]:
    """Returns the topics that the client may know of. Asked before it is looked up whether they exist."""
    permissions = context.permissions
    return names if permissions.is_free else permissions.topics(Operation.DESCRIBE, names, audited=audited)


async def _response(
    request: MetadataRequest,
    context: RequestContext,
    image: MetadataImage,
    names: Iterable[str],
    unknown_ids: Iterable[TopicId],
    hidden: Iterable[str] = (),
    hidden_ids: Iterable[TopicId] = (),
) -> bytes:
    encoded = _encoded_topics(request, context, image)
    existing = [image.topics[name] for name in names if name in image.topics]
    topics = await encoded.topics(existing)
    permissions = context.permissions
    if not permissions.is_free and request.include_topic_authorized_operations:
        operations = [operations_of(permissions, ResourceType.TOPIC, topic.name) for topic in existing]
        topics = list(map(encoded.with_operations, topics, operations, strict=True))
    time_slice = TimeSlice()
    for name in names:
        if name not in image.topics:
            topics.append(encoded.missing(name))
            await time_slice.pause()
    topics += [encoded.unknown_id(wanted) for wanted in unknown_ids]
    topics += [encoded.hidden(name, None) for name in hidden]
    topics += [encoded.hidden(None, wanted) for wanted in hidden_ids]
    return encoded.response(_without_topics(request, context, image), topics)


def _refused(request: MetadataRequest, context: RequestContext) -> bytes:
    """Refuses a request that names topics by id before version 12, which introduced that (KIP-516)."""
    image = context.broker.image()
    encoded = _encoded_topics(request, context, image)
    topics = [encoded.refused(topic.name, topic_id(topic.topic_id)) for topic in request.topics or ()]
    return encoded.response(_without_topics(request, context, image), topics)


def _encoded_topics(request: MetadataRequest, context: RequestContext, image: MetadataImage) -> EncodedTopics:
    asked = request.include_topic_authorized_operations
    operations = ALL[ResourceType.TOPIC] if asked else NOT_ASKED
    return context.broker.topic_descriptions.of(image, context.listener, context.api_version, operations)


def _without_topics(request: MetadataRequest, context: RequestContext, image: MetadataImage) -> MetadataResponse:
    alive = _brokers_to_ask(context, image)
    # client case: crashed-broker-listed
    listed = dict(sorted({**_just_crashed(context, image), **alive}.items())) if request.topics else alive
    asked = request.include_cluster_authorized_operations
    return MetadataResponse(
        throttle_time=NO_THROTTLE,
        brokers=tuple(
            MetadataResponseBroker(
                node_id=broker_id, host=endpoint.host, port=endpoint.port, rack=image.brokers[broker_id].rack
            )
            for broker_id, endpoint in listed.items()
        ),
        cluster_id=image.cluster_id,
        controller_id=controller_id(context.broker.broker_id, alive),
        topics=(),
        cluster_authorized_operations=operations_of(context.permissions, ResourceType.CLUSTER) if asked else NOT_ASKED,
        error_code=ErrorCode.NONE,
    )


def _just_crashed(context: RequestContext, image: MetadataImage) -> dict[BrokerId, Endpoint]:
    """Leaders that were lost within the last second. Responses about topics still name them, as brokers without a role.

    If librdkafka (2.16) hears in one response that a partition has a new leader and that the old one is gone, it often
    forgets the new leader while it drops the old one, and asks again only up to a second later.

    Other responses must not name them: Java's admin client lists the groups of every broker, and would wait for these.
    """
    lost = context.broker.lost_leaders.recent()
    endpoints = {broker_id: endpoint_of(image.brokers.get(broker_id), context.listener) for broker_id in lost}
    return {broker_id: endpoint for broker_id, endpoint in endpoints.items() if endpoint is not None}


def _brokers_to_ask(context: RequestContext, image: MetadataImage) -> dict[BrokerId, Endpoint]:
    """Returns the live brokers, or only this one while all are fenced.

    librdkafka closes its connections to all brokers that the response does not name. If it names none, librdkafka
    starts again from its bootstrap servers, and may then never send another request (seen with 2.16.0).
    """
    alive = alive_brokers(image, context.listener)
    broker_id = context.broker.broker_id
    endpoint = endpoint_of(image.brokers.get(broker_id), context.listener)
    # client case: all-brokers-fenced
    return alive if alive or endpoint is None else {broker_id: endpoint}
