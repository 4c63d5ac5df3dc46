"""The variables of Apache Kafka's and Confluent's images become a configuration file that a node accepts."""

from collections.abc import Mapping

import pytest
from klamm.broker.settings.config import BrokerConfig
from klamm.controller.config import ControllerConfig
from klamm.deploy.image.environment import NodeSettings, node_settings
from klamm.deploy.node.config import CombinedConfig
from klamm.node.security.authorization import STANDARD_AUTHORIZER
from klamm.node.settings.node_config import parse_properties
from klamm.proto.errors import KafkaConfigurationError

HOST = {"HOSTNAME": "3f2a1b"}
THREE_VOTERS = "1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093"
# From the examples that come with Apache Kafka's image.
OF_A_CLUSTER = {
    "KAFKA_CONTROLLER_QUORUM_VOTERS": THREE_VOTERS,
    "KAFKA_INTER_BROKER_LISTENER_NAME": "PLAINTEXT",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
    "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": "1",
    "KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR": "1",
    "KAFKA_LOG_DIRS": "/tmp/kraft-combined-logs",
}
OF_A_BROKER = {
    "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka-1:19092,PLAINTEXT_HOST://localhost:29092",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
}


def combined(settings: NodeSettings) -> CombinedConfig:
    return CombinedConfig.parse(settings.text)


def advertised_by_port(config: BrokerConfig) -> dict[int, str]:
    """What clients are told, by the port at which they ask."""
    assert config.kafka is not None
    asked = {each.listen.port: str(each.advertised) for each in config.kafka.listeners}
    return asked | {config.listen.port: str(config.advertised)}


def test_a_container_without_settings_is_a_cluster_for_its_machine_and_for_other_containers() -> None:
    settings = node_settings(HOST)
    config = combined(settings)
    assert not settings.remarks
    assert not config.remarks, "nobody can pose as a node, since the two roles talk through a socket"
    assert advertised_by_port(config.broker) == {9092: "localhost:9092", 29092: "3f2a1b:29092", 9192: "localhost:9192"}
    assert str(config.broker.log_dirs[0]) == "/var/lib/kafka/data"
    assert list(config.controller.voters) == [1]
    assert str(config.broker.monitoring.listen) == "0.0.0.0:9404", "for probes from outside"


def test_names_of_settings_are_translated_as_in_both_images() -> None:
    text = node_settings({"KAFKA_LOG_DIRS": "/a", "KAFKA_A__B___C_D": "1", "KAFKA_EMPTY": "", "PATH": "/bin"}).text
    assert "log.dirs=/a\n" in text
    assert "a_b-c.d=1\n" in text
    assert "empty" not in text


@pytest.mark.parametrize("variable", ["KAFKA_AUTHORIZER_CLASS_NAME", "KAFKA_CFG_AUTHORIZER_CLASS_NAME"])
def test_only_the_value_none_turns_acls_off(variable: str) -> None:
    for variables, lacks_line in (({variable: "none"}, False), ({variable: ""}, True), ({}, True)):
        config = combined(node_settings(variables))
        for authorization in (config.broker.authorization, config.controller.authorization):
            assert (authorization.enabled, authorization.lacks_line) == (False, lacks_line)


@pytest.mark.hole("66-empty-variable")
def test_an_empty_variable_does_not_turn_off_the_acls_of_a_mounted_file() -> None:
    mounted = f"authorizer.class.name={STANDARD_AUTHORIZER}"
    assert combined(node_settings({"KAFKA_AUTHORIZER_CLASS_NAME": ""}, mounted=mounted)).broker.authorization.enabled


@pytest.mark.parametrize("variable", ["KAFKA_LOG_CLEANUP_POLICY", "KAFKA_CFG_LOG_CLEANUP_POLICY"])
def test_an_empty_cleanup_policy_does_not_become_the_default_that_deletes(variable: str) -> None:
    config = combined(node_settings({variable: ""}))
    assert config.broker.topic_defaults == {"log.cleanup.policy": ""}


