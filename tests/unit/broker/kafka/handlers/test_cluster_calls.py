"""Requests about the cluster and its controllers over the Kafka listener: answered by the broker, or forwarded."""

from typing import Any
from uuid import UUID, uuid4

import pytest
from harness.kafka_handlers import Handlers, versions_of
from harness.metadata_cluster import cluster_of
from kio.schema.errors import ErrorCode
from klamm.broker.kafka.handlers.shared import authorized_operations
from klamm.cluster.security.acls import ResourceType
from klamm.proto.command_pb2 import AddControllerCommand, Command, CommandResponse, RemoveControllerCommand
from klamm.proto.controller_pb2 import DescribeQuorumResponse, QuorumNode
from klamm.proto.identifiers import BrokerId

MINUTE = 60_000


# --- DescribeCluster ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("version", versions_of("describe_cluster"))
def test_the_cluster(version: int) -> None:
    handlers = Handlers(cluster_of(1, 2, 3), broker_id=2)
    handlers.cluster.fence(3)
    response = handlers.ask("describe_cluster", version)
    assert (response.error_code, response.cluster_id) == (ErrorCode.none, handlers.image.cluster_id)
    assert [(broker.broker_id, broker.host, broker.port) for broker in response.brokers] == [
        (1, "localhost", 9092),
        (2, "localhost", 9092),
    ]
    assert response.controller_id == 2  # any live broker will do: here the one that answers
    assert response.cluster_authorized_operations == authorized_operations.NOT_ASKED
    asked = handlers.ask("describe_cluster", version, include_cluster_authorized_operations=True)
    assert asked.cluster_authorized_operations == authorized_operations.ALL[ResourceType.CLUSTER]
    if version >= 1:
        for endpoint_type, error in ((2, "mismatched_endpoint_type"), (7, "unsupported_endpoint_type")):
            refused = handlers.ask("describe_cluster", version, endpoint_type=endpoint_type)
            assert (refused.error_code.name, refused.brokers) == (error, ())
    if version >= 2:
        fenced = handlers.ask("describe_cluster", version, include_fenced_brokers=True)
        assert [(broker.broker_id, broker.is_fenced) for broker in fenced.brokers] == [
            (1, False),
            (2, False),
            (3, True),
        ]
    handlers.cluster.fence(2)
    assert handlers.ask("describe_cluster", version).controller_id == 1


# --- ListConfigResources -----------------------------------------------------------------------------------------


def test_what_has_settings() -> None:
    handlers = Handlers(cluster_of(1, 2, 3))
    handlers.cluster.fence(3)
    for name in ("b", "a"):
        handlers.cluster.create_topic(name, 1, 1)

    def resources(version: int, *types: int) -> list[tuple[int, str]]:
        response = handlers.ask("list_config_resources", version, **({"resource_types": types} if version else {}))
        assert response.error_code is ErrorCode.none
        return [(each.resource_type, each.resource_name) for each in response.config_resources]

    topics, brokers = [(2, "a"), (2, "b")], [(4, "1"), (4, "2")]
    loggers = [(8, "1"), (8, "2")]
    assert resources(1) == loggers + brokers + topics
    assert resources(1, 2) == topics
    assert resources(1, 4, 32) == brokers
    assert resources(1, 8, 16, 32) == loggers
    assert resources(0) == [], "client metrics alone"
    refused = handlers.ask("list_config_resources", 1, resource_types=(2, 3))
    assert (refused.error_code, refused.config_resources) == (ErrorCode.unsupported_version, ())


# --- DescribeTopicPartitions -------------------------------------------------------------------------------------


def pages(handlers: Handlers, limit: int, **request: Any) -> list[list[tuple[str, int]]]:
    """(topic, partition) page by page."""
    found, cursor = [], None
    while True:
        response = handlers.ask(
            "describe_topic_partitions", 0, response_partition_limit=limit, cursor=cursor, **request
        )
        found.append([(topic.name, each.partition_index) for topic in response.topics for each in topic.partitions])
        if response.next_cursor is None:
            return found
        cursor = {
            "topic_name": response.next_cursor.topic_name,
            "partition_index": response.next_cursor.partition_index,
        }


