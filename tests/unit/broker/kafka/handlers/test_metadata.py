"""The Metadata API: what clients of the Kafka listener learn about brokers and topics."""

import asyncio
from typing import Any
from uuid import UUID, uuid4

import pytest
from harness.kafka_handlers import Handlers, in_version, over_the_wire, versions_of
from harness.metadata_cluster import MetadataCluster, cluster_of
from harness.virtual_loop import VirtualClock, VirtualLoop, run_virtual
from kio.schema.errors import ErrorCode as KafkaErrorCode
from klamm.broker.kafka import messages
from klamm.broker.kafka.handlers.shared import authorized_operations
from klamm.broker.kafka.handlers.shared.metadata_encoding import TopicDescriptions
from klamm.broker.kafka.handlers.shared.topic_view import alive_brokers, leader_of, offline_replicas
from klamm.broker.replication.streams.lost_leaders import LostLeaders
from klamm.cluster.image import TopicImage
from klamm.cluster.security.acls import ResourceType
from klamm.proto.identifiers import KAFKA_LISTENER, BrokerId

NONE = KafkaErrorCode.none


def handlers_of(*brokers: int, **handlers: Any) -> Handlers:
    return Handlers(cluster_of(*brokers), **handlers)


def names(response: Any) -> list[str | None]:
    return [topic.name for topic in response.topics]


def errors(response: Any) -> list[KafkaErrorCode]:
    return [topic.error_code for topic in response.topics]


@pytest.mark.parametrize("version", versions_of("metadata"))
def test_all_topics_and_brokers(version: int) -> None:
    handlers = handlers_of(1, 2, 3)
    for name in ("b", "a", "__consumer_offsets", "__not_internal"):
        handlers.cluster.create_topic(name, 2, 3)
    response = handlers.ask("metadata", version, topics=None if version else [])
    assert names(response) == ["__consumer_offsets", "__not_internal", "a", "b"]
    assert [broker.node_id for broker in response.brokers] == [1, 2, 3]
    assert (response.brokers[0].host, response.brokers[0].port) == ("localhost", 9092)
    assert [len(topic.partitions) for topic in response.topics] == [2, 2, 2, 2]
    first = response.topics[2].partitions[0]
    wanted = handlers.image.topics["a"].partitions[0]
    assert (first.leader_id, first.replica_nodes, first.isr_nodes) == (wanted.leader, wanted.replicas, wanted.isr)
    if version >= 1:
        assert [topic.is_internal for topic in response.topics] == [True, False, False, False]
        assert response.controller_id == 1  # any broker accepts requests for the controller
    if version >= 2:
        assert response.cluster_id == handlers.image.cluster_id
    if version >= 10:
        assert response.topics[2].topic_id == handlers.image.topics["a"].topic_id
    if version >= 1:
        assert handlers.ask("metadata", version, topics=[]).topics == ()


@pytest.mark.parametrize("version", versions_of("metadata"))
def test_partitions_of_brokers_that_are_gone(version: int) -> None:
    handlers = handlers_of(1, 2)
    handlers.cluster.create_topic("shared", assignments=[[1, 2]])
    handlers.cluster.create_topic("lost", assignments=[[2]])
    handlers.cluster.fence(2)
    response = handlers.ask("metadata", version, topics=[{"name": "shared"}, {"name": "lost"}])
    assert [broker.node_id for broker in response.brokers] == [1]
    shared, lost = (topic.partitions[0] for topic in response.topics)
    assert (shared.leader_id, lost.leader_id) == (1, -1)
    assert lost.error_code is KafkaErrorCode.leader_not_available
    if version == 0:  # dead replicas are left out, which is reported as an error
        assert (shared.error_code, shared.replica_nodes) == (KafkaErrorCode.replica_not_available, (1,))
    else:
        assert (shared.error_code, shared.replica_nodes) == (NONE, (1, 2))
    if version >= 5:
        assert (shared.offline_replicas, lost.offline_replicas) == ((2,), (2,))
    if version >= 7:
        assert (shared.leader_epoch, lost.leader_epoch) == (0, 1)
    handlers.cluster.unfence(2)
    assert handlers.ask("metadata", version, topics=[{"name": "lost"}]).topics[0].partitions[0].leader_id == 2


