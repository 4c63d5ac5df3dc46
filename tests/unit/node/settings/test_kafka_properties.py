"""A `server.properties` of Apache Kafka works as a node's configuration, if need be after one round of messages."""

from pathlib import Path

import pytest
from harness.server_properties import SERVER_PROPERTIES
from klamm.broker.settings.config import BrokerConfig
from klamm.controller.config import ControllerConfig
from klamm.deploy.node.config import CombinedConfig
from klamm.node.settings.kafka_properties import from_kafka
from klamm.node.settings.node_config import Address, parse_properties
from klamm.proto.errors import KafkaConfigurationError

BROKER, CONTROLLER = frozenset({"broker"}), frozenset({"controller"})
BOTH = BROKER | CONTROLLER


def test_other_brokers_connect_to_the_host_of_the_listener_between_brokers() -> None:
    """The address for clients may lead them elsewhere, for example to their own machine."""
    listeners = (
        "listeners=OUTSIDE://:9092,INSIDE://:19092\nadvertised.listeners=OUTSIDE://localhost:9092,INSIDE://kafka-1:19092\n"
        "listener.security.protocol.map=OUTSIDE:PLAINTEXT,INSIDE:PLAINTEXT\n"
    )
    found = from_kafka(parse_properties(listeners + "inter.broker.listener.name=INSIDE"), BROKER).properties
    assert found["advertised.listeners"].endswith("GRPC://kafka-1:19192")


def test_the_file_that_kafka_comes_with_works_as_it_is() -> None:
    config = CombinedConfig.parse(SERVER_PROPERTIES)
    assert config.controller.listen == Address("localhost", 9093)
    assert dict(config.controller.voters) == {1: Address("localhost", 9093)}
    assert config.controller.metadata_log_dir == Path("/tmp/kraft-combined-logs/metadata")
    assert config.controller.cluster_wide == {"num.partitions": "1"}
    kafka = config.broker.kafka
    assert kafka is not None
    (listener,) = kafka.listeners
    assert (listener.listen, listener.advertised) == (Address("127.0.0.1", 9092), Address("localhost", 9092))
    assert config.broker.listen == Address("127.0.0.1", 9192)
    assert config.broker.topic_defaults["log.retention.ms"] == str(168 * 3_600_000)
    (idle,) = [remark for remark in config.remarks if "have no effect" in remark]
    assert "num.io.threads" in idle
    assert "offsets.topic.replication.factor" not in idle


def test_klamms_own_files_pass_unchanged() -> None:
    text = "node.id=1\nlisteners=GRPC://10.0.0.1:1,KAFKA://10.0.0.1:2,CONTROLLER://10.0.0.1:3\nlog.retention.ms=5\n"
    for roles in (BROKER, CONTROLLER, BOTH):
        translation = from_kafka(parse_properties(text), roles)
        assert translation.properties == parse_properties(text)
        assert translation.remarks == ()


def test_broker_id_is_deprecated() -> None:
    (remark,) = from_kafka({"broker.id": "3"}, frozenset({"broker"})).remarks
    assert "broker.id is deprecated" in remark and "node.id" in remark


@pytest.mark.parametrize(
    ("kafkas", "own"),
    [
        ("broker.id=3", "node.id=3"),
        ("log.dir=/data", "log.dirs=/data"),
        ("log.dir=/old\nlog.dirs=/data", "log.dirs=/data"),
        ("log.retention.hours=2", "log.retention.ms=7200000"),
        ("log.retention.hours=-1", "log.retention.ms=-1"),
        ("log.retention.hours=2\nlog.retention.minutes=3", "log.retention.ms=180000"),
        ("log.retention.hours=2\nlog.retention.ms=4", "log.retention.ms=4"),
        ("log.retention.hours=2\nlog.retention.ms=", "log.retention.ms=7200000"),
        ("log.roll.hours=1", "log.roll.ms=3600000"),
        ("log.flush.scheduler.interval.ms=2000", "log.flush.interval.ms=2000"),
        ("log.flush.scheduler.interval.ms=2000\nlog.flush.interval.ms=5", "log.flush.interval.ms=5"),
        (f"log.flush.scheduler.interval.ms={2**63 - 1}", f"log.flush.interval.ms={2**63 - 1}"),
        ("controller.quorum.voters=1@a:1,2@b:2", "controller.quorum.bootstrap.servers=a:1,b:2"),
        ("broker.id=-1\nnode.id=3", "node.id=3"),
    ],
)
def test_kafkas_names_for_settings_of_brokers(kafkas: str, own: str) -> None:
    assert from_kafka(parse_properties(kafkas), BROKER).properties == parse_properties(own)


