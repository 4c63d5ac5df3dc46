"""Containers with TLS or SASL, as they are written for the images of Apache Kafka, Confluent and Bitnami."""

import ssl
import time
from collections.abc import Mapping
from pathlib import Path

import pytest
from harness.java_stores import as_jks
from klamm.broker.listeners import ListenerSecurity
from klamm.broker.settings.config import BrokerConfig
from klamm.controller.config import ControllerConfig
from klamm.deploy.image.environment import node_settings
from klamm.deploy.node.config import CombinedConfig
from klamm.node.security.jaas import PLAIN_MODULE, SCRAM_MODULE
from klamm.node.settings.node_config import parse_properties
from klamm.proto.errors import KafkaConfigurationError
from klamm.proto.problems_pb2 import ProblemKind
from klamm.transport.node_identity import NodeRole
from klamm.transport.node_protection import login_token
from klamm.transport.tls.authority import CertificateAuthority

ONE_OF_THREE = {
    "HOSTNAME": "kafka-1",
    "KAFKA_NODE_ID": "1",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_LISTENERS": "INTERNAL://:19092,CLIENTS://:9092,CONTROLLER://:9093",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "INTERNAL",
}
ALLOW_DEFAULTS = {"KLAMM_ALLOW_DEFAULT_PASSWORDS": "true"}
ADMIN = f'{PLAIN_MODULE} required username="admin" password="one" user_admin="one" user_ann="two";'


def protocols(internal: str, clients: str = "SASL_PLAINTEXT", controller: str = "PLAINTEXT") -> dict[str, str]:
    return {"KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": f"INTERNAL:{internal},CLIENTS:{clients},CONTROLLER:{controller}"}


def node(variables: Mapping[str, str]) -> CombinedConfig:
    return CombinedConfig.parse(node_settings(variables).text)


def securities(broker: BrokerConfig) -> dict[str, ListenerSecurity]:
    assert broker.kafka is not None
    return {each.name: each.security for each in broker.kafka.listeners}


def users(broker: BrokerConfig) -> dict[str, Mapping[str, str]]:
    return {name: each.sasl.users for name, each in securities(broker).items() if each.sasl is not None}


def tokens(config: BrokerConfig | ControllerConfig) -> dict[NodeRole, str | None]:
    return {role: protection.token for role, protection in config.network.protections.items()}


def test_the_jaas_file_gives_users_to_listeners_and_a_password_to_nodes(tmp_path: Path) -> None:
    file = tmp_path / "jaas.conf"
    file.write_text(f'KafkaServer {{ {ADMIN} }};\nclients.KafkaServer {{ {PLAIN_MODULE} required user_bob="3"; }};')
    options = {"KAFKA_OPTS": f"-Djava.security.auth.login.config={file}", "KAFKA_SASL_ENABLED_MECHANISMS": "PLAIN"}
    variables = ONE_OF_THREE | protocols("SASL_PLAINTEXT", controller="SASL_PLAINTEXT") | options
    assert not node_settings(variables).remarks
    config = node(variables)
    assert users(config.broker) == {"INTERNAL": {"admin": "one", "ann": "two"}, "CLIENTS": {"bob": "3"}}
    token = login_token("admin", "one")
    assert tokens(config.broker) == dict.fromkeys(NodeRole, token)
    assert tokens(config.controller) == {NodeRole.CONTROLLER: token}
    assert str(config.broker.advertised_for_nodes) == "kafka-1:19392" and config.broker.listen.is_loopback
    assert (
        config.broker.grpc_security.sasl and config.broker.grpc_security.sasl.users == users(config.broker)["INTERNAL"]
    )
    assert not config.broker.openings and not any("pose as a node" in remark for remark in config.remarks)
    assert tokens(BrokerConfig.from_properties(config.broker.properties)) == tokens(config.broker)  # as a worker does
    own = {"KAFKA_LISTENER_NAME_CLIENTS_PLAIN_SASL_JAAS_CONFIG": f'{PLAIN_MODULE} required user_cy="4";'}
    assert users(node(variables | own).broker)["CLIENTS"] == {"cy": "4"}


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (None, "No such file"),
        ('KafkaServer { org.example.Ldap required password="hidden"; };', "runs no code"),
        (f'KafkaServer {{ {PLAIN_MODULE} required user_ann="${{hidden}}"; }};', "fills in no properties"),
        (f"KafkaServer {{ {SCRAM_MODULE} required; }};", "nodes need a password for each other"),
    ],
)
def test_a_jaas_file_that_cannot_be_followed_is_refused(text: str | None, words: str, tmp_path: Path) -> None:
    if text is not None:
        (tmp_path / "jaas").write_text(text)
    options = {"KAFKA_OPTS": f"-Xmx1g -Djava.security.auth.login.config={tmp_path}/jaas"}
    with pytest.raises(KafkaConfigurationError, match=words) as refused:
        node(ONE_OF_THREE | protocols("SASL_PLAINTEXT") | options)
    assert "hidden" not in str(refused.value)


