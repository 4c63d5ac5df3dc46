"""A broker describes the value in force of the settings that it translates, derives or gets from the controllers."""

import pytest
from harness.metadata_cluster import cluster_of
from klamm.broker.settings.config import BROKER_DEFINITION
from klamm.broker.settings.config_description import ConfigDescriber
from klamm.broker.settings.described_config import ConfigSource, DescribedConfig
from klamm.cluster.records import CONFIG_RESOURCE_BROKER
from klamm.deploy.node.config import CombinedConfig
from klamm.node.settings.node_config import parse_properties
from klamm.proto.command_pb2 import ControllerFileCommand

FILE = """
process.roles=broker,controller
node.id=1
log.dirs=/data
controller.quorum.voters=1@localhost:9093
listeners=INSIDE://localhost:9092,OUTSIDE://localhost:9094,QUORUM://localhost:9093
listener.security.protocol.map=INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT,QUORUM:PLAINTEXT
controller.listener.names=QUORUM
inter.broker.listener.name=INSIDE
"""


def described(lines: str = "", **dynamic: str) -> dict[str, DescribedConfig]:
    node = CombinedConfig.parse(FILE + lines)
    cluster = cluster_of(1)
    cluster.run(controller_file=ControllerFileCommand(settings=node.controller.published_settings))
    if dynamic:
        cluster.configure(None, **dynamic)
    broker = node.broker
    describer = ConfigDescriber(
        broker.node_id, BROKER_DEFINITION, broker.properties, written=broker.written, session_timeout_ms=lambda: 2_500
    )
    configs = describer.describe(cluster.image, CONFIG_RESOURCE_BROKER, "1").configs
    by_name = {config.name: config for config in configs}
    assert len(by_name) == len(configs)
    return by_name


def test_only_the_settings_of_the_resource_itself_are_described_on_request() -> None:
    broker = CombinedConfig.parse(FILE + "log.retention.ms=5").broker
    describer = ConfigDescriber(broker.node_id, BROKER_DEFINITION, broker.properties)
    cluster = cluster_of(1)

    def own(name: str) -> dict[str, str | None]:
        configs = describer.describe(cluster.image, CONFIG_RESOURCE_BROKER, name, only_own=True).configs
        return {config.name: config.value for config in configs}

    assert (own(""), own("1")) == ({}, {})
    cluster.configure(None, **{"message.max.bytes": "7000"})
    assert (own(""), own("1")) == ({"message.max.bytes": "7000"}, {})
    assert describer.describe(cluster.image, CONFIG_RESOURCE_BROKER, "2", only_own=True).error


@pytest.mark.parametrize(("minimum", "maximum"), [("5", "604800000"), ("864000000", "864000000")])
def test_a_topic_describes_the_longest_compaction_lag_that_follows_from_its_shortest(minimum, maximum) -> None:
    broker = CombinedConfig.parse(FILE).broker
    describer = ConfigDescriber(broker.node_id, BROKER_DEFINITION, broker.properties)
    configs = describer.of_topic(cluster_of(1).image, {"min.compaction.lag.ms": minimum}, 1)
    assert [config.value for config in configs if config.name == "max.compaction.lag.ms"] == [maximum]


def test_the_lines_of_a_file_of_kafka_are_described_as_written() -> None:
    lines = """
log.retention.hours=48
log.roll.hours=2
log.flush.scheduler.interval.ms=2000
connections.max.idle.ms=-1
queued.max.request.bytes=-1
auto.leader.rebalance.enable=false
leader.imbalance.check.interval.seconds=9223372036854775807
ssl.endpoint.identification.algorithm=
log.cleanup.policy=
"""
    configs = described(lines)
    for name, value in parse_properties(FILE + lines).items():
        if not name.startswith("listener"):  # Klamm adds its own listeners
            assert (name, configs[name].value, configs[name].source) == (name, value, ConfigSource.STATIC)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("broker.id", "1"),
        ("log.dir", "/data"),
        ("metadata.log.dir", "/data/metadata"),
        ("log.retention.hours", "-1"),
        ("log.flush.scheduler.interval.ms", str(2**63 - 1)),
        ("broker.session.timeout.ms", "2500"),
        ("auto.leader.rebalance.enable", "true"),
        ("group.share.assignment.interval.ms", "0"),
        ("log.cleaner.io.max.bytes.per.second", "1.7976931348623157e+308"),
        ("listener.security.protocol.map", "INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT,QUORUM:PLAINTEXT,GRPC:PLAINTEXT"),
    ],
)
def test_a_derived_setting_has_its_value_in_force(name: str, value: str) -> None:
    assert described()[name].value == value


def test_the_protocol_between_brokers_follows_their_listener() -> None:
    lines = """
listener.security.protocol.map=INSIDE:SASL_PLAINTEXT,OUTSIDE:PLAINTEXT,QUORUM:PLAINTEXT
sasl.enabled.mechanisms=PLAIN
sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="a" password="hidden";
"""
    configs = described(lines)
    assert configs["security.inter.broker.protocol"].value == "SASL_PLAINTEXT"
    assert "hidden" not in repr(configs["sasl.jaas.config"])


@pytest.mark.parametrize(("retention_ms", "hours"), [("9000000", "2"), ("-1", "-1"), (str(2**63 - 1), str(2**31 - 1))])
def test_hours_follow_a_dynamic_retention_without_becoming_dynamic(retention_ms: str, hours: str) -> None:
    config = described("log.retention.hours=48", log_retention_ms=retention_ms)["log.retention.hours"]
    assert (config.value, config.source, config.read_only) == (hours, ConfigSource.STATIC, True)
