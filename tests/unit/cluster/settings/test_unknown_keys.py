"""Kafka settings that Klamm does not have: a node started with Kafka's `server.properties` says what
applies instead.
"""

from __future__ import annotations

import pytest
from klamm.broker.config import BROKER_DEFINITION, BrokerConfig
from klamm.cluster.settings.kafka_properties import from_kafka
from klamm.cluster.settings.node_config import ConfigDefinition
from klamm.controller.config import CONTROLLER_DEFINITION, ControllerConfig
from klamm.deploy.node.config import CombinedConfig
from klamm.proto.errors import KafkaConfigurationError

# The keys of Kafka's own sample files, including those in comments: of 4.x, and of the last version with ZooKeeper.
SAMPLES = """
process.roles node.id controller.quorum.voters controller.quorum.bootstrap.servers listeners
inter.broker.listener.name advertised.listeners controller.listener.names listener.security.protocol.map
num.network.threads num.io.threads socket.send.buffer.bytes socket.receive.buffer.bytes socket.request.max.bytes
log.dirs num.partitions num.recovery.threads.per.data.dir offsets.topic.replication.factor
share.coordinator.state.topic.replication.factor share.coordinator.state.topic.min.isr
transaction.state.log.replication.factor transaction.state.log.min.isr log.flush.interval.messages
log.flush.interval.ms log.retention.hours log.retention.bytes log.segment.bytes log.retention.check.interval.ms
broker.id delete.topic.enable auto.create.topics.enable zookeeper.connect zookeeper.connection.timeout.ms
group.initial.rebalance.delay.ms
"""


LISTENERS = {
    "listeners": "PLAINTEXT://:9092,CONTROLLER://:9093",
    "advertised.listeners": "PLAINTEXT://localhost:9092",
    "controller.listener.names": "CONTROLLER",
    "inter.broker.listener.name": "PLAINTEXT",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT",
}


def translated(definition: ConfigDefinition, *names: str) -> dict[str, str]:
    """The settings of a file with these names, as the node sees them."""
    role = "broker" if definition is BROKER_DEFINITION else "controller"
    return from_kafka(dict.fromkeys(names, "1"), frozenset({role})).properties


def refusal(definition: ConfigDefinition, *names: str) -> str:
    with pytest.raises(KafkaConfigurationError) as refused:
        definition.check_names(translated(definition, *names))
    return str(refused.value)


@pytest.mark.parametrize(
    ("name", "response"),
    [
        ("num.partitions", "num.partitions: this applies to the whole cluster; set it in the controllers' files"),
        ("default.replication.factor", "default.replication.factor: this applies to the whole cluster; set it"),
        ("zookeeper.connect", "zookeeper.connect: Klamm uses controllers instead of ZooKeeper"),
        ("ssl.engine.factory.class", "ssl.engine.factory.class: Klamm runs no code that settings name; remove it"),
        ("ssl.keystore.password", "ssl.keystore.password: PEM files have no password of their own"),
        ("delegation.token.master.key", "delegation.token.master.key: Klamm does not have this setting; remove it"),
        ("auto.leader.rebalance.enable", "auto.leader.rebalance.enable: this is a setting of controllers"),
        ("create.topic.policy.class.name", "create.topic.policy.class.name: Klamm does not have this setting; remove"),
        ("num.partition", "unknown key 'num.partition'; did you mean 'num.partitions'?"),
        ("log.dirz", "unknown key 'log.dirz'; did you mean 'log.dirs'?"),
    ],
)
def test_a_broker_says_what_holds_in_place_of_the_nearest_name(name: str, response: str) -> None:
    assert refusal(BROKER_DEFINITION, name).startswith(response)


@pytest.mark.parametrize(
    ("name", "response"),
    [
        ("log.segment.bytes", "log.segment.bytes: this is a setting of brokers; remove it from this file"),
        ("log.retention.hours", "this is a setting of brokers"),
    ],
)
def test_a_controller_does_so_too(name: str, response: str) -> None:
    assert response in refusal(CONTROLLER_DEFINITION, name)


def test_all_keys_are_reported_at_once_and_those_without_a_meaning_together() -> None:
    names = ("early.start.listeners", "node.id", "zookeeper.connect", "log.dirz", "max.connections.per.ip.overrides")
    assert refusal(BROKER_DEFINITION, *names) == (
        "4 keys are not settings of a broker:\n"
        "  early.start.listeners, max.connections.per.ip.overrides: Klamm does not have this setting; remove it\n"
        "  zookeeper.connect: Klamm uses controllers instead of ZooKeeper; remove it\n"
        "  unknown key 'log.dirz'; did you mean 'log.dirs'?"
    )


@pytest.mark.parametrize("config", [BrokerConfig, ControllerConfig, CombinedConfig])
def test_no_key_of_kafkas_samples_is_taken_for_a_misspelt_one(
    config: type[BrokerConfig] | type[ControllerConfig] | type[CombinedConfig],
) -> None:
    roles = {BrokerConfig: "broker", ControllerConfig: "controller", CombinedConfig: "broker,controller"}[config]
    with pytest.raises(KafkaConfigurationError) as refused:
        config.from_properties({**dict.fromkeys(SAMPLES.split(), "1"), **LISTENERS, "process.roles": roles})
    assert "zookeeper.connect" in str(refused.value)
    assert "unknown key" not in str(refused.value)


def test_each_role_knows_the_keys_of_the_other() -> None:
    """Keys of the other role are recognized by prefix: a new key may need an entry in unknown_keys.py."""
    for own, other in ((BROKER_DEFINITION, CONTROLLER_DEFINITION), (CONTROLLER_DEFINITION, BROKER_DEFINITION)):
        for name in translated(own, *(other.keys.keys() - own.keys.keys() - LISTENERS.keys())).keys() - own.keys.keys():
            response = refusal(own, name)
            assert "unknown key" not in response, response
            assert "does not have this setting" not in response, response