def test_topics_page_by_page() -> None:
    handlers = Handlers(cluster_of(1))
    for name, count in (("b", 3), ("a", 2), ("c", 1)):
        handlers.cluster.create_topic(name, count, 1)
    everything = [("a", 0), ("a", 1), ("b", 0), ("b", 1), ("b", 2), ("c", 0)]
    for limit in range(1, 8):
        found = pages(handlers, limit)
        assert [each for page in found for each in page] == everything
        assert all(len(page) <= limit for page in found)
    assert pages(handlers, 2000, topics=[{"name": "c"}, {"name": "a"}, {"name": "c"}]) == [
        [("a", 0), ("a", 1), ("c", 0)]
    ]
    assert [len(page) for page in pages(handlers, -1)] == [1] * 6  # at least one per page


def test_unknown_topics_fill_pages_too() -> None:
    handlers = Handlers(cluster_of(1))
    handlers.cluster.create_topic("c", 2, 1)
    asked = {"topics": [{"name": name} for name in ("d", "b", "a", "c", "b", "d")], "response_partition_limit": 2}
    names, cursor = [], None
    while True:
        response = handlers.ask("describe_topic_partitions", 0, cursor=cursor, **asked)
        names.append([(topic.name, len(topic.partitions)) for topic in response.topics])
        if response.next_cursor is None:
            break
        cursor = {
            "topic_name": response.next_cursor.topic_name,
            "partition_index": response.next_cursor.partition_index,
        }
    assert names == [[("a", 0), ("b", 0)], [("c", 2)], [("d", 0)]]


def test_one_page_in_full() -> None:
    handlers = Handlers(cluster_of(1, 2, 3))
    handlers.cluster.create_topic("a", assignments=[[1, 2, 3]])
    handlers.cluster.fence(2, 3)
    response = handlers.ask("describe_topic_partitions", 0, topics=[{"name": "a"}, {"name": "b"}, {"name": "c d"}])
    a, b, c = response.topics
    [partition] = a.partitions
    assert (a.topic_id, a.error_code) == (handlers.image.topics["a"].topic_id, ErrorCode.none)
    assert a.topic_authorized_operations == authorized_operations.ALL[ResourceType.TOPIC]
    assert (partition.leader_id, partition.isr_nodes, partition.offline_replicas) == (1, (1,), (2, 3))
    assert (partition.eligible_leader_replicas, partition.last_known_elr) == ((2, 3), ())
    assert (b.error_code, c.error_code) == (
        ErrorCode.unknown_topic_or_partition,
        ErrorCode.invalid_topic_exception,
    )
    for cursor in ({"topic_name": "z", "partition_index": 0}, {"topic_name": "a", "partition_index": -1}):
        refused = handlers.ask("describe_topic_partitions", 0, topics=[{"name": "a"}], cursor=cursor)
        assert [topic.error_code for topic in refused.topics] == [ErrorCode.invalid_request]
    past = handlers.ask(
        "describe_topic_partitions",
        0,
        response_partition_limit=10,
        topics=[{"name": "a"}],
        cursor={"topic_name": "a", "partition_index": 2**31 - 1},
    )
    assert (past.topics[0].partitions, past.next_cursor) == ((), None)


