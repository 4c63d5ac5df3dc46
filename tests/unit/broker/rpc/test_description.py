"""The gRPC description of the cluster matches the broker's metadata image."""

import asyncio
from uuid import UUID

import pytest
from harness.metadata_cluster import cluster_of
from klamm.broker.membership.reassignments import list_reassignments
from klamm.broker.rpc.description import leader_hint
from klamm.broker.rpc.metadata_description import MetadataDescriptions
from klamm.cluster.image import MetadataImage
from klamm.operations.status.cluster_status import cluster_status
from klamm.proto.broker_pb2 import MetadataResponse
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId
from klamm.proto.metadata_pb2 import (
    BrokerRegistrationChangeRecord,
    ClusterRecord,
    ControllerChangeRecord,
    Endpoint,
    MetadataRecord,
    PartitionRecord,
    RegisterBrokerRecord,
    TopicRecord,
)

TOPIC_ID = UUID(int=7)


def image(*, leader: int = 1, adding: tuple[int, ...] = ()) -> MetadataImage:
    records = [
        MetadataRecord(cluster=ClusterRecord(cluster_id="cluster")),
        MetadataRecord(controller_change=ControllerChangeRecord(controller_id=2, controller_epoch=5)),
        *(
            MetadataRecord(
                register_broker=RegisterBrokerRecord(
                    broker_id=broker_id,
                    incarnation_id=bytes([broker_id]) * 16,
                    broker_epoch=broker_id,
                    endpoints=[Endpoint(name="GRPC", host="127.0.0.1", port=9000 + broker_id)],
                    fenced=True,
                    log_dir_id=bytes([broker_id]) * 16,
                )
            )
            for broker_id in (1, 2)
        ),
        MetadataRecord(broker_registration_change=BrokerRegistrationChangeRecord(broker_id=1, broker_epoch=1)),
        MetadataRecord(topic=TopicRecord(name="events", topic_id=TOPIC_ID.bytes)),
        MetadataRecord(
            partition=PartitionRecord(
                topic_id=TOPIC_ID.bytes,
                replicas=[1, 2],
                isr=[1],
                adding_replicas=adding,
                leader=leader,
                leader_epoch=3,
                partition_epoch=4,
                last_known_leader=-1,
            )
        ),
    ]
    return MetadataImage.empty().replay(records, len(records))


def describe_metadata(
    image: MetadataImage, names: list[str] | None, descriptions: MetadataDescriptions | None = None
) -> MetadataResponse:
    return asyncio.run((descriptions or MetadataDescriptions(BrokerId(1))).describe(image, names))


def test_fenced_brokers_are_left_out_and_their_replicas_are_offline() -> None:
    response = describe_metadata(image(), None)
    assert (response.cluster_id, response.controller_id) == ("cluster", 2)
    assert [(broker.broker_id, broker.port) for broker in response.brokers] == [(1, 9001)]
    (partition,) = response.topics[0].partitions
    assert (partition.leader_id, partition.leader_epoch, list(partition.isr)) == (1, 3, [1])
    assert list(partition.offline_replicas) == [2]
    assert partition.error_code == ErrorCode.NONE


def test_what_was_described_holds_until_the_topic_or_the_brokers_change() -> None:
    descriptions = MetadataDescriptions(BrokerId(1))
    first = image()
    assert list(describe_metadata(first, None, descriptions).topics[0].partitions[0].offline_replicas) == [2]
    [known] = descriptions._known.values()
    describe_metadata(first, ["events"], descriptions)
    assert list(descriptions._known.values()) == [known]
    led = image(leader=-1)
    assert describe_metadata(led, None, descriptions).topics[0].partitions[0].leader_id == -1
    unfenced = led.replay(
        [MetadataRecord(broker_registration_change=BrokerRegistrationChangeRecord(broker_id=2, broker_epoch=2))],
        led.end_offset + 1,
    )
    assert not describe_metadata(unfenced, None, descriptions).topics[0].partitions[0].offline_replicas


def test_a_partition_without_a_leader_says_so() -> None:
    (topic,) = describe_metadata(image(leader=-1), ["events"]).topics
    assert topic.partitions[0].error_code == ErrorCode.LEADER_NOT_AVAILABLE
    assert topic.partitions[0].leader_id == -1


def test_an_unknown_topic_has_its_error() -> None:
    (topic,) = describe_metadata(image(), ["nothing"]).topics
    assert (topic.name, topic.error_code) == ("nothing", ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)


def test_a_name_that_no_topic_can_have_is_not_worth_waiting_for() -> None:
    response = describe_metadata(image(), ["", "a b", "x" * 250])
    assert [topic.error_code for topic in response.topics] == [ErrorCode.INVALID_TOPIC_EXCEPTION] * 3


def test_the_leader_hint_names_epoch_and_address() -> None:
    hint = leader_hint(image(), "events", 0)
    assert hint is not None
    assert (hint.leader_id, hint.leader_epoch, hint.host, hint.port) == (1, 3, "127.0.0.1", 9001)
    assert hint.topic_id == image().topics["events"].topic_id.bytes
    assert leader_hint(image(), "events", 1) is None
    assert leader_hint(image(), "nothing", 0) is None
    nobody = leader_hint(image(leader=-1), "events", 0)
    assert nobody is not None
    assert (nobody.leader_id, nobody.port) == (-1, 0)


def test_reassignments_are_those_under_way_of_those_asked_for() -> None:
    assert list_reassignments(image(), None) == []
    moving = image(adding=(2,))
    (one,) = list_reassignments(moving, None)
    assert (one.topic, list(one.adding_replicas)) == ("events", [2])
    assert list_reassignments(moving, [("events", 1)]) == []


@pytest.mark.parametrize(("registered", "is_only"), [((1,), True), ((1, 2), False), ((2,), False)])
def test_a_broker_says_that_it_is_the_only_one_and_counts_fenced_ones(
    registered: tuple[int, ...], is_only: bool
) -> None:
    cluster = cluster_of(*registered)
    cluster.fence(registered[-1])
    assert bool(describe_metadata(cluster.image, []).only_node) is is_only


def test_workers_belong_to_the_only_node() -> None:
    cluster = cluster_of(1)
    cluster.register(1001, worker_of=1)
    response = describe_metadata(cluster.image, [], MetadataDescriptions(BrokerId(1001)))
    assert {broker.broker_id for broker in response.only_node} == {1, 1001}


@pytest.mark.parametrize("scope", ["orders", None], ids=["topic", "cluster"])
def test_a_minimum_that_is_raised_while_a_broker_is_down_is_critical_in_the_status(scope: str | None) -> None:
    cluster = cluster_of(1, 2, 3)
    cluster.create_topic("orders", assignments=[[1, 2, 3]])
    cluster.fence(3)
    descriptions = MetadataDescriptions(BrokerId(1))
    for minimum, expected in (("2", ()), ("3", (0,)), ("2", ())):
        cluster.configure(scope, min_insync_replicas=minimum)
        metadata = asyncio.run(descriptions.describe(cluster.image, None))
        status = cluster_status((), None, metadata, cluster_id="", bootstrap_servers="", kafka_bootstrap_servers="")
        assert [topic.under_min_isr for topic in status.topics or ()] == [expected]
