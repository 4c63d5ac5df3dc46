"""What the commands of compose files and the pods of Bitnami's chart call before and around a broker."""

import argparse
import subprocess
from pathlib import Path

import pytest
from harness.manifests import DEPLOY
from klamm.deploy.image import run_folder
from klamm.deploy.image.__main__ import read_arguments
from klamm.deploy.image.environment import node_settings
from klamm.deploy.image.tools.__main__ import run
from klamm.deploy.image.tools.options import settings_from
from klamm.node.settings.node_config import parse_properties
from klamm.proto.errors import KafkaConfigurationError


@pytest.fixture(autouse=True)
def own_run_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_folder, "FOLDER", tmp_path / "run")


def noted() -> list[tuple[str, str, str]]:
    return [(each.name, each.mechanism.sasl_name, each.password) for each in run_folder.noted_users()]


def test_formatting_notes_the_first_users_and_controllers() -> None:
    arguments = ["format", "-t", "id", "-c", "/etc/kafka/kafka.properties", "--ignore-formatted", "-I", "1@a:1:id"]
    assert run("kafka-storage", [*arguments, "--add-scram", 'SCRAM-SHA-256=[name=ann,password="one"]']) == 0
    assert run("kafka-storage", ["format", "--add-scram", "SCRAM-SHA-256=[name=bob,saltedpassword=YQ==]"]) == 2
    assert noted() == [("ann", "SCRAM-SHA-256", "one")]
    assert run_folder.read(run_folder.FIRST_CONTROLLERS) == "1@a:1:id"


def test_a_password_for_zookeeper_is_noted_only_where_a_broker_will_start(monkeypatch: pytest.MonkeyPatch) -> None:
    arguments = ["--zookeeper", "zoo", "--alter", "--user", "ann", "--add-config", "SCRAM-SHA-512=[password=one]"]
    assert run("kafka-configs", arguments) == 2
    monkeypatch.setenv("KAFKA_CFG_LISTENERS", "SASL_SSL://:9092")
    assert run("kafka-configs", arguments) == 0
    assert noted() == [("ann", "SCRAM-SHA-512", "one")]


def test_beside_a_broker_a_command_for_zookeeper_goes_to_its_open_listener() -> None:
    run_folder.write(run_folder.NODE_FILE, "listeners=CONTROLLER://:1,SSL://0.0.0.0:2,PLAINTEXT://0.0.0.0:3")
    given = argparse.Namespace(command_config=None, bootstrap_server=None, zookeeper="zoo:2181")
    assert list(map(str, settings_from(given).servers)) == ["127.0.0.1:3"]


def test_the_arguments_of_kafka_server_start(tmp_path: Path) -> None:
    (tmp_path / "own").write_text("num.partitions=2\nbroker.rack=a")
    overrides = ["--override", "broker.rack=b\\c", "--override=listener.name.a_b-c.max.connections=5"]
    text, variables = read_arguments([f"{tmp_path}/own", *overrides])
    expected = {"num.partitions": "2", "broker.rack": "b\\c", "listener.name.a_b-c.max.connections": "5"}
    assert expected.items() <= parse_properties(node_settings(variables, mounted=text).text).items()
    assert read_arguments([f"{tmp_path}/config/kraft/server.properties"]) == ("", {})
    with pytest.raises(KafkaConfigurationError, match="cannot read"):  # it may be the one with the protection
        read_arguments([f"{tmp_path}/config/secure.properties"])


def test_the_functions_for_bitnamis_chart_edit_the_file(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text("node.id=0\nnode.idle=place/holder")
    script = f"""
        . {DEPLOY}/image/root/opt/bitnami/scripts/libkafka.sh
        kafka_server_conf_set node.id 7
        replace_in_file {file} place/holder a/b
        retry_while "is_boolean_yes TRUE" && ! retry_while "is_empty_value a" 2 0
    """
    subprocess.run(["sh", "-ec", f"KAFKA_CONF_FILE={file}{script}"], check=True)
    assert file.read_text() == "node.idle=a/b\nnode.id=7\n"