@pytest.mark.parametrize(
    ("kafkas", "own"),
    [
        ("listeners=PLAINTEXT://:9092", "listeners=KAFKA://127.0.0.1:9092,GRPC://127.0.0.1:9192"),
        ("listeners=PLAINTEXT://10.0.0.1:9092", "listeners=KAFKA://10.0.0.1:9092,GRPC://10.0.0.1:9192"),
        ("listeners=PLAINTEXT://[::1]:9092", "listeners=KAFKA://[::1]:9092,GRPC://[::1]:9192"),
        ("listeners=PLAINTEXT://:0", "listeners=KAFKA://127.0.0.1:0,GRPC://127.0.0.1:0"),
        (
            "listeners=PLAINTEXT://:9092,GRPC://10.0.0.1:7000",
            "listeners=KAFKA://127.0.0.1:9092,GRPC://10.0.0.1:7000",
        ),
        (  # others are meant to connect
            "listeners=PLAINTEXT://:9092\nadvertised.listeners=PLAINTEXT://kafka.example:9092",
            "listeners=KAFKA://0.0.0.0:9092,GRPC://0.0.0.0:9192\n"
            "advertised.listeners=KAFKA://kafka.example:9092,GRPC://kafka.example:9192",
        ),
        (
            "listeners=CLIENTS://h:9092\nlistener.security.protocol.map=CLIENTS:PLAINTEXT",
            "listeners=KAFKA://h:9092,GRPC://h:9192",
        ),
        (  # several have their own names, and the protocols that a broker needs
            "listeners=INSIDE://h:9092,OUTSIDE://h:9094,CONTROLLER://h:9093\ncontroller.listener.names=CONTROLLER\n"
            "listener.security.protocol.map=INSIDE:PLAINTEXT,OUTSIDE:SASL_SSL,CONTROLLER:PLAINTEXT,SSL:SSL",
            "listeners=INSIDE://h:9092,OUTSIDE://h:9094,GRPC://127.0.0.1:9192\n"
            "listener.security.protocol.map=INSIDE:PLAINTEXT,OUTSIDE:SASL_SSL",
        ),
        (  # whoever locks the door for Kafka clients gets no other one that is open
            "listeners=SSL://:9093\nadvertised.listeners=SSL://kafka.example:9093",
            "listeners=SSL://0.0.0.0:9093,GRPC://127.0.0.1:9193\nadvertised.listeners=SSL://kafka.example:9093",
        ),
        ("listener.security.protocol.map=kafka:sasl_ssl", "listener.security.protocol.map=KAFKA:SASL_SSL"),
    ],
)
def test_kafkas_listeners(kafkas: str, own: str) -> None:
    assert from_kafka(parse_properties(kafkas), BROKER).properties == parse_properties(own)


@pytest.mark.parametrize(
    ("kafkas", "message"),
    [
        ("listeners=A://:1\nlistener.security.protocol.map=A:TLS", "'A:TLS' must have the form NAME:PROTOCOL"),
        ("listeners=SASL_SSL://:9092\nsecurity.inter.broker.protocol=SASL_SSL", "nodes need a password"),
        ("listeners=HTTP://:80", "unknown listener HTTP"),
        (
            "listeners=A://:1,A://:2\nlistener.security.protocol.map=A:PLAINTEXT",
            "A://:2 is a second listener",
        ),
        ("listeners=PLAINTEXT://:65500", "add GRPC://host:port"),
        ("broker.id=1\nnode.id=2", "broker.id=1, but node.id=2"),
        ("log.retention.hours=soon", "log.retention.hours=soon: must be a whole number"),
    ],
)
def test_what_cannot_be_followed_is_refused(kafkas: str, message: str) -> None:
    with pytest.raises(KafkaConfigurationError) as refused:
        from_kafka(parse_properties(kafkas), BROKER)
    assert message in str(refused.value)


@pytest.mark.parametrize("line", ["authorizer.class.name=A", "security.providers=A"])
def test_what_protects_a_cluster_is_never_left_out(line: str) -> None:
    text = f"node.id=1\nlog.dirs=/d\ncontroller.quorum.bootstrap.servers=localhost:1\n{line}\n"
    with pytest.raises(KafkaConfigurationError, match=line.partition("=")[0]):
        BrokerConfig.from_properties(parse_properties(text))


def test_certificates_of_nodes_take_the_place_of_tls_between_controllers() -> None:
    secure = parse_properties(
        "controller.quorum.voters=1@host:9093\nlisteners=CTL://host:9093\ncontroller.listener.names=CTL\n"
        "listener.security.protocol.map=CTL:SSL"
    )
    assert from_kafka(secure, CONTROLLER).properties["node.listener.controller.security.protocol"] == "SSL"
    certificates = {"listener.name.nodes.ssl.keystore.location": "node.pem"}
    found = from_kafka(secure | certificates, CONTROLLER).properties
    assert found["listeners"] == "CONTROLLER://host:9093" and not any(key.startswith("node.") for key in found)