# --- ElectLeaders ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("version", versions_of("elect_leaders"))
def test_leaders_are_elected(version: int) -> None:
    handlers = Handlers(cluster_of(1, 2))
    handlers.cluster.create_topic("a", assignments=[[1, 2], [2, 1]])
    handlers.cluster.fence(1)
    handlers.cluster.unfence(1)
    handlers.cluster.alter_isr("a", 0, [2, 1])
    wanted = [{"topic": "a", "partitions": (0, 1, 7)}, {"topic": "b", "partitions": (0,)}]
    response = handlers.ask("elect_leaders", version, topic_partitions=wanted, timeout=MINUTE)
    assert {
        (result.topic, each.partition_id): each.error_code.name
        for result in response.replica_election_results
        for each in result.partition_result
    } == {
        ("a", 0): "none",
        ("a", 1): "election_not_needed",
        ("a", 7): "unknown_topic_or_partition",
        ("b", 0): "unknown_topic_or_partition",
    }
    assert handlers.cluster.partition("a", 0).leader == 1
    assert handlers.ask("elect_leaders", version, topic_partitions=None, timeout=MINUTE).replica_election_results == ()
    assert handlers.ask("elect_leaders", version, topic_partitions=[], timeout=MINUTE).replica_election_results == ()
    late = handlers.ask("elect_leaders", version, topic_partitions=wanted, timeout=0)
    assert late.replica_election_results[0].partition_result[0].error_code is ErrorCode.request_timed_out
    if version >= 1:
        assert (response.error_code, late.error_code) == (ErrorCode.none, ErrorCode.request_timed_out)
        unclean = handlers.ask("elect_leaders", version, topic_partitions=wanted, timeout=MINUTE, election_type=1)
        assert unclean.replica_election_results[0].partition_result[0].error_code is ErrorCode.election_not_needed
        unknown = handlers.ask("elect_leaders", version, topic_partitions=wanted, timeout=MINUTE, election_type=9)
        assert unknown.error_code is ErrorCode.invalid_request


# --- UnregisterBroker --------------------------------------------------------------------------------------------


def test_a_broker_is_forgotten() -> None:
    handlers = Handlers(cluster_of(1, 2))
    alive = handlers.ask("unregister_broker", broker_id=2)
    assert (alive.error_code, "is alive" in alive.error_message) == (ErrorCode.invalid_request, True)
    handlers.cluster.fence(2)
    done = handlers.ask("unregister_broker", broker_id=2)
    assert (done.error_code, done.error_message) == (ErrorCode.none, None)
    assert list(handlers.image.brokers) == [1]
    assert handlers.ask("unregister_broker", broker_id=2).error_code is ErrorCode.broker_id_not_registered


RELEASE_4_4 = {
    "metadata.version": 33,
    "eligible.leader.replicas.version": 1,
    "group.version": 1,
    "kraft.version": 1,
    "share.version": 2,
    "streams.version": 1,
    "transaction.version": 2,
}
"""What `kafka-features upgrade --release-version 4.4` asks for."""


@pytest.mark.parametrize("version", versions_of("update_features"))
@pytest.mark.parametrize(
    ("updates", "error", "why"),
    [
        ({"metadata.version": 33}, ErrorCode.none, ""),
        ({"metadata.version": 33, "transaction.version": 2, "group.version": 1}, ErrorCode.none, ""),
        ({"transaction.version": 2}, ErrorCode.none, ""),  # it is at this level already
        ({"metadata.version": 33, "transaction.version": 1}, ErrorCode.invalid_update_version, "'transaction.version'"),
        ({"metadata.version": 33, "share.version": 0}, ErrorCode.invalid_update_version, "is always 2"),
        (RELEASE_4_4, ErrorCode.none, ""),
        ({"other.version": 1} | RELEASE_4_4, ErrorCode.invalid_update_version, "'other.version'"),
    ],
)
def test_only_the_version_of_the_metadata_is_raised(
    version: int, updates: dict[str, int], error: ErrorCode, why: str
) -> None:
    wanted = [{"feature": name, "max_version_level": level} for name, level in updates.items()]
    response = Handlers(cluster_of(1)).ask("update_features", version, feature_updates=wanted)
    assert response.error_code is error
    assert why in (response.error_message or "")
    if version < 2:
        assert [result.error_code for result in response.results] == [error] * len(updates)


@pytest.mark.parametrize(
    ("version", "field", "kind"),
    [
        (0, {"allow_downgrade": True}, 2),
        (0, {"allow_downgrade": False}, 1),
        (1, {"upgrade_type": 1}, 1),
        (2, {"upgrade_type": 3}, 3),
    ],
)
def test_the_controllers_learn_the_kind_of_downgrade(version: int, field: dict[str, Any], kind: int) -> None:
    handlers = Handlers(cluster_of(1))
    handlers.ask(
        "update_features", version, feature_updates=[{"feature": "metadata.version", "max_version_level": 24, **field}]
    )
    assert handlers.controllers.commands[-1].update_features.upgrade_type == kind


# --- without an authorizer ------------------------------------------------------------------------------------------