def test_nodes_of_a_cluster_find_one_another_at_the_inner_address() -> None:
    listeners = {"KAFKA_LISTENERS": "PLAINTEXT_HOST://:9092,CONTROLLER://:9093,PLAINTEXT://:19092"}
    roles = {"KAFKA_NODE_ID": "1", "KAFKA_PROCESS_ROLES": "broker,controller"}
    config = combined(node_settings(HOST | OF_A_CLUSTER | OF_A_BROKER | listeners | roles))
    assert advertised_by_port(config.broker) == {
        9092: "localhost:29092",
        19092: "kafka-1:19092",
        19192: "kafka-1:19192",
    }
    assert str(config.controller.listen) == "0.0.0.0:9093"
    assert config.controller.quorum_id == "4L6g3nShT-eMCtK--X86sw"


@pytest.mark.parametrize(
    ("variables", "listen", "advertised"),
    [
        ({}, "0.0.0.0:9192", "kafka-1:9192"),
        ({"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@kafka-1:9093"}, "0.0.0.0:9192", "kafka-1:9192"),
        ({"KAFKA_INTER_BROKER_LISTENER_NAME": "PLAINTEXT_HOST"}, "0.0.0.0:9192", "localhost:9192"),
        ({"KAFKA_LISTENERS": "PLAINTEXT_HOST://:9092,PLAINTEXT://kafka-1:19092"}, "kafka-1:9192", "kafka-1:9192"),
        ({"KAFKA_LISTENERS": "PLAINTEXT_HOST://:9192,PLAINTEXT://:19092"}, "0.0.0.0:19192", "kafka-1:19192"),
        ({"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9192"}, "0.0.0.0:19192", "kafka-1:19192"),
        ({"KAFKA_HTTP_LISTENER": "0.0.0.0:9192"}, "0.0.0.0:19192", "kafka-1:19192"),
    ],
)
def test_a_single_node_serves_the_sdk_at_its_default_port_if_that_is_free(
    variables: dict[str, str], listen: str, advertised: str
) -> None:
    broker = combined(node_settings(HOST | OF_A_BROKER | variables)).broker
    assert (str(broker.listen), str(broker.advertised)) == (listen, advertised)


@pytest.mark.parametrize(
    ("variables", "listen"),
    [
        ({}, "0.0.0.0:9093"),
        ({"KAFKA_CONTROLLER_QUORUM_VOTERS": "11@a:9011, 1@b:9001, 2@c:9002"}, "0.0.0.0:9001"),
        ({"KAFKA_CONTROLLER_LISTENER_NAMES": "QUORUM"}, "0.0.0.0:9093"),
        ({"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@127.0.0.1:9093"}, "127.0.0.1:9093"),
        ({"KAFKA_LISTENERS": "PLAINTEXT://:9092,CONTROLLER://10.0.0.1:9093"}, "10.0.0.1:9093"),
    ],
)
def test_a_controller_listens_at_any_address_that_its_container_may_get(variables: dict[str, str], listen: str) -> None:
    settings = node_settings(HOST | {"KAFKA_CONTROLLER_QUORUM_VOTERS": THREE_VOTERS} | variables)
    assert str(combined(settings).controller.listen) == listen


@pytest.mark.parametrize("address", ["10.0.0.1:9093", "[fd00::1]:9093"])
def test_a_controller_that_is_given_by_its_ip_address_listens_only_there(address: str) -> None:
    settings = node_settings({"KAFKA_CONTROLLER_QUORUM_VOTERS": f"1@{address}", "KAFKA_PROCESS_ROLES": "controller"})
    assert str(ControllerConfig.parse(settings.text).listen) == address


def test_a_controller_without_a_broker_also_listens_at_any_address() -> None:
    settings = node_settings({"KAFKA_CONTROLLER_QUORUM_VOTERS": THREE_VOTERS, "KAFKA_PROCESS_ROLES": "controller"})
    assert str(ControllerConfig.parse(settings.text).listen) == "0.0.0.0:9093"