def test_a_controller_of_kafka() -> None:
    text = (
        "process.roles=controller\nnode.id=1\ncontroller.quorum.voters=1@localhost:9093\nlisteners=CONTROLLER://:9093\n"
        "controller.listener.names=CONTROLLER\nlog.dirs=/tmp/kraft-controller-logs\nnum.io.threads=8\n"
    )
    config = ControllerConfig.parse(text)
    assert config.listen == Address("localhost", 9093)
    assert config.metadata_log_dir == Path("/tmp/kraft-controller-logs")


def test_one_of_several_controllers_of_kafka_can_be_reached_by_the_others() -> None:
    text = SERVER_PROPERTIES.replace(
        "controller.quorum.bootstrap.servers=localhost:9093", "controller.quorum.voters=1@a:9093,2@b:9093,3@c:9093"
    ).replace("localhost", "a")
    assert CombinedConfig.parse(text).controller.listen == Address("0.0.0.0", 9093)


OF_A_KAFKA_CLUSTER = """
node.id=11
controller.quorum.voters=1@c1:9093,2@c2:9093,3@c3:9093
listeners=PLAINTEXT://0.0.0.0:9092
advertised.listeners=PLAINTEXT://k1:9092
controller.listener.names=CONTROLLER
num.replica.fetchers=4
message.max.bytes=2000000
log.dirs=/data1/kafka,/data2/kafka
"""
WRONG_THERE = """
log.dirs=/data1/kafka,/data1/kafka/more
log.roll.hours=weekly
min.insync.replicas=0
delete.topic.enable=never
producer.id.expiration.ms=0
security.providers=Own
socket.request.max.bytes=many
group.min.session.timeout.ms=100000
group.max.session.timeout.ms=1000
"""


def test_the_file_of_a_broker_works_after_one_round() -> None:
    right, wrong = parse_properties(OF_A_KAFKA_CLUSTER), parse_properties(WRONG_THERE)
    with pytest.raises(KafkaConfigurationError) as refused:
        BrokerConfig.from_properties(right | wrong)
    assert [name for name in wrong if name not in str(refused.value)] == []
    assert BrokerConfig.from_properties(right).controllers[0] == Address("c1", 9093)


def test_the_file_of_a_combined_node_works_after_one_round() -> None:
    """Both roles read the file, and each mistake is told once."""
    right = parse_properties(OF_A_KAFKA_CLUSTER.replace("node.id=11", "node.id=1"))
    wrong = parse_properties(WRONG_THERE)
    with pytest.raises(KafkaConfigurationError) as refused:
        CombinedConfig.from_properties(right | wrong | {"node.id": "4"})
    message = str(refused.value)
    assert [name for name in ("node.id", *wrong) if name not in message] == []
    assert len(set(message.splitlines())) == len(message.splitlines()) == len(wrong)
    assert CombinedConfig.from_properties(right).node_id == 1


@pytest.mark.parametrize("line", ["listeners=HTTP://:80", "controller.quorum.voters=c1:9093", "node.id=one"])
def test_a_mistake_does_not_cause_errors_about_what_depends_on_it(line: str) -> None:
    properties = parse_properties(OF_A_KAFKA_CLUSTER.replace("node.id=11", "node.id=1")) | parse_properties(line)
    with pytest.raises(KafkaConfigurationError) as refused:
        CombinedConfig.from_properties(properties)
    assert str(refused.value).startswith(line.partition("=")[0]) and "\n" not in str(refused.value)


def test_everything_that_is_wrong_is_reported_at_once() -> None:
    with pytest.raises(KafkaConfigurationError) as refused:
        BrokerConfig.from_properties(
            {"ssl.engine.factory.class": "x", "socket.request.max.bytes": "many", "node.id": "1"}
        )
    message = str(refused.value)
    assert "ssl.engine.factory.class" in message
    assert "socket.request.max.bytes=many: must be a whole number" in message
    assert "log.dirs is required" in message
    assert "controller.quorum.bootstrap.servers is required" in message


def test_no_mistake_of_a_listener_or_a_role_hides_another() -> None:
    text = """
    node.id=4
    controller.quorum.voters=1@localhost:9093
    controller.quorum.heartbeat.interval.ms=9999
    log.dirs=/data
    listeners=A://0.0.0.0:9092,B://0.0.0.0:9094,GRPC://localhost:9192
    listener.security.protocol.map=A:SSL,B:SSL
    config.strict.enable=true
    listener.name.nodes.ssl.keystore.location=/node.pem
    """
    with pytest.raises(KafkaConfigurationError) as refused:
        CombinedConfig.parse(text)
    wanted = (
        "node.id=4",
        "timeouts of controller.quorum",
        "advertised.listeners=A://",
        "advertised.listeners=B://",
        "listener A (SSL)",
        "listener B (SSL)",
        "listener.name.nodes.ssl.truststore.location is required",
    )
    assert [words for words in wanted if words not in str(refused.value)] == []