@pytest.mark.parametrize("version", versions_of("metadata"))
def test_clients_keep_the_broker_that_answers_while_all_are_fenced(version: int) -> None:
    handlers = handlers_of(1, 2)
    handlers.cluster.create_topic("t", assignments=[[1, 2]])
    handlers.cluster.fence(1, 2)
    response = handlers.ask("metadata", version, topics=[{"name": "t"}])
    assert [(broker.node_id, broker.port) for broker in response.brokers] == [(1, 9092)]
    assert response.topics[0].partitions[0].leader_id == -1
    if version >= 1:
        assert response.controller_id == 1


@pytest.mark.parametrize("version", versions_of("metadata"))
def test_a_leader_without_the_listener(version: int) -> None:
    handlers = handlers_of(1, 2)
    handlers.cluster.create_topic("a", assignments=[[2, 1]])
    image = handlers.image
    broker = image.brokers[BrokerId(2)]
    endpoints = {"GRPC": broker.endpoints["GRPC"]}
    kept = {**image.brokers, BrokerId(2): type(broker)(**{**fields_of(broker), "endpoints": endpoints})}
    other = type(image)(**{**fields_of(image), "brokers": kept})
    handlers.cluster.state = type(handlers.cluster.state)(other, handlers.cluster.state.responses, 0)
    partition = handlers.ask("metadata", version, topics=[{"name": "a"}]).topics[0].partitions[0]
    assert partition.leader_id == -1
    error = KafkaErrorCode.listener_not_found if version >= 6 else KafkaErrorCode.leader_not_available
    assert partition.error_code is error


def fields_of(value: Any) -> dict[str, Any]:
    return {name: getattr(value, name) for name in value.__dataclass_fields__}


def test_topics_by_id() -> None:
    handlers = handlers_of(1)
    handlers.cluster.create_topic("a", 1, 1)
    known, unknown = handlers.image.topics["a"].topic_id, uuid4()
    for version in (12, 13):
        response = handlers.ask("metadata", version, topics=[{"topic_id": unknown}, {"topic_id": known}, {"name": "b"}])
        # If one topic is named by id, the names are ignored, as in Apache Kafka, and no topic is created.
        assert [(topic.name, topic.topic_id) for topic in response.topics] == [("a", known), (None, unknown)]
        assert errors(response) == [NONE, KafkaErrorCode.unknown_topic_id]
        assert "b" not in handlers.image.topics


@pytest.mark.parametrize("topic", [{"name": None}, {"name": "a", "topic_id": UUID(int=5)}])
@pytest.mark.parametrize("version", [10, 11])
def test_versions_10_and_11_know_names_alone(version: int, topic: dict[str, Any]) -> None:
    response = handlers_of(1).ask("metadata", version, topics=[topic])
    assert errors(response) == [KafkaErrorCode.invalid_request]


@pytest.mark.parametrize("version", versions_of("metadata"))
def test_topics_come_to_be_when_they_are_asked_for(version: int) -> None:
    handlers = handlers_of(1)
    wanted = [{"name": name} for name in ("new", "no good", "new", "__consumer_offsets", "__cluster_metadata")]
    if version >= 4:
        response = handlers.ask("metadata", version, topics=wanted, allow_auto_topic_creation=False)
        assert errors(response)[0] is KafkaErrorCode.unknown_topic_or_partition
        assert not handlers.controllers.commands
    response = handlers.ask("metadata", version, topics=wanted, allow_auto_topic_creation=True)
    assert dict(zip(names(response), errors(response), strict=True)) == {
        "new": KafkaErrorCode.unknown_topic_or_partition,  # as in Kafka, although this request has created it
        "no good": KafkaErrorCode.invalid_topic_exception,
        "__consumer_offsets": KafkaErrorCode.unknown_topic_or_partition,  # the coordinator creates it
        "__cluster_metadata": KafkaErrorCode.unknown_topic_or_partition,
    }
    assert names(response).count("new") == 1
    assert handlers.waits == [handlers.image.end_offset]
    response = handlers.ask("metadata", version, topics=[{"name": "new"}])
    assert errors(response) == [NONE]
    assert response.topics[0].partitions[0].leader_id == 1


