"""Describes brokers and topics for gRPC clients, from the metadata image alone. Pure.

A description may be older than the controllers' state, by the records that this broker has not replayed yet. Clients
can tell by the epochs.
"""

from ...cluster.image import BrokerRegistration, MetadataImage, PartitionImage, TopicImage
from ...cluster.topic_names import is_internal_topic, missing_topic_error
from ...proto import broker_pb2, metadata_pb2
from ...proto.controller_pb2 import BrokerDisk
from ...proto.copies import COPY_OF
from ...proto.delays import BINDING
from ...proto.errors import ErrorCode
from ...proto.identifiers import GRPC_LISTENER, NODES_LISTENER, NONE_ID, BrokerId
from ...proto.restores import RESTORES


def describe_broker(
    broker: BrokerRegistration, disk: BrokerDisk | None = None, listener: str = GRPC_LISTENER
) -> broker_pb2.BrokerDescription:
    grpc_endpoint = broker.endpoints.get(listener)
    return broker_pb2.BrokerDescription(
        broker_id=broker.broker_id,
        host=grpc_endpoint.host if grpc_endpoint else "",
        port=grpc_endpoint.port if grpc_endpoint else 0,
        rack=broker.rack or "",
        broker_epoch=broker.broker_epoch,
        fenced=broker.fenced,
        in_controlled_shutdown=broker.in_controlled_shutdown,
        in_maintenance=broker.in_maintenance,
        worker_of=broker.worker_of,
        endpoints=[
            metadata_pb2.Endpoint(name=name, host=endpoint.host, port=endpoint.port)
            for name, endpoint in sorted(broker.endpoints.items())
            if name != NODES_LISTENER
        ],
        disk=disk,
    )


def describe_partition(image: MetadataImage, partition: PartitionImage) -> broker_pb2.PartitionDescription:
    offline = [replica for replica in partition.replicas if not _is_alive(image, replica)]
    return broker_pb2.PartitionDescription(
        partition=partition.partition,
        error_code=ErrorCode.NONE if partition.leader is not None else ErrorCode.LEADER_NOT_AVAILABLE,
        leader_id=NONE_ID if partition.leader is None else partition.leader,
        leader_epoch=partition.leader_epoch,
        replicas=partition.replicas,
        isr=partition.isr,
        offline_replicas=offline,
        partition_epoch=partition.partition_epoch,
        adding_replicas=partition.adding_replicas,
        removing_replicas=partition.removing_replicas,
        eligible_leader_replicas=partition.eligible_leader_replicas,
        unclean_leader_epoch=partition.unclean_leader_epoch,
    )


def describe_topic(image: MetadataImage, topic: TopicImage) -> broker_pb2.TopicDescription:
    return broker_pb2.TopicDescription(
        name=topic.name,
        topic_id=topic.topic_id.bytes,
        partitions=[describe_partition(image, partition) for partition in topic.partitions],
        is_internal=is_internal_topic(topic.name),
        delays_for=image.topic_overrides(topic.name).get(BINDING, ""),
        is_copy=bool(image.topic_overrides(topic.name).get(COPY_OF)),
        restores=image.topic_overrides(topic.name).get(RESTORES, ""),
        under_min_isr=image.under_min_isr(topic),
    )


def describe_missing_topic(name: str) -> broker_pb2.TopicDescription:
    """Returns the description of a missing topic, which consists of an error."""
    return broker_pb2.TopicDescription(name=name, error_code=missing_topic_error(name))


def describe_brokers(image: MetadataImage, listener: str = GRPC_LISTENER) -> broker_pb2.MetadataResponse:
    """Returns the response to GetMetadata without topics: the unfenced brokers and the active controller."""
    return broker_pb2.MetadataResponse(
        cluster_id=image.cluster_id or "",
        controller_id=NONE_ID if image.controller_id is None else image.controller_id,
        brokers=[
            describe_broker(broker, listener=listener)
            for _, broker in sorted(image.brokers.items())
            if not broker.fenced
        ],
        metadata_end_offset=image.end_offset,
    )


def leader_hint(
    image: MetadataImage, topic: str, partition: int, listener: str = GRPC_LISTENER
) -> broker_pb2.LeaderHint | None:
    """Returns the leader of a partition as far as this broker knows (KIP-951). None for an unknown partition."""
    topic_image = image.topics.get(topic)
    if topic_image is None or not 0 <= partition < len(topic_image.partitions):
        return None
    state = topic_image.partitions[partition]
    hint = broker_pb2.LeaderHint(
        leader_id=NONE_ID,
        leader_epoch=state.leader_epoch,
        topic_id=topic_image.topic_id.bytes,
        cluster_id=image.cluster_id or "",
    )
    if state.leader is None:
        return hint
    hint.leader_id = state.leader
    broker = image.brokers.get(state.leader)
    endpoint = broker.endpoints.get(listener) if broker else None
    if endpoint is not None:
        hint.host = endpoint.host
        hint.port = endpoint.port
    return hint


def _is_alive(image: MetadataImage, broker_id: BrokerId) -> bool:
    broker = image.brokers.get(broker_id)
    return broker is not None and not broker.fenced