def test_a_single_node_with_a_host_name_starts_and_lets_no_unauthenticated_node_follow_it() -> None:
    alone = ONE_OF_THREE | {"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@kafka-1:9093"}
    assert node(alone | protocols("PLAINTEXT")).broker.listen.is_loopback
    one, other = (tokens(node(alone | protocols("SASL_PLAINTEXT")).broker) for _ in range(2))
    assert one[NodeRole.BROKER] and one != other


def test_a_controller_has_the_stores_of_its_listener(tmp_path: Path) -> None:
    authority = CertificateAuthority.create("CA", time.time())
    (tmp_path / "store").write_bytes(as_jks("secret", authority.issue("node"), authority.certificate))
    variables = ONE_OF_THREE | protocols("PLAINTEXT", controller="SSL")
    variables |= {
        "KAFKA_PROCESS_ROLES": "controller",
        "KAFKA_LISTENERS": "CONTROLLER://:9093",
        "KAFKA_SSL_KEYSTORE_LOCATION": f"{tmp_path}/store",
        "KAFKA_SSL_KEYSTORE_PASSWORD": "secret",
        "KAFKA_LISTENER_NAME_CONTROLLER_SSL_TRUSTSTORE_LOCATION": f"{tmp_path}/store",
        "KAFKA_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM": "",
    }
    config = ControllerConfig.parse(node_settings(variables).text)
    protection = config.network.protections[NodeRole.CONTROLLER]
    assert protection.requires_certificate and protection.servers is not None
    assert not any("no effect" in remark for remark in config.remarks)


def test_where_only_acls_keep_other_nodes_out_brokers_have_the_protection_of_controllers() -> None:
    variables = ONE_OF_THREE | protocols("PLAINTEXT", controller="SASL_PLAINTEXT") | {"KAFKA_SASL_JAAS_CONFIG": ADMIN}
    assert ProblemKind.OPEN_TO_NODES in node(variables).broker.openings
    variables["KAFKA_AUTHORIZER_CLASS_NAME"] = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    assert tokens(node(variables).broker)[NodeRole.BROKER] == login_token("admin", "one")


def test_controllers_in_the_place_of_zookeeper_are_protected_like_the_brokers() -> None:
    variables = ONE_OF_THREE | {
        "KAFKA_ZOOKEEPER_CONNECT": "zoo:2181",
        "KAFKA_LISTENERS": "INTERNAL://:19092",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "INTERNAL:SASL_PLAINTEXT",
        "KAFKA_SASL_JAAS_CONFIG": ADMIN,
    }
    assert tokens(node(variables).controller) == {NodeRole.CONTROLLER: login_token("admin", "one")}


@pytest.mark.parametrize(
    "more",
    [
        {},
        protocols("SASL_PLAINTEXT", controller="SSL"),
        {"KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER"},
        {"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@kafka-1:9797,2@kafka-2:9797"},
        {"KAFKA_CONTROL_PLANE_LISTENER_NAME": "CONTROLLER", "KAFKA_LISTENERS": ONE_OF_THREE["KAFKA_LISTENERS"]},
    ],
)
def test_what_a_file_with_zookeeper_calls_controller_says_nothing_about_the_quorum(more: dict[str, str]) -> None:
    variables = protocols("SASL_PLAINTEXT") | {
        "KAFKA_ZOOKEEPER_CONNECT": "zoo:2181",
        "KAFKA_ADVERTISED_LISTENERS": "INTERNAL://kafka-1:19092",
        "KAFKA_INTER_BROKER_LISTENER_NAME": "INTERNAL",
        "KAFKA_SASL_JAAS_CONFIG": ADMIN,
    }
    config = CombinedConfig.parse(node_settings(variables | more, find_voters=lambda row, folder: (1, 2)).text)
    assert tokens(config.controller) == {NodeRole.CONTROLLER: login_token("admin", "one")}
    assert config.controller.listen.port == 9797


@pytest.mark.parametrize("name", ["security.protocol", "sasl.mechanism", "sasl.mechanism.inter.broker.protocol"])
def test_what_kafka_does_not_read_for_a_listener_is_named_in_the_log(name: str) -> None:
    key = f"listener.name.clients.{name}"
    config = CombinedConfig.parse(node_settings(ONE_OF_THREE | protocols("PLAINTEXT"), mounted=f"{key}=PLAIN").text)
    assert any(key in remark for remark in config.remarks)


