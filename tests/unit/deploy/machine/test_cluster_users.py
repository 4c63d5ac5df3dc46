"""What test authors may say about permissions, and the settings for each client."""

import contextlib
from pathlib import Path

import javaproperties
import pytest
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.client_settings import Login, client_settings, settings_path, write_settings
from klamm.deploy.machine.cluster_users import access_control_entries
from klamm.deploy.machine.errors import ClusterStateError
from klamm.deploy.machine.layout import ClusterLayout, lay_out
from klamm.deploy.machine.security_files import create_secrets


@pytest.fixture
def layout() -> ClusterLayout:
    return lay_out(
        Path("/data"), host="::1", controller_ports=[1], broker_ports=[2], kafka_ports=[3], quorum_id="q", secure=True
    )


def test_permissions_are_given_in_few_words() -> None:
    entries = access_control_entries("ann", ("read", "Describe"), "orders-*", "billing", None)
    assert list(map(str, entries)) == [
        "User:ann may READ TOPIC orders-* from *",
        "User:ann may DESCRIBE TOPIC orders-* from *",
        "User:ann may READ GROUP billing from *",
        "User:ann may DESCRIBE GROUP billing from *",
    ]
    [entry] = access_control_entries("ann", ("create",), None, None, None)
    assert str(entry) == "User:ann may CREATE CLUSTER kafka-cluster from *"


@pytest.mark.parametrize(("operations", "reason"), [((), "at least one"), (("write",), "no operation of a group")])
def test_a_permission_that_would_have_no_effect_is_refused(operations: tuple[str, ...], reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        access_control_entries("ann", operations, None, "billing", None)


def test_java_gets_the_password_in_quotes(layout: ClusterLayout) -> None:
    settings = client_settings(layout, "java", Login("ann", 'a"b\\c', Path("/ca.pem")))
    assert settings["sasl.jaas.config"].endswith('ScramLoginModule required username="ann" password="a\\"b\\\\c";')
    assert settings["bootstrap.servers"] == "[::1]:3"


def test_java_reads_the_same_path_from_its_file(tmp_path):
    folder = tmp_path / "Zoë\\test"
    folder.mkdir()
    layout = lay_out(
        folder, host="::1", controller_ports=[1], broker_ports=[2], kafka_ports=[3], quorum_id="q", secure=True
    )
    create_secrets(folder, "::1")
    write_settings(layout)
    settings = javaproperties.loads(settings_path(folder, "java").read_bytes())
    assert settings["ssl.truststore.location"].startswith(str(folder))


def test_a_plain_cluster_hands_out_its_addresses_alone(layout: ClusterLayout) -> None:
    for client, name in (("klamm", "bootstrap_servers"), ("java", "bootstrap.servers")):
        assert list(client_settings(layout, client, None)) == [name]
    with pytest.raises(ValueError, match="'confluent-kafka'"):
        client_settings(layout, "confluent", None)


def test_a_secure_cluster_cannot_have_open_nodes_or_the_data_of_a_plain_one(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="over_tcp"):
        LocalCluster(1, 1, secure=True, over_tcp=True)
    (tmp_path / "quorum-formed").touch()
    with pytest.raises(ClusterStateError, match="created without logins"):
        create_secrets(tmp_path, "127.0.0.1")


def test_a_plain_cluster_says_why_it_has_no_users() -> None:
    with contextlib.closing(LocalCluster(1, 1)) as cluster:
        for user in ("app", "ann"):
            for call in (cluster.add_user, cluster.remove_user, lambda name: cluster.allow(name, "read", topic="t")):
                with pytest.raises(ClusterStateError, match="create it with secure=True"):
                    call(user)
