"""The variables of Bitnami's, Debezium's and other images, and of containers that were brokers with ZooKeeper."""

import pytest
from klamm.deploy.image.environment import DATA_FOLDER, NodeSettings, node_settings
from klamm.deploy.image.first_topics import FirstTopic
from klamm.deploy.image.other_images import folder_on_volume, with_apaches_names
from klamm.deploy.node.config import CombinedConfig
from klamm.node.settings.node_config import parse_properties
from klamm.proto.errors import KafkaConfigurationError

OF_BITNAMI = {
    "KAFKA_CFG_NODE_ID": "0",
    "KAFKA_CFG_PROCESS_ROLES": "controller,broker",
    "KAFKA_CFG_CONTROLLER_QUORUM_VOTERS": "0@kafka:9093",
    "KAFKA_CFG_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CFG_LISTENERS": "PLAINTEXT://:9092,CONTROLLER://:9093",
    "KAFKA_CFG_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:9092",
    "KAFKA_KRAFT_CLUSTER_ID": "abcdefghijklmnopqrstuv",
    "KAFKA_ENABLE_KRAFT": "yes",
}
ZOOKEEPER = {"KAFKA_ZOOKEEPER_CONNECT": "zoo:2181"}


def started(variables: dict[str, str]) -> CombinedConfig:
    settings = node_settings(variables)
    assert settings.refusals == ()
    return CombinedConfig.parse(settings.text)


def test_bitnamis_names_are_settings_and_yield_to_apaches() -> None:
    both = {"KAFKA_CFG_BROKER_RACK": "a", "KAFKA_BROKER_RACK": "b"}
    config = started(OF_BITNAMI | both | {"KAFKA_CFG_MIN_INSYNC_REPLICAS": "2", "KAFKA_MIN_INSYNC_REPLICAS": ""})
    assert (config.node_id, config.controller.quorum_id, config.broker.rack) == (0, "abcdefghijklmnopqrstuv", "b")
    assert config.broker.cluster_wide == {"min.insync.replicas": "2"}
    assert with_apaches_names({"KAFKA_CFG_LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH": "required"}) == {
        "KAFKA_LISTENER_NAME_SASL__SSL_SSL_CLIENT_AUTH": "required"
    }


def test_leftovers_in_a_file_for_apaches_image_have_no_effect() -> None:
    apaches = {"KAFKA_PROCESS_ROLES": "broker,controller"}
    config = started(apaches | {"KAFKA_CFG_AUTO_CREATE_TOPICS_ENABLE": "false"})
    assert config.broker.auto_create_topics
    assert any("cfg.auto.create.topics.enable" in remark for remark in config.remarks)
    with pytest.raises(KafkaConfigurationError, match=r"did you mean 'authorizer\.class\.name'"):
        started(apaches | {"KAFKA_CFG_AUTHORIZER_CLASS_NAME": "A"})


def test_the_data_are_on_the_volume_of_another_image_if_there_is_one() -> None:
    assert folder_on_volume({"/bitnami/kafka"}.__contains__, {}) == "/bitnami/kafka/data"
    assert folder_on_volume({"/kafka/data"}.__contains__, {}) == "/kafka/data"
    assert folder_on_volume({"/kafka"}.__contains__, ZOOKEEPER) == "/kafka/data"
    assert folder_on_volume({"/tmp/kafka-logs"}.__contains__, {}) == "/tmp/kafka-logs"
    assert folder_on_volume({"/bitnami/kafka/config", "/kafka"}.__contains__, {}) is None


def test_a_node_with_data_says_that_it_does_not_move_to_a_volume_that_is_added() -> None:
    def settings(*with_data: str) -> NodeSettings:
        files = {f"{folder}/meta.properties" for folder in with_data}
        return node_settings({}, data_folder="/kafka/data", exists=files.__contains__)

    assert parse_properties(settings().text)["log.dirs"] == "/kafka/data"
    assert parse_properties(settings(DATA_FOLDER).text)["log.dirs"] == DATA_FOLDER
    assert "the volume at /kafka/data is not used" in settings(DATA_FOLDER).remarks[0]
    with pytest.raises(KafkaConfigurationError, match="both have data"):
        settings(DATA_FOLDER, "/kafka/data")


