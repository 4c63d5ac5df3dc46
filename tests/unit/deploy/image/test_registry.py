"""The variables of Confluent's image become the settings of the registry, also in the chart."""

import time
from pathlib import Path

import pytest
import yaml
from harness.manifests import DEPLOY, NAMESPACE, chart_manifests, the_one
from harness.samples import sample
from klamm.deploy.image import run_folder
from klamm.deploy.image.__main__ import _registry_beside
from klamm.deploy.image.environment import HTTP_PORT, node_settings
from klamm.deploy.image.health import REGISTRY_LISTENER_BESIDE_NODE
from klamm.deploy.image.other_images import is_for_registry_alone
from klamm.deploy.image.registry import find_brokers, registry_settings
from klamm.deploy.image.registry_variables import PREFIX, SERVERS, registry_variables
from klamm.proto.errors import KafkaConfigurationError
from klamm.proto.identifiers import WORKERS_MAX
from klamm.registry.settings import RegistrySettings
from klamm.transport.tls.node_authority import create_node_authority


def settings_of(**variables: str) -> RegistrySettings:
    environment = {SERVERS: "GRPC://broker:9192"} | {
        PREFIX + name.removeprefix(PREFIX): value for name, value in variables.items()
    }
    found = registry_variables(environment)
    return registry_settings(found, find_brokers(found.servers, found.properties))


@pytest.fixture
def secrets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(run_folder, "FOLDER", tmp_path / "run")
    authority = create_node_authority("klamm", time.time())
    (tmp_path / "ca.pem").write_bytes(authority.certificate)
    (tmp_path / "registry.pem").write_bytes(authority.issue("registry", hosts=["localhost"]))
    return tmp_path


def test_a_container_is_a_registry_alone_only_without_the_variables_of_a_node() -> None:
    variables = yaml.safe_load(sample("compose-registry"))["services"]["schema-registry"]["environment"]
    assert is_for_registry_alone(variables) and not registry_variables(variables).remarks
    assert not is_for_registry_alone(variables | {"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://broker:9092"})
    assert not is_for_registry_alone({"SCHEMA_REGISTRY_URL": "http://registry:8081"})


def test_the_compose_file_names_all_brokers() -> None:
    service = yaml.safe_load((DEPLOY / "compose" / "three-nodes.yaml").read_text())["services"]["registry"]
    settings = settings_of(**{name: str(value) for name, value in service["environment"].items()})
    assert settings.client["bootstrap_servers"] == "klamm-1:9192,klamm-2:9192,klamm-3:9192"
    assert service["ports"] == [f"127.0.0.1:8081:{settings.listeners[0].address.port}"] and not settings.remarks


def test_older_names_count_and_unknown_variables_are_logged_without_their_values() -> None:
    settings = settings_of(
        AVRO_COMPATIBILITY_LEVEL="full", LISTENERS="http://:8085", DEBUG="true", SSL_KEY_PASSWORD="x"
    )
    assert (settings.compatibility, str(settings.listeners[0])) == ("FULL", "http://0.0.0.0:8085")
    assert settings.remarks == tuple(f"{PREFIX}{name} has no effect in Klamm" for name in ("DEBUG", "SSL_KEY_PASSWORD"))


@pytest.mark.parametrize(
    ("variables", "said"),
    [
        ({"AUTHENTICATION_METHOD": "BEARER"}, "users and ACLs of its cluster"),
        ({"SCHEMA_REGISTRY_SCHEMA_REGISTRY_RESOURCE_EXTENSION_CLASS": "Security"}, "users and ACLs of its cluster"),
        ({SERVERS: "", "KAFKASTORE_CONNECTION_URL": "zookeeper:2181"}, "no ZooKeeper"),
        ({SERVERS: "SASL_SSL://broker:9093"}, "GRPC://HOST:9192"),
    ],
)
def test_what_would_leave_it_open_or_without_brokers_is_refused(variables: dict[str, str], said: str) -> None:
    with pytest.raises(KafkaConfigurationError, match=said):
        settings_of(**variables)


def test_javas_login_and_stores_are_given_to_the_client(secrets: Path) -> None:
    client = settings_of(
        KAFKASTORE_SECURITY_PROTOCOL="SASL_SSL",
        KAFKASTORE_SASL_MECHANISM="PLAIN",
        KAFKASTORE_SASL_JAAS_CONFIG='PlainLoginModule required username="registry" password="secret";',
        KAFKASTORE_SSL_TRUSTSTORE_LOCATION=str(secrets / "ca.pem"),
        KAFKASTORE_SSL_KEYSTORE_LOCATION=str(secrets / "registry.pem"),
    ).client
    assert (client["sasl_plain_username"], client["sasl_plain_password"]) == ("registry", "secret")
    assert Path(client["ssl_cafile"]).read_bytes() == (secrets / "ca.pem").read_bytes()
    assert "PRIVATE KEY" in Path(client["ssl_certfile"]).read_text()