async def test_nobody_waits_for_a_new_topic_while_there_is_no_controller() -> None:
    handlers = handlers_of(1)
    handlers.cluster.create_topic("a", 1, 1)
    handlers.controllers.silent = True

    async with asyncio.timeout(1):
        topics = [{"name": "new"}, {"name": "a"}]
        response = await handlers.ask_async("metadata", 9, topics=topics, allow_auto_topic_creation=True)
    assert set(errors(response)) == {KafkaErrorCode.unknown_topic_or_partition, NONE}


def test_a_first_write_does_not_create_an_inbox_that_would_deliver_nothing() -> None:
    handlers = handlers_of(1)
    response = handlers.ask("metadata", topics=[{"name": "mails.delayed"}], allow_auto_topic_creation=True)
    assert errors(response) == [KafkaErrorCode.unknown_topic_or_partition]
    assert not handlers.controllers.commands


def test_no_topic_comes_to_be_where_that_is_switched_off() -> None:
    handlers = handlers_of(1, auto_create_topics=False)
    response = handlers.ask("metadata", topics=[{"name": "new"}], allow_auto_topic_creation=True)
    assert errors(response) == [KafkaErrorCode.unknown_topic_or_partition]
    assert not handlers.controllers.commands


@pytest.mark.parametrize("version", range(8, 14))
def test_authorized_operations_are_all_there_are_and_only_when_asked_for(version: int) -> None:
    handlers = handlers_of(1)
    handlers.cluster.create_topic("a", 1, 1)
    asked = {"include_topic_authorized_operations": True, "include_cluster_authorized_operations": True}
    without = handlers.ask("metadata", version, topics=None)
    with_them = handlers.ask("metadata", version, topics=[{"name": "a"}], **asked)
    assert without.topics[0].topic_authorized_operations == -(2**31)
    assert (
        with_them.topics[0].topic_authorized_operations
        == authorized_operations.ALL[ResourceType.TOPIC]
        == 0b1101_1111_1000
    )
    if version <= 10:
        assert without.cluster_authorized_operations == -(2**31)
        assert with_them.cluster_authorized_operations == authorized_operations.ALL[ResourceType.CLUSTER]


@pytest.mark.parametrize("version", versions_of("metadata"))
def test_what_is_written_by_hand_is_what_kio_writes(version: int) -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("a", 300, 3)
    cluster.create_topic("b" * 200, assignments=[[3], [1]])
    cluster.fence(3)
    schema = messages.response_schema("metadata", version)
    encoded = TopicDescriptions().of(cluster.image, KAFKA_LISTENER, version, 77)
    for topic in cluster.image.topics.values():
        by_hand = over_the_wire(encoded.topic(topic), schema.MetadataResponseTopic)
        assert by_hand == described(schema, version, cluster, topic)


def described(schema: Any, version: int, cluster: MetadataCluster, topic: TopicImage) -> Any:
    image, alive = cluster.image, alive_brokers(cluster.image, KAFKA_LISTENER)
    partitions = []
    for partition in topic.partitions:
        leader_id, error = leader_of(image, partition, KAFKA_LISTENER)
        replicas, isr = partition.replicas, partition.isr
        if version == 0:
            replicas = tuple(replica for replica in replicas if replica != 3)
            if len(replicas) < len(partition.replicas) and leader_id > 0:
                error = error.REPLICA_NOT_AVAILABLE
        partitions.append(
            in_version(
                schema.MetadataResponsePartition,
                error_code=KafkaErrorCode(int(error)),
                partition_index=partition.partition,
                leader_id=leader_id,
                leader_epoch=partition.leader_epoch,
                replica_nodes=replicas,
                isr_nodes=isr,
                offline_replicas=offline_replicas(partition, alive),
            )
        )
    return in_version(
        schema.MetadataResponseTopic,
        error_code=NONE,
        name=topic.name,
        topic_id=topic.topic_id,
        topic_authorized_operations=77,
        partitions=tuple(partitions),
    )