@pytest.mark.parametrize("mechanisms", ["", "GSSAPI"])
def test_mechanisms_are_refused_only_where_a_listener_would_offer_them(mechanisms: str) -> None:
    variables = ONE_OF_THREE | protocols("PLAINTEXT")
    general = f"sasl.enabled.mechanisms={mechanisms}\n"
    assert "refuses all" in str(CombinedConfig.parse(node_settings(variables, mounted=general).text).remarks)
    own = "listener.name.clients.sasl.enabled.mechanisms=SCRAM-SHA-256"
    assert "refuses all" not in str(CombinedConfig.parse(node_settings(variables, mounted=general + own).text).remarks)


def test_nodes_that_would_use_kerberos_start_and_let_no_other_node_in() -> None:
    variables = ONE_OF_THREE | protocols("SASL_PLAINTEXT")
    variables |= {f"KAFKA_SASL_MECHANISM_{each}_PROTOCOL": "GSSAPI" for each in ("INTER_BROKER", "CONTROLLER")}
    assert "no other node can log in" in str(CombinedConfig.parse(node_settings(variables).text).remarks)


@pytest.mark.hole("25-weak-listener")
@pytest.mark.parametrize("named", ["KAFKA:SASL_SSL,GRPC:SASL_SSL", "KAFKA:SASL_SSL", "GRPC:SASL_SSL"])
def test_the_image_adds_no_listener_that_is_weaker_than_the_others(named: str) -> None:
    prefix = f"KAFKA_LISTENER_NAME_{named.partition(':')[0]}"
    variables = {
        "HOSTNAME": "3f2a1b",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": named,
        "KAFKA_SSL_KEYSTORE_LOCATION": "k",
    }
    broker = node(variables | {f"{prefix}_SASL_ENABLED_MECHANISMS": "SCRAM-SHA-256"}).broker
    found = securities(broker)
    assert list(found) == ["KAFKA", "INSIDE"] and found["INSIDE"] == found["KAFKA"]
    assert found["INSIDE"].tls and found["INSIDE"].sasl and found["INSIDE"].sasl.mechanisms == ("SCRAM-SHA-256",)
    assert broker.grpc_security.sasl and not broker.openings


@pytest.mark.parametrize(("outside", "named"), [("KAFKA", "KAFKA:SASL_SSL"), ("SASL_SSL", "")])
def test_a_listener_inside_without_a_protocol_is_protected_like_the_others(outside: str, named: str) -> None:
    """The shipped compose files name it, and somebody who adds logins to them may well forget it."""
    variables = {
        "KAFKA_ADVERTISED_LISTENERS": f"{outside}://localhost:9092,INSIDE://klamm:29092",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": named,
        f"KAFKA_LISTENER_NAME_{outside.replace('_', '__')}_SSL_KEYSTORE_LOCATION": "k",
    }
    found = securities(node(variables).broker)
    assert found["INSIDE"] == found[outside] and found["INSIDE"].tls and found["INSIDE"].sasl


def test_the_added_listener_for_grpc_asks_for_a_certificate_if_all_others_do() -> None:
    variables = {
        "KAFKA_LISTENERS": "SSL://:9093",
        "KAFKA_SSL_KEYSTORE_LOCATION": "k",
        "KAFKA_SSL_TRUSTSTORE_LOCATION": "t",
        "KAFKA_SSL_ENABLED_PROTOCOLS": "TLSv1.3",
    }
    assert node(variables).broker.grpc_security.tls is None
    tls = node(variables | {"KAFKA_SSL_CLIENT_AUTH": "required"}).broker.grpc_security.tls
    assert tls is not None and tls.client_auth is ssl.CERT_REQUIRED


def test_bitnamis_users_are_for_plain_and_scram() -> None:
    variables = ONE_OF_THREE | protocols("SASL_PLAINTEXT", controller="SASL_PLAINTEXT")
    variables |= {
        "KAFKA_CLIENT_USERS": "ann,bob",
        "KAFKA_CLIENT_PASSWORDS": 'a\\b;c"d',
        "KAFKA_INTER_BROKER_USER": "broker",
        "KAFKA_INTER_BROKER_PASSWORD": "one",
        "KAFKA_CONTROLLER_PASSWORD": "two",
    }
    broker, clients = node(variables).broker, {"ann": "a\\b", "bob": 'c"d'}
    assert users(broker) == {"INTERNAL": clients | {"broker": "one"}, "CLIENTS": clients}
    assert tokens(broker) == {
        NodeRole.BROKER: login_token("broker", "one"),
        NodeRole.CONTROLLER: login_token("controller_user", "two"),
    }
    assert [(each.name, each.password) for each in node_settings(variables).first_users] == [*clients.items()] * 2
    with pytest.raises(KafkaConfigurationError, match="needs one for each of KAFKA_CLIENT_USERS"):
        node_settings(variables | {"KAFKA_CLIENT_USERS": "ann"})