def test_variables_that_only_the_other_role_needs_have_no_effect() -> None:
    """Compose files give the same variables to all nodes."""
    listener = {"KAFKA_LISTENERS": "CONTROLLER://:9093"}
    settings = node_settings(
        HOST | OF_A_CLUSTER | listener | {"KAFKA_NODE_ID": "1", "KAFKA_PROCESS_ROLES": "controller"}
    )
    assert settings.roles == {"controller"}
    controller = ControllerConfig.parse(settings.text)
    assert controller.node_id == 1
    assert "group.initial.rebalance.delay.ms, offsets.topic" in controller.remarks[0]

    common = {"KAFKA_NODE_ID": "4", "KAFKA_PROCESS_ROLES": "broker", "KAFKA_NUM_PARTITIONS": "3"}
    settings = node_settings(HOST | OF_A_CLUSTER | OF_A_BROKER | common)
    broker = BrokerConfig.from_properties(parse_properties(settings.text))
    assert broker.node_id == 4
    assert list(map(str, broker.controllers)) == ["kafka-1:9093", "kafka-2:9093", "kafka-3:9093"]


def test_the_variables_of_testcontainers_are_accepted() -> None:
    of_python = {
        "KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
        "KAFKA_INTER_BROKER_LISTENER_NAME": "BROKER",
        "KAFKA_BROKER_ID": "1",
        "KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": "10000000",
        "KAFKA_ZOOKEEPER_CONNECT": "localhost:2181",
        "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:32768,BROKER://172.17.0.2:9092",
    }
    settings = node_settings(HOST | of_python)
    assert advertised_by_port(combined(settings).broker) == {
        9093: "localhost:32768",
        9092: "172.17.0.2:9092",
        9192: "172.17.0.2:9192",
    }
    assert any(remark.endswith("in Klamm: zookeeper.connect") for remark in combined(settings).remarks)

    of_java = {
        "KAFKA_LISTENERS": "PLAINTEXT://:9092,BROKER://:9093,CONTROLLER://:9094,TC-0://kafka:19092",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT,TC-0:PLAINTEXT",
        "KAFKA_INTER_BROKER_LISTENER_NAME": "BROKER",
        "KAFKA_PROCESS_ROLES": "broker,controller",
        "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
        "KAFKA_NODE_ID": "1",
        "KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": "9223372036854775807",
        "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:32768,BROKER://3f2a1b:9093,TC-0://kafka:19092",
    }
    config = combined(node_settings(HOST | of_java))
    assert advertised_by_port(config.broker)[9092] == "localhost:32768"
    assert str(config.controller.listen) == "127.0.0.1:9094"


def test_listeners_without_an_address_for_clients_get_the_host_name() -> None:
    config = combined(node_settings(HOST | {"KAFKA_LISTENERS": "PLAINTEXT://:9092"}))
    assert advertised_by_port(config.broker) == {9092: "3f2a1b:9092", 9192: "3f2a1b:9192"}


@pytest.mark.parametrize("hostname", ["klamm-2", "klamm-2.klamm-nodes.default.svc"])
def test_pods_get_their_id_from_their_name(hostname: str) -> None:
    voters = {"KAFKA_CONTROLLER_QUORUM_VOTERS": "0@klamm-0:9292,1@klamm-1:9292,2@klamm-2:9292"}
    assert combined(node_settings({"HOSTNAME": hostname} | voters)).node_id == 2
    assert combined(node_settings({"HOSTNAME": hostname})).node_id == 1, "a single node has no ordinal"


def test_a_mounted_file_has_what_no_variable_sets() -> None:
    text = node_settings({"KAFKA_NUM_PARTITIONS": "6"}, mounted="num.partitions=3\nnode.id=7\n").text
    assert "num.partitions=6\n" in text
    assert "node.id=7\n" in text