def test_what_was_encoded_holds_until_the_topic_or_the_brokers_change() -> None:
    cluster = cluster_of(1, 2)
    for name in ("a", "b"):
        cluster.create_topic(name, assignments=[[1, 2]])
    descriptions = TopicDescriptions()

    def encoded(name: str) -> bytes:
        return descriptions.of(cluster.image, KAFKA_LISTENER, 12, 0).topic(cluster.image.topics[name])

    a, b = encoded("a"), encoded("b")
    cluster.alter_isr("a", 0, [1])
    assert encoded("a") != a
    assert encoded("b") is b
    cluster.fence(2)
    assert encoded("b") is not b
    for number in range(200):
        cluster.create_topic(f"t{number}", assignments=[[1]])
        encoded(f"t{number}")
        cluster.run(delete_topics=delete_command(f"t{number}"))
    assert len(descriptions.of(cluster.image, KAFKA_LISTENER, 12, 0)._encoded) < 150


def delete_command(name: str) -> Any:
    from klamm.proto.command_pb2 import DeleteTopicsCommand, TopicReference

    return DeleteTopicsCommand(topics=[TopicReference(name=name)])


async def test_thousands_of_topics_do_not_hold_up_others() -> None:
    cluster = cluster_of(1)
    cluster.create_topic("a", 1, 1)
    image = cluster.image
    one = image.topics["a"]
    topics = {}
    for number in range(10_000):
        topic_id = UUID(int=number + 1)
        partition = type(one.partitions[0])(**{**fields_of(one.partitions[0]), "topic_id": topic_id})
        topics[f"topic-{number}"] = TopicImage(f"topic-{number}", topic_id, (partition,) * 3)
    names_by_id = {topic.topic_id: name for name, topic in topics.items()}
    cluster.state = type(cluster.state)(
        type(image)(**{**fields_of(image), "topics": topics, "topic_names": names_by_id}), cluster.state.responses, 0
    )
    descriptions = TopicDescriptions().of(cluster.image, KAFKA_LISTENER, 12, 0)
    turns = 0

    response = asyncio.ensure_future(descriptions.topics(tuple(topics.values())))
    while not response.done():
        turns += 1
        await asyncio.sleep(0)
    assert len(await response) == 10_000
    assert turns > 5


def test_a_client_that_names_a_topic_is_told_the_leader_once_there_is_a_new_one() -> None:
    async def main(loop: VirtualLoop) -> None:
        cluster = cluster_of(1, 2, 3)
        handlers = Handlers(cluster, clock=VirtualClock(loop), lost_leaders=LostLeaders(VirtualClock(loop)))
        for name in ("led", "other"):
            cluster.create_topic(name, 1, 3)
        topics = handlers.image.topics
        leader = topics["led"].partitions[0].leader
        assert leader is not None
        handlers.broker.lost_leaders.lost(leader)
        newest = versions_of("metadata")[-1]
        waiting = [
            asyncio.create_task(handlers.ask_async("metadata", newest, topics=[asked]))
            for asked in ({"name": "led"}, {"topic_id": topics["led"].topic_id, "name": None})
        ]
        await handlers.ask_async("metadata", newest, topics=[{"name": "missing"}])
        assert "missing" in handlers.image.topics  # it is created, without waiting for the others
        for asked in (None, []):  # as administrators ask
            response = await handlers.ask_async("metadata", newest, topics=asked)
            assert leader in {broker.node_id for broker in response.brokers}
        await asyncio.sleep(0.1)
        assert not any(request.done() for request in waiting)
        cluster.fence(leader)
        handlers.broker.lost_leaders.look_again()
        for response in await asyncio.gather(*waiting):
            (led,) = response.topics
            assert led.partitions[0].leader_id not in (-1, leader)
            assert [broker.node_id for broker in response.brokers] == [1, 2, 3], "librdkafka would lose a second"
            assert response.controller_id != leader
        response = await handlers.ask_async("metadata", newest, topics=[])
        assert leader not in {broker.node_id for broker in response.brokers}, "Java's admin client would wait for it"
        await asyncio.sleep(1)
        response = await handlers.ask_async("metadata", newest, topics=[{"name": "led"}])
        assert leader not in {broker.node_id for broker in response.brokers}

    run_virtual(main)