@pytest.mark.parametrize("version", versions_of("describe_acls"))
def test_there_are_no_acls(version: int) -> None:
    """The answers are those of a Kafka without an authorizer, which tools know."""
    handlers = Handlers(cluster_of(1))
    described = handlers.ask("describe_acls", version, resource_type_filter=1, operation=1, permission_type=1)
    created = handlers.ask("create_acls", version, creations=[{"resource_name": "a"}, {"resource_name": "b"}])
    deleted = handlers.ask("delete_acls", version, filters=[{}, {}, {}])
    results = (described, *created.results, *deleted.filter_results)
    assert len(results) == 1 + 2 + 3
    for result in results:
        assert (result.error_code, "no ACLs" in result.error_message) == (ErrorCode.security_disabled, True)


# --- reassignments -----------------------------------------------------------------------------------------------


def moved(*partitions: tuple[str, int, list[int] | None]) -> list[dict[str, Any]]:
    return [
        {"name": name, "partitions": [{"partition_index": partition, "replicas": replicas}]}
        for name, partition, replicas in partitions
    ]


def listed(handlers: Handlers, topics: Any) -> dict[tuple[str, int], tuple[Any, ...]]:
    response = handlers.ask("list_partition_reassignments", 0, topics=topics, timeout=MINUTE)
    assert (response.error_code, response.error_message) == (ErrorCode.none, None)
    return {
        (topic.name, each.partition_index): (each.replicas, each.adding_replicas, each.removing_replicas)
        for topic in response.topics
        for each in topic.partitions
    }


@pytest.mark.parametrize("version", versions_of("alter_partition_reassignments"))
def test_partitions_move(version: int) -> None:
    handlers = Handlers(cluster_of(1, 2, 3))
    handlers.cluster.create_topic("a", assignments=[[1], [1]])
    handlers.cluster.create_topic("b", assignments=[[1]])
    wanted = moved(("a", 0, [2]), ("a", 1, None), ("b", 0, [9]), ("c", 0, [1]))
    response = handlers.ask("alter_partition_reassignments", version, topics=wanted, timeout=MINUTE)
    assert response.error_code is ErrorCode.none
    assert [
        (topic.name, each.partition_index, each.error_code.name)
        for topic in response.responses
        for each in topic.partitions
    ] == [
        ("a", 0, "none"),
        ("a", 1, "no_reassignment_in_progress"),
        ("b", 0, "invalid_replica_assignment"),
        ("c", 0, "unknown_topic_or_partition"),
    ]
    moving = {("a", 0): ((2, 1), (2,), (1,))}
    assert listed(handlers, None) == moving
    assert listed(handlers, [{"name": "a", "partition_indexes": (0, 1, 5)}, {"name": "zz"}]) == moving
    assert listed(handlers, [{"name": "a", "partition_indexes": (1,)}]) == listed(handlers, []) == {}
    late = handlers.ask("alter_partition_reassignments", version, topics=wanted, timeout=0)
    assert (late.error_code, late.responses) == (ErrorCode.request_timed_out, ())
    cancel = moved(("a", 0, None))
    response = handlers.ask("alter_partition_reassignments", version, topics=cancel, timeout=MINUTE)
    assert response.responses[0].partitions[0].error_code is ErrorCode.none
    assert listed(handlers, None) == {}
    assert handlers.ask("alter_partition_reassignments", version, topics=[], timeout=MINUTE).responses == ()


def test_the_replication_factor_may_be_held_kip_860() -> None:
    handlers = Handlers(cluster_of(1, 2, 3))
    handlers.cluster.create_topic("a", assignments=[[1]])

    def error(replicas: list[int], **request: Any) -> str:
        wanted = moved(("a", 0, replicas))
        response = handlers.ask("alter_partition_reassignments", 1, topics=wanted, timeout=MINUTE, **request)
        name: str = response.responses[0].partitions[0].error_code.name
        return name

    assert error([1, 2], allow_replication_factor_change=False) == "invalid_replication_factor"
    assert error([2], allow_replication_factor_change=False) == "none"
    # The replicas after the reassignment count.
    assert error([3, 1], allow_replication_factor_change=False) == "invalid_replication_factor"
    assert error([3], allow_replication_factor_change=False) == "none"
    assert error([3, 1]) == "none"


