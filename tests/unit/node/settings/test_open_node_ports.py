"""A node that checks ACLs lets nobody on another machine pose as a node, unless its file accepts that."""

import pytest
from klamm.broker.settings.config import BrokerConfig
from klamm.controller.config import ControllerConfig
from klamm.deploy.image.environment import node_settings
from klamm.deploy.node.config import CombinedConfig
from klamm.node.security.authorization import STANDARD_AUTHORIZER
from klamm.node.security.jaas import PLAIN_MODULE
from klamm.proto.errors import KafkaConfigurationError

ON_LOOPBACK = {
    "node.id": "1",
    "log.dirs": "/data",
    "controller.quorum.voters": "1@127.0.0.1:9292",
    "authorizer.class.name": STANDARD_AUTHORIZER,
}
ONE_VOTER = ON_LOOPBACK | {"controller.quorum.voters": "1@10.0.0.1:9292", "listeners": "GRPC://10.0.0.1:9192"}
THREE_VOTERS = ONE_VOTER | {"controller.quorum.voters": "1@10.0.0.1:9292,2@10.0.0.2:9292,3@10.0.0.3:9292"}
ACCEPTED = {"allow.unauthenticated.nodes": "true"}
OPEN_NODES = pytest.mark.parametrize(
    ("role", "file"),
    [
        (BrokerConfig, ONE_VOTER),
        (BrokerConfig, ON_LOOPBACK | {"listeners": "GRPC://127.0.0.1:9192,NODES://10.0.0.1:9392"}),
        (ControllerConfig, ONE_VOTER | {"listeners": "CONTROLLER://10.0.0.1:9292"}),
        (CombinedConfig, THREE_VOTERS),
    ],
)
WITH_SASL = {
    "listeners": "SASL_PLAINTEXT://10.0.0.1:9092,CONTROLLER://10.0.0.1:9292",
    "controller.listener.names": "CONTROLLER",
    "inter.broker.listener.name": "SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN",
    "sasl.jaas.config": f'{PLAIN_MODULE} required username="node" password="secret";',
}


@OPEN_NODES
def test_a_node_that_anybody_could_join_does_not_start(role, file):
    with pytest.raises(KafkaConfigurationError, match=r"pose as a node.*allow\.unauthenticated\.nodes=true"):
        role.from_properties(file)


@OPEN_NODES
@pytest.mark.parametrize("more", [ACCEPTED, {"authorizer.class.name": "none"}])
def test_it_starts_if_it_accepts_the_risk_or_checks_no_acls(role, file, more):
    assert not role.from_properties(file | more).network.is_closed


def test_nodes_on_loopback_need_nothing():
    config = CombinedConfig.from_properties(ON_LOOPBACK)
    assert not config.network.is_closed


def test_kafkas_passwords_must_protect_the_controllers_too():
    with pytest.raises(KafkaConfigurationError, match=r"^this controller checks ACLs[^\n]*$"):
        CombinedConfig.from_properties(THREE_VOTERS | WITH_SASL)
    protocols = {"listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT"}
    assert CombinedConfig.from_properties(THREE_VOTERS | WITH_SASL | protocols).controller.network.protections


@pytest.mark.parametrize(
    "more",
    [
        {},
        WITH_SASL,
        {"listeners": "PLAINTEXT://10.0.0.1:9092", "controller.quorum.voters": "1@127.0.0.1:9292"},
        {"listeners": "GRPC://10.0.0.1:9192,NODES://10.0.0.1:9392", "advertised.listeners": "NODES://one:9392"},
    ],
)
def test_a_single_node_starts_without_a_port_for_other_nodes(more):
    config = CombinedConfig.from_properties(ONE_VOTER | more)
    assert config.controller.network.socket_dir == config.broker.network.socket_dir is not None
    assert config.broker.listen_for_nodes is None
    assert any(remark.startswith("no other node can join") for remark in config.remarks)
    assert not CombinedConfig.from_properties(ONE_VOTER | more | ACCEPTED).network.is_closed


def test_a_single_node_is_told_only_of_its_real_mistakes():
    with pytest.raises(KafkaConfigurationError, match=r"^num\.partitions[^\n]*$"):
        CombinedConfig.from_properties(ONE_VOTER | {"num.partitions": "many"})


def test_the_workers_of_a_single_node_share_its_sockets():
    broker = CombinedConfig.from_properties(ONE_VOTER | {"num.workers": "2"}).broker
    assert broker.of_worker(broker.worker_ids[0]).network.socket_dir == broker.network.socket_dir


def test_a_single_container_that_is_its_own_voter_by_name_starts():
    variables = {
        "HOSTNAME": "kafka",
        "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@kafka:9093",
        "KAFKA_LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093",
        "KAFKA_AUTHORIZER_CLASS_NAME": STANDARD_AUTHORIZER,
    }
    assert CombinedConfig.parse(node_settings(variables).text).network.is_closed
