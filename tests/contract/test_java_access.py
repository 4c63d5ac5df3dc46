"""Apache Kafka's own tools manage ACLs, users and quotas."""

from collections.abc import Iterator

import pytest
from contract.kafka_tools import KafkaTools, NoKafkaToolsError
from klamm.deploy.local import LocalCluster

pytestmark = [
    pytest.mark.timeout(600),
    pytest.mark.job("java"),
]  # Maven may have to bring the jars first

SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}


@pytest.fixture(scope="module")
def tools() -> KafkaTools:
    try:
        return KafkaTools()
    except NoKafkaToolsError as error:
        pytest.skip(str(error))


@pytest.fixture(scope="module")
def at() -> Iterator[tuple[str, str]]:
    with LocalCluster(1, 1, combined=True, broker_config=SETTINGS, controller_config=SETTINGS) as cluster:
        yield "--bootstrap-server", cluster.kafka_bootstrap_servers


def test_kafka_acls(tools: KafkaTools, at: tuple[str, str]) -> None:
    ann = ("--allow-principal", "User:ann")
    tools.run("kafka-acls", *at, "--add", *ann, "--consumer", "--topic", "orders", "--group", "shop")
    listed = tools.run("kafka-acls", *at, "--list", "--topic", "orders")
    assert "principal=User:ann, host=*, operation=READ, permissionType=ALLOW" in listed
    tools.run("kafka-acls", *at, "--remove", "--force", "--topic", "orders")
    assert "orders" not in tools.run("kafka-acls", *at, "--list")


def test_kafka_configs_for_users_clients_and_addresses(tools: KafkaTools, at: tuple[str, str]) -> None:
    changes = {
        ("--entity-type", "users", "--entity-name", "ann"): "producer_byte_rate=1000,consumer_byte_rate=2000",
        ("--entity-type", "clients", "--entity-default"): "request_percentage=50,controller_mutation_rate=10",
        ("--entity-type", "ips", "--entity-name", "10.0.0.1"): "connection_creation_rate=5",
    }
    for entity, limits in changes.items():
        output = tools.run("kafka-configs", *at, "--alter", *entity, "--add-config", limits)
        assert "Completed updating" in output
    password = "SCRAM-SHA-512=[iterations=8192,password=a-long-secret]"
    tools.run(
        "kafka-configs", *at, "--alter", "--entity-type", "users", "--entity-name", "ann", "--add-config", password
    )
    shown = {
        kind: tools.run("kafka-configs", *at, "--describe", "--entity-type", kind)
        for kind in ("users", "clients", "ips")
    }
    for limit in ("producer_byte_rate=1000.0", "consumer_byte_rate=2000.0", "SCRAM-SHA-512=iterations=8192"):
        assert limit in shown["users"]
    assert "request_percentage=50.0" in shown["clients"] and "controller_mutation_rate=10.0" in shown["clients"]
    assert "connection_creation_rate=5.0" in shown["ips"]