# --- DescribeQuorum ----------------------------------------------------------------------------------------------

METADATA = [{"topic_name": "__cluster_metadata", "partitions": [{"partition_index": 0}]}]


@pytest.mark.parametrize("version", versions_of("describe_quorum"))
def test_the_quorum(version: int) -> None:
    handlers = Handlers(cluster_of(1))
    handlers.controllers.quorum = DescribeQuorumResponse(
        controller_id=1,
        active_controller_id=2,
        controller_epoch=7,
        commit_index=90,
        nodes=[
            QuorumNode(controller_id=1, host="one", port=9292, log_end_index=-1),
            QuorumNode(
                controller_id=2,
                host="two",
                port=9293,
                log_end_index=91,
                is_leader=True,
                last_heard_ms=8,
                last_caught_up_ms=5,
            ),
        ],
    )
    response = handlers.ask("describe_quorum", version, topics=METADATA)
    assert response.error_code is ErrorCode.none
    [partition] = response.topics[0].partitions
    assert (partition.error_code, partition.leader_id, partition.leader_epoch) == (ErrorCode.none, 2, 7)
    assert partition.high_watermark == 90
    assert [(voter.replica_id, voter.log_end_offset) for voter in partition.current_voters] == [(1, -1), (2, 91)]
    if version >= 1:
        times = [(voter.last_fetch_timestamp, voter.last_caught_up_timestamp) for voter in partition.current_voters]
        assert times == [(-1, -1), (8, 5)]
    if version >= 2:
        assert [(node.node_id, node.listeners[0].host, node.listeners[0].port) for node in response.nodes] == [
            (1, "one", 9292),
            (2, "two", 9293),
        ]
    handlers.controllers.quorum.active_controller_id = -1
    response = handlers.ask("describe_quorum", version, topics=METADATA)
    assert response.topics[0].partitions[0].error_code is ErrorCode.not_leader_or_follower
    handlers.controllers.quorum = None
    assert handlers.ask("describe_quorum", version, topics=METADATA).error_code is ErrorCode.request_timed_out
    for topics in ([], [{"topic_name": "a", "partitions": [{"partition_index": 0}]}], METADATA * 2):
        response = handlers.ask("describe_quorum", version, topics=topics)
        assert {each.error_code for topic in response.topics for each in topic.partitions} <= {
            ErrorCode.unknown_topic_or_partition
        }


def test_only_a_controller_that_was_removed_can_be_unregistered_kip_1312() -> None:
    handlers = Handlers(cluster_of(1))
    handlers.controllers.quorum = DescribeQuorumResponse(
        active_controller_id=1,
        nodes=[QuorumNode(controller_id=1), QuorumNode(controller_id=2)],
        observers=[QuorumNode(controller_id=3)],
        participants=[1, 2, 4],
    )

    def error_of(controller_id: int) -> str:
        return str(handlers.ask("unregister_controller", controller_id=controller_id).error_code.name).upper()

    assert list(map(error_of, range(1, 6))) == [*["INVALID_REQUEST"] * 2, *["NONE"] * 2, "CONTROLLER_ID_NOT_REGISTERED"]
    handlers.controllers.quorum.active_controller_id = -1
    assert error_of(4) == "REQUEST_TIMED_OUT"


# --- telemetry ---------------------------------------------------------------------------------------------------


def test_no_metrics_are_wanted_kip_714() -> None:
    handlers = Handlers(cluster_of(1))
    for nobody in (None, UUID(int=1)):
        new = handlers.ask("get_telemetry_subscriptions", 0, client_instance_id=nobody)
        assert new.client_instance_id.int > 1
    known = uuid4()
    response = handlers.ask("get_telemetry_subscriptions", 0, client_instance_id=known)
    assert (response.error_code, response.client_instance_id) == (ErrorCode.none, known)
    assert (response.requested_metrics, response.telemetry_max_bytes) == ((), 1024 * 1024)
    assert response.push_interval.total_seconds() == 300

    def pushed(**request: Any) -> str:
        values = {"client_instance_id": known, "subscription_id": response.subscription_id, "metrics": b"m", **request}
        name: str = handlers.ask("push_telemetry", 0, **values).error_code.name
        return name

    assert pushed() == pushed(compression_type=4, terminating=True) == "none"
    assert pushed(subscription_id=response.subscription_id ^ 1) == "unknown_subscription_id"
    assert pushed(client_instance_id=uuid4()) == "none"  # there is only the empty subscription
    assert pushed(client_instance_id=None) == pushed(client_instance_id=UUID(int=1)) == "invalid_request"
    assert pushed(compression_type=9) == pushed(compression_type=-1) == "unsupported_compression_type"
    assert pushed(metrics=bytes(1024 * 1024 + 1)) == "telemetry_too_large"