@pytest.mark.hole("44-default-password")
def test_bitnamis_known_password_needs_a_switch() -> None:
    variables = ONE_OF_THREE | {"KAFKA_CFG_LISTENERS": ONE_OF_THREE["KAFKA_LISTENERS"]}
    for_clients = variables | protocols("PLAINTEXT")
    settings = node_settings(for_clients)
    assert not settings.first_users and users(node(for_clients).broker) == {"CLIENTS": {}}
    assert any("KLAMM_ALLOW_DEFAULT_PASSWORDS=true" in remark for remark in settings.remarks)
    for_nodes = variables | protocols("SASL_PLAINTEXT", controller="SASL_PLAINTEXT")
    assert "bitnami" not in node_settings(for_nodes).text
    with pytest.raises(KafkaConfigurationError, match="nodes need a password"):
        node(for_nodes)
    assert tokens(node(for_nodes | ALLOW_DEFAULTS).broker)[NodeRole.BROKER] == login_token("user", "bitnami")


def test_bitnamis_default_password_is_not_for_files_of_other_images() -> None:
    variables = ONE_OF_THREE | protocols("PLAINTEXT") | ALLOW_DEFAULTS | {"KAFKA_TLS_TYPE": "JKS"}
    assert not node_settings(variables).first_users
    leftovers = {"KAFKA_PROCESS_ROLES": "broker,controller", "KAFKA_CLIENT_PASSWORDS": "p"}
    assert not node_settings(variables | leftovers).first_users
    of_bitnami = node_settings(variables | {"KAFKA_CFG_LISTENERS": variables["KAFKA_LISTENERS"]})
    assert {(each.name, each.password) for each in of_bitnami.first_users} == {("user", "bitnami")}
    assert any("everybody knows it" in remark for remark in of_bitnami.remarks)


@pytest.mark.parametrize(("kind", "key"), [("JKS", "ssl.keystore.location"), ("PEM", "ssl.keystore.certificate.chain")])
def test_bitnamis_stores_are_found_and_clients_need_a_certificate(kind: str, key: str) -> None:
    variables = ONE_OF_THREE | protocols("SSL", "SSL")
    variables |= {"KAFKA_TLS_TYPE": kind, "KAFKA_CERTIFICATE_PASSWORD": "p", "KAFKA_TLS_CLIENTS_CLIENT_AUTH": "none"}
    settings = node_settings(variables, read_secret=lambda path: path, exists=lambda path: path.startswith("/opt"))
    found, folder = parse_properties(settings.text), "/opt/bitnami/kafka/config/certs"
    assert found[key] == f"{folder}/kafka.keystore.{kind.lower()}"
    assert found["ssl.truststore.location"] == f"{folder}/kafka.truststore.{kind.lower()}"
    assert (found["ssl.keystore.password"], found["ssl.client.auth"]) == ("p", "required")
    assert found["listener.name.clients.ssl.client.auth"] == "none"


def test_where_bitnamis_images_differ_the_stricter_one_counts() -> None:
    of_zookeeper = {"KAFKA_CFG_ZOOKEEPER_CONNECT": "zoo:2181", "KAFKA_CFG_LISTENERS": "SASL_SSL://:9092"}
    of_zookeeper |= ALLOW_DEFAULTS
    settings = node_settings(of_zookeeper)
    assert not settings.first_users and "bitnami" not in settings.text
    assert parse_properties(settings.text)["ssl.client.auth"] == "required"
    for words in ("default user is not created", "KAFKA_TLS_CLIENT_AUTH=none"):
        assert any(words in remark for remark in settings.remarks)
    named = {"KAFKA_CFG_LISTENERS": "CLIENT://:9092", "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CLIENT:SASL_SSL"}
    assert {each.name for each in node_settings(of_zookeeper | named).first_users} == {"user"}


@pytest.mark.parametrize("who", ["CLIENT", "BROKER"])
def test_the_one_client_of_bitnamis_older_images_has_its_password(who: str) -> None:
    variables = ONE_OF_THREE | protocols("PLAINTEXT") | {f"KAFKA_{who}_USER": "ann", f"KAFKA_{who}_PASSWORD": "own"}
    assert not node_settings(variables).first_users, "the file may be for another image"
    settings = node_settings(variables | {"KAFKA_CFG_LISTENERS": variables["KAFKA_LISTENERS"]})
    assert {(each.name, each.password) for each in settings.first_users} == {("ann", "own")}
    assert not settings.remarks and f"{who.lower()}.password" not in settings.text