@pytest.mark.parametrize("given", ["abcdefghijklmnopqrstuQ==", "'abcdefghijklmnopqrstuQ'"])
def test_a_cluster_id_may_have_quotes_or_the_padding_of_base64(given: str) -> None:
    assert started(OF_BITNAMI | {"KAFKA_KRAFT_CLUSTER_ID": given}).controller.quorum_id == "abcdefghijklmnopqrstuQ"


def test_bitnamis_first_run_scripts_are_not_left_out_in_silence() -> None:
    is_mounted = {"/docker-entrypoint-initdb.d"}.__contains__
    [refusal] = node_settings(OF_BITNAMI, exists=is_mounted).refusals
    assert "does not run these scripts" in refusal
    assert not node_settings({}, exists=is_mounted).refusals


@pytest.mark.parametrize("host", ["kafka-service", "192.0.2.1"])
def test_a_single_voter_can_be_reached_through_an_address_that_is_not_its_own(host: str) -> None:
    config = started(OF_BITNAMI | {"KAFKA_CFG_CONTROLLER_QUORUM_VOTERS": f"0@{host}:9093"})
    assert str(config.controller.listen) == "0.0.0.0:9093"


def test_the_first_controllers_are_the_voters() -> None:
    first = ",".join(f"{number}@kafka-{number}:9093:{str(number) * 22}" for number in range(3))
    variables = {"KAFKA_NODE_ID": "1", "KAFKA_INITIAL_CONTROLLERS": first}
    voters = parse_properties(node_settings(variables).text)["controller.quorum.voters"]
    assert voters == "0@kafka-0:9093,1@kafka-1:9093,2@kafka-2:9093"
    in_a_file = {"KAFKA_NODE_ID": "1", "KAFKA_INITIAL_CONTROLLERS_FILE": "/first"}
    assert node_settings(in_a_file, read_secret=lambda path: f"{first}\n") == node_settings(variables)
    with pytest.raises(KafkaConfigurationError, match="missing or empty"):
        node_settings(in_a_file)


@pytest.mark.parametrize("host", ["", "0.0.0.0"])
def test_a_single_voter_without_a_host_is_the_node_itself(host: str) -> None:
    config = started(OF_BITNAMI | {"KAFKA_CFG_CONTROLLER_QUORUM_VOTERS": f"0@{host}:9093"})
    assert str(config.controller.listen) == "127.0.0.1:9093"


@pytest.mark.parametrize("variables", [ZOOKEEPER, {"KAFKA_CFG_NODE_ID": "1"}, {"ZOOKEEPER_CONNECT": "zoo:2181"}])
def test_without_listeners_clients_are_told_the_name_of_the_container(variables: dict[str, str]) -> None:
    kafka = started(variables | {"HOSTNAME": "kafka"}).broker.kafka
    assert kafka is not None
    assert [str(each.advertised) for each in kafka.listeners] == ["kafka:9092"]


def test_a_command_for_a_value_is_refused() -> None:
    (refusal,) = node_settings(OF_BITNAMI | {"KAFKA_NODE_ID_COMMAND": "hostname | tail -c 2"}).refusals
    assert refusal.endswith("set KAFKA_NODE_ID")


@pytest.mark.parametrize("address", ["2.56.1.1", "3.120.4.5"])
def test_an_ip_address_is_no_sign_of_a_second_broker(address: str) -> None:
    variables = {"KAFKA_ADVERTISED_HOST_NAME": address, "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1"}
    assert not node_settings(ZOOKEEPER | variables).refusals


@pytest.mark.parametrize("broker_id", ["", "-1", "0", "1", "1001"])
def test_a_single_broker_does_without_zookeeper(broker_id: str) -> None:
    old_names = {"KAFKA_ADVERTISED_HOST_NAME": "kafka", "KAFKA_ADVERTISED_PORT": "19092"}
    variables = ZOOKEEPER | old_names | {"KAFKA_BROKER_ID": broker_id, "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1"}
    assert "a cluster of its own" in node_settings(variables).remarks[0]
    kafka = started(variables).broker.kafka
    assert kafka is not None
    assert [(each.listen.port, str(each.advertised)) for each in kafka.listeners] == [(9092, "kafka:19092")]