# --- InitProducerId ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("version", versions_of("init_producer_id"))
async def test_producer_ids(version: int) -> None:
    handlers = Handlers(cluster_of(1))

    async def init(**request: Any) -> tuple[str, int, int]:
        response = await handlers.ask_async("init_producer_id", version, **request)
        return response.error_code.name, response.producer_id, response.producer_epoch

    two = [await handlers.ask_async("init_producer_id", version) for _ in range(2)]
    assert [(each.error_code, each.producer_id, each.producer_epoch) for each in two] == [
        (ErrorCode.none, 0, 0),
        (ErrorCode.none, 1, 0),
    ]
    assert await init(transactional_id="") == ("invalid_request", -1, -1)
    if version >= 3:
        assert await init(producer_id=5, producer_epoch=-1) == ("invalid_request", -1, -1)
        assert await init(producer_id=-1, producer_epoch=1) == ("invalid_request", -1, -1)
        assert await init(producer_id=1, producer_epoch=0) == ("none", 2, 0)
    handlers.cluster.register(1)  # a newer process registered: this one gets no more blocks
    handlers.broker.producer_ids._next = handlers.broker.producer_ids._end
    handlers.broker.producer_ids._broker_epoch = lambda: 0  # type: ignore[assignment, return-value]
    assert await init() == ("coordinator_load_in_progress", -1, -1)
    handlers.broker.producer_ids._broker_id = BrokerId(77)  # an id that no broker has registered
    assert await init() == ("coordinator_load_in_progress", -1, -1)
    assert handlers.broker.broker_id == BrokerId(1)


# --- AddRaftVoter, RemoveRaftVoter -------------------------------------------------------------------------------


@pytest.mark.parametrize("version", versions_of("add_raft_voter"))
def test_the_quorum_is_changed_by_the_controllers(version: int, monkeypatch: pytest.MonkeyPatch) -> None:
    handlers, disk, sent = Handlers(cluster_of(1)), uuid4(), []

    async def submit(command: Command, *, timeout_ms: int) -> CommandResponse:
        sent.append(command)
        return CommandResponse(error_code=126, error_message="it has a vote")

    monkeypatch.setattr(handlers.controllers, "submit", submit)
    listener = {"name": "CONTROLLER", "host": "c4", "port": 9292}
    response = handlers.ask("add_raft_voter", version, voter_id=4, voter_directory_id=disk, listeners=[listener])
    assert (response.error_code, response.error_message) == (ErrorCode.duplicate_voter, "it has a vote")
    handlers.ask("remove_raft_voter", voter_id=4, voter_directory_id=disk, cluster_id=handlers.image.cluster_id)
    handlers.ask("remove_raft_voter", voter_id=1, voter_directory_id=UUID(int=0))
    added, removed, first = sent
    assert added.add_controller == AddControllerCommand(controller_id=4, directory_id=disk.bytes, host="c4", port=9292)
    assert removed.remove_controller == RemoveControllerCommand(controller_id=4, directory_id=disk.bytes)
    assert first.remove_controller == RemoveControllerCommand(controller_id=1, directory_id=b"")


@pytest.mark.parametrize("api", ["add_raft_voter", "remove_raft_voter"])
def test_the_quorum_of_another_cluster_stays_as_it_is(api: str) -> None:
    response = Handlers(cluster_of(1)).ask(api, voter_id=4, cluster_id="another")
    assert response.error_code is ErrorCode.inconsistent_cluster_id