@pytest.mark.parametrize(
    ("variables", "remark"),
    [
        (
            {"KAFKA_HEAP_OPTS": "-Xmx1G", "KAFKA_LOG4J_ROOT_LOGLEVEL": "WARN", "KAFKA_JMX_PORT": "9101"},
            "these variables are for Java, and have no effect in Klamm: KAFKA_HEAP_OPTS, KAFKA_JMX_PORT",
        ),
        ({"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9093"}, "no other node can join"),
        ({"KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE": "false"}, "confluent.support.metrics.enable"),
    ],
)
def test_settings_without_a_meaning_give_one_remark(variables: Mapping[str, str], remark: str) -> None:
    settings = node_settings(HOST | variables)
    assert [remark in each for each in (*settings.remarks, *combined(settings).remarks)] == [True]


def test_settings_of_the_whole_cluster_are_kept() -> None:
    config = combined(
        node_settings({"KAFKA_MIN_INSYNC_REPLICAS": "2", "KAFKA_UNCLEAN_LEADER_ELECTION_ENABLE": "False"})
    )
    assert config.broker.cluster_wide == {"min.insync.replicas": "2"}
    assert config.controller.cluster_wide == {"min.insync.replicas": "2", "unclean.leader.election.enable": "false"}


def test_what_kubernetes_says_about_services_is_no_setting() -> None:
    """A service called kafka would otherwise stop every container beside it."""
    variables = {
        "KAFKA_PORT": "tcp://10.0.0.7:9092",
        "KAFKA_SERVICE_HOST": "10.0.0.7",
        "KAFKA_SERVICE_PORT_GRPC": "9192",
        "KAFKA_PORT_9092_TCP_ADDR": "10.0.0.7",
        "KAFKA_NODES_PORT_9092_TCP": "tcp://10.0.0.7:9092",
        "KAFKA_NODES_PORT": "tcp://10.0.0.7:9092",
    }
    assert node_settings(HOST | variables) == node_settings(HOST)


def test_a_misspelt_variable_of_the_authorizer_stops_the_start() -> None:
    with pytest.raises(KafkaConfigurationError, match=r"did you mean 'authorizer\.class\.name'"):
        combined(node_settings(HOST | {"KAFKA_AUTHORIZER_CLASS": "A"}))


def test_secrets_come_from_files() -> None:
    files = {"/etc/kafka/secrets/key_creds": "secret\n", "/etc/kafka/secrets/store_creds": "other\n"}
    variables = {
        "KAFKA_SSL_KEYSTORE_FILENAME": "kafka.pem",
        "KAFKA_SSL_KEY_CREDENTIALS": "key_creds",
        "KAFKA_SSL_KEYSTORE_CREDENTIALS": "store_creds",
        "KAFKA_SSL_TRUSTSTORE_FILENAME": "ca.pem",
    }
    text = node_settings(HOST | variables, read_secret=files.__getitem__).text
    assert "ssl.keystore.location=/etc/kafka/secrets/kafka.pem\n" in text
    assert "ssl.truststore.location=/etc/kafka/secrets/ca.pem\n" in text
    assert "ssl.key.password=secret\n" in text
    assert "ssl.keystore.password=other\n" in text


def test_a_value_of_several_lines_stays_one_value() -> None:
    text = node_settings(HOST | {"KAFKA_SSL_KEYSTORE_KEY": "-----BEGIN KEY-----\nabc\n-----END KEY-----\n"}).text
    assert parse_properties(text)["ssl.keystore.key"] == "-----BEGIN KEY-----\nabc\n-----END KEY-----"


def test_javas_escapes_count_in_variables_but_not_in_secrets() -> None:
    variables = {"KAFKA_A_B": "x\\\\s \\\n   y\\:", "KAFKA_SSL_KEY_CREDENTIALS": "key"}
    found = parse_properties(node_settings(variables, read_secret=lambda _: "p\\w").text)
    assert (found["a.b"], found["ssl.key.password"]) == ("x\\s y:", "p\\w")


@pytest.mark.parametrize(("given", "level"), [("", "INFO"), ("all", "DEBUG"), ('"WARN"', "WARNING"), ("LOUD", "INFO")])
def test_the_level_of_log4j_is_that_of_the_log(given: str, level: str) -> None:
    settings = node_settings({"KAFKA_LOG4J_ROOT_LOGLEVEL": given})
    assert settings.log_level == level
    assert len(settings.remarks) == (given == "LOUD")