@pytest.mark.parametrize(
    ("variables", "sign"),
    [
        ({"KAFKA_BROKER_ID": "2"}, "broker.id=2"),
        ({"KAFKA_CFG_BROKER_ID": "0", "KAFKA_CFG_ADVERTISED_LISTENERS": "PLAINTEXT://kafka-0:9092"}, "broker.id=0"),
        ({"KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "3"}, "offsets.topic.replication.factor=3"),
        ({"KAFKA_ADVERTISED_LISTENERS": "OUT://localhost:9093,IN://kafka02.net:9092"}, "the host name kafka02.net"),
        ({"KAFKA_ADVERTISED_HOST_NAME": "broker-b", "KAFKA_BROKER_ID": "-1"}, "the host name broker-b"),
        ({"BROKER_ID": "2"}, "broker.id=2"),
        ({"KAFKA_BROKER_ID": "101", "KAFKA_ADVERTISED_LISTENERS": "IN://k-1.k.a.svc:9092"}, "the host name k-1"),
        ({"HOSTNAME": "kafka-0"}, "the host name kafka-0"),
        ({"HOSTNAME": "kafka-two"}, "the host name kafka-two"),
        ({"KAFKA_ADVERTISED_HOST_NAME": "second_broker"}, "the host name second_broker"),
        ({"KAFKA_ADVERTISED_HOST_NAME": "kafka-2-dev"}, "the host name kafka-2-dev"),
    ],
)
def test_one_of_several_brokers_never_becomes_a_cluster_of_its_own(variables: dict[str, str], sign: str) -> None:
    (refusal,) = node_settings(ZOOKEEPER | variables).refusals
    assert f"({sign})" in refusal


@pytest.mark.parametrize("host", ["kafka", "kafka1", "kafka-01", "kafka-a", "abcdefabcd42", "ip-10-0-0-7", "10.0.0.7"])
def test_a_name_that_shows_no_other_broker_is_not_refused(host: str) -> None:
    assert node_settings(ZOOKEEPER | {"KAFKA_ADVERTISED_HOST_NAME": host, "HOSTNAME": host}).refusals == ()


def test_the_advice_for_several_brokers_is_enough() -> None:
    voters = {"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@kafka1:9292,2@kafka2:9292,3@kafka3:9292"}
    own = {"KAFKA_BROKER_ID": "2", "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka2:9092"}
    assert str(started(ZOOKEEPER | own | voters).controller.listen) == "0.0.0.0:9292"
    assert started(ZOOKEEPER | own | {"KAFKA_PROCESS_ROLES": "broker,controller"}).node_id == 2


def test_the_first_pod_of_a_stateful_set_may_be_alone_whatever_its_id() -> None:
    pod = {"KAFKA_BROKER_ID": "100", "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://k-0.k.a.svc.cluster.local:9092"}
    assert started(ZOOKEEPER | pod).node_id == 100


def test_debeziums_names_yield_to_kafkas() -> None:
    settings = node_settings({"NODE_ID": "4", "NODE_ROLE": "broker", "ADVERTISED_HOST_NAME": "events"})
    found = parse_properties(settings.text)
    assert (found["node.id"], found["advertised.listeners"]) == ("4", "PLAINTEXT://events:9092")
    assert settings.roles == {"broker"}
    assert started({"BROKER_ID": "4", "KAFKA_BROKER_ID": "5"}).node_id == 5


def test_the_listener_of_confluent_local_needs_no_protocol() -> None:
    assert started({"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://kafka:29092,PLAINTEXT_HOST://localhost:9092"})


def test_variables_that_ask_an_unknown_image_for_protection_are_refused() -> None:
    (refusal,) = node_settings({"SASL_SSL_PORT": "9094"}).refusals
    assert "Set KAFKA_LISTENERS" in refusal
    assert node_settings(OF_BITNAMI | {"SASL_SSL_PORT": "9094"}).refusals == ()


def test_the_topics_of_the_first_start() -> None:
    expected = (FirstTopic("a", 2, 1), FirstTopic("b.c", 1, 3, "compact"))
    variables = {"KAFKA_CREATE_TOPICS": "a:2:1, b.c:1:3:compact"}
    assert node_settings(ZOOKEEPER | variables).first_topics == expected
    assert node_settings({"CREATE_TOPICS": "a:2:1,b.c:1:3:compact"}).first_topics == expected
    assert node_settings(OF_BITNAMI | variables).first_topics == ()
    with pytest.raises(KafkaConfigurationError, match="NAME:PARTITIONS:REPLICAS"):
        node_settings(ZOOKEEPER | {"KAFKA_CREATE_TOPICS": "a:two"})


def test_a_single_controller_takes_no_port_of_the_file() -> None:
    assert started(ZOOKEEPER | {"KAFKA_LISTENERS": "PLAINTEXT://:9292"}).controller.listen.port == 9293