@pytest.mark.job("operations")
@pytest.mark.parametrize("protocol", ["PLAINTEXT", "SSL", "SASL_SSL"])
def test_the_charts_registry_is_protected_like_the_brokers(protocol: str, secrets: Path) -> None:
    is_secure = protocol != "PLAINTEXT"
    manifests = chart_manifests(
        registry={"enabled": True, "secretName": "ours" if is_secure else ""},
        settings={"listener.security.protocol.map": f"KAFKA:{protocol}, GRPC:{protocol}"} if is_secure else {},
        serviceMonitor=True,
    )
    pod = the_one(manifests, "Deployment")["spec"]["template"]
    variables = {each["name"]: each.get("value", "a\\b") for each in pod["spec"]["containers"][0]["env"]}
    settings = settings_of(
        **{name: value.replace("/etc/kafka/secrets", str(secrets)) for name, value in variables.items()}
    )
    assert (settings.listeners[0].scheme == "https", settings.client["security_protocol"]) == (is_secure, protocol)
    assert settings.client["sasl_plain_password"] == ("a\\b" if "SASL" in protocol else None) and not settings.remarks
    assert pod["metadata"]["labels"] != the_one(manifests, "StatefulSet")["spec"]["selector"]["matchLabels"]
    own = [each for each in manifests if each["metadata"]["name"] == "events-registry"]
    assert the_one(own, "Service")["spec"]["selector"] == pod["metadata"]["labels"]
    rules = the_one(own, "NetworkPolicy")["spec"]["ingress"]
    assert [rule["ports"] for rule in rules if "from" not in rule] == [[{"port": 8081}]]


@pytest.mark.job("operations")
def test_the_charts_registry_knows_the_name_of_its_service() -> None:
    manifests = chart_manifests(registry={"enabled": True, "hostNames": ["schemas.example.com"]})
    (container,) = the_one(manifests, "Deployment")["spec"]["template"]["spec"]["containers"]
    variables = {each["name"].removeprefix(PREFIX): each["value"] for each in container["env"]}
    assert settings_of(**variables).host_names == (f"events-registry.{NAMESPACE}", "schemas.example.com")


@pytest.mark.job("operations")
def test_the_chart_refuses_a_registry_without_a_secret_for_secure_brokers() -> None:
    with pytest.raises(ValueError, match=r"set registry\.secretName"):
        chart_manifests(registry={"enabled": True}, settings={"listener.security.protocol.map": "GRPC:SASL_SSL"})


def test_a_registry_beside_a_protected_node_is_open_only_on_request() -> None:
    def beside(protocol: str, **variables: str) -> object:
        environment = {"KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": f"KAFKA:{protocol}"}
        environment |= {PREFIX + name: value for name, value in variables.items()}
        return _registry_beside(node_settings(environment), environment)

    with pytest.raises(KafkaConfigurationError, match="AUTHENTICATION_METHOD=NONE"):
        beside("SASL_PLAINTEXT")
    login = {"KAFKASTORE_SASL_PLAIN_USERNAME": "registry", "KAFKASTORE_SASL_PLAIN_PASSWORD": "secret"}
    assert beside("SASL_PLAINTEXT", KAFKASTORE_SECURITY_PROTOCOL="SASL_PLAINTEXT", **login)
    assert beside("SASL_PLAINTEXT", AUTHENTICATION_METHOD="NONE")
    assert beside("SASL_PLAINTEXT", AUTHENTICATION_METHOD="BASIC")
    assert beside("SASL_PLAINTEXT", LISTENERS="http://127.0.0.1:8081")
    assert beside("PLAINTEXT")


def test_the_jaas_file_of_javas_options_has_the_password_file_and_the_own_login(tmp_path: Path) -> None:
    (jaas := tmp_path / "jaas").write_text('KafkaClient { PlainLoginModule required username="ann" password="b"; };')
    settings = settings_of(
        OPTS=f"-Xmx1g -Djava.security.auth.login.config={jaas}",
        KAFKASTORE_SECURITY_PROTOCOL="SASL_PLAINTEXT",
        KAFKASTORE_SASL_MECHANISM="PLAIN",
    )
    assert (settings.jaas_file, settings.client["sasl_plain_username"], settings.remarks) == (str(jaas), "ann", ())


def test_a_registry_beside_a_node_takes_no_port_of_a_worker() -> None:
    port = int(REGISTRY_LISTENER_BESIDE_NODE.rpartition(":")[2])
    assert port not in range(HTTP_PORT, HTTP_PORT + WORKERS_MAX)
