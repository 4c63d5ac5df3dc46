"""A certificate is good for its own node's calls, and each call between nodes has a rule."""

from typing import Any

import pytest
from klamm.proto import controller_pb2, forwarding_pb2, links_pb2, raft_pb2, replication_pb2
from klamm.proto.command_pb2 import Command
from klamm.proto.errors import KafkaConfigurationError
from klamm.transport.node_identity import (
    COMMANDS_OF_BROKERS,
    COMMANDS_OF_USERS,
    RULES,
    Caller,
    NodeName,
    NodeRole,
    node_names,
    own_name,
)

BROKER_3 = "klamm://orders/broker/3"
SERVICES = ("Replication", "Transactions", "Controller", "Raft")
INTERNAL_COMMANDS = {
    "become_controller",
    "fence_brokers",
    "unfence_broker",
    "elect_by_logs",
    "depose_leaders",
    "controller_file",
}


def refusal(method: str, message: Any, *uris: str) -> str | None:
    caller = Caller(node_names(uris), "orders", RULES[f"/klamm.v1.{method}"])
    return caller.why_refused() or caller.why_message_refused(message)


def test_names_of_nodes_are_found_among_others() -> None:
    uris = [BROKER_3, "klamm://orders/controller/1", "spiffe://orders/broker/4", "https://example.org"]
    assert node_names(uris) == {NodeName("orders", NodeRole.BROKER, 3), NodeName("orders", NodeRole.CONTROLLER, 1)}
    assert {str(name) for name in node_names(uris)} == {BROKER_3, "klamm://orders/controller/1"}


@pytest.mark.parametrize(
    "uri",
    [
        "klamm://orders/broker/03",
        "klamm://orders/broker/-3",
        "klamm://orders/broker/3/",
        "klamm://orders/broker/3\n",
        "klamm://orders/broker/٣",
        "klamm://a/b/broker/3",
        "klamm:///broker/3",
        "KLAMM://orders/broker/3",
    ],
)
def test_what_only_looks_like_a_name_is_none(uri: str) -> None:
    assert not node_names([uri])


def test_a_node_finds_itself_in_its_certificate() -> None:
    assert own_name([BROKER_3], NodeRole.BROKER, 3).cluster == "orders"
    for uris in ([], ["klamm://orders/broker/4"], ["klamm://orders/controller/3"]):
        with pytest.raises(KafkaConfigurationError, match="klamm://CLUSTER/broker/3"):
            own_name(uris, NodeRole.BROKER, 3)
    with pytest.raises(KafkaConfigurationError, match="several clusters"):
        own_name([BROKER_3, "klamm://stock/broker/3"], NodeRole.BROKER, 3)


def test_every_call_between_nodes_has_a_rule() -> None:
    files = (forwarding_pb2, replication_pb2, controller_pb2, raft_pb2, links_pb2)
    methods = {
        f"/{service.full_name}/{method.name}"
        for file in files
        for service in file.DESCRIPTOR.services_by_name.values()
        for method in service.methods
    }
    assert methods == {method for method in RULES if method.startswith("/klamm.v1.")}


def test_every_command_has_a_rule() -> None:
    """A new command is refused until somebody has decided who may send it."""
    kinds = {field.name for field in Command.DESCRIPTOR.oneofs_by_name["command"].fields}
    assert kinds == COMMANDS_OF_BROKERS | COMMANDS_OF_USERS | INTERNAL_COMMANDS
    assert not COMMANDS_OF_BROKERS & COMMANDS_OF_USERS


def messages(broker_id: int) -> list[tuple[str, Any]]:
    commands = []
    for kind in sorted(COMMANDS_OF_BROKERS):
        command = Command()
        getattr(command, kind).broker_id = broker_id
        commands.append(("Controller/Submit", command))
    return [
        *commands,
        ("Replication/Replicate", replication_pb2.ReplicaFetchRequest(broker_id=broker_id)),
        ("Replication/FetchRange", replication_pb2.FetchRangeRequest(broker_id=broker_id)),
        ("Controller/BrokerSession", controller_pb2.BrokerHeartbeat(broker_id=broker_id)),
        ("Controller/ReportStall", controller_pb2.ReportStallRequest(broker_id=broker_id)),
        ("Controller/FollowMetadata", controller_pb2.FollowMetadataRequest(broker_id=broker_id)),
    ]


@pytest.mark.hole("2-false-broker")
def test_a_broker_speaks_in_its_own_name_only() -> None:
    for method, message in messages(3):
        assert refusal(method, message, BROKER_3) is None
    for method, message in messages(2):
        reason = refusal(method, message, BROKER_3)
        assert reason == f"the message is from broker 2, and the certificate names {BROKER_3}"


def test_who_is_no_broker_of_this_cluster_may_do_nothing_of_a_brokers() -> None:
    for uris in ((), ("klamm://stock/broker/3",), ("klamm://orders/controller/3",)):
        for method, message in messages(3):
            assert "only a broker of this cluster may do this" in (refusal(method, message, *uris) or "")
        assert refusal("Forwarding/Forward", forwarding_pb2.ForwardingFrame(), *uris)


def test_brokers_pass_on_the_commands_of_users_and_none_of_controllers() -> None:
    for kind in COMMANDS_OF_USERS:
        command = Command()
        getattr(command, kind).SetInParent()
        assert refusal("Controller/Submit", command, BROKER_3) is None
    for kind in INTERNAL_COMMANDS:
        command = Command()
        getattr(command, kind).SetInParent()
        assert refusal("Controller/Submit", command, BROKER_3) == "no node may ask for this"
    assert refusal("Controller/Submit", Command(), BROKER_3) == "no node may ask for this"


@pytest.mark.hole("3-false-voter")
def test_controllers_vote_in_their_own_name_only() -> None:
    vote = raft_pb2.RaftMessage(sender_id=1)
    assert refusal("Raft/Exchange", vote, "klamm://orders/controller/1") is None
    assert refusal("Raft/Exchange", vote, "klamm://orders/controller/2")
    assert refusal("Raft/Exchange", vote, "klamm://orders/broker/1")


def test_any_node_may_ask_for_the_state_of_the_quorum_and_anybody_for_health() -> None:
    question = controller_pb2.DescribeQuorumRequest()
    assert refusal("Controller/DescribeQuorum", question, BROKER_3) is None
    assert refusal("Controller/DescribeQuorum", question, "klamm://orders/controller/1") is None
    assert refusal("Controller/DescribeQuorum", question)
    health = Caller(frozenset(), "orders", RULES["/grpc.health.v1.Health/Check"])
    assert health.why_refused() is None
    assert health.why_message_refused(None) is None
