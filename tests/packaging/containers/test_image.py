"""The image by itself: without any setting it is a cluster, for this machine and for other containers."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import docker
import pytest
import yaml
from containers.kafka_records import VALUES, consume, produce
from containers.registry import check_registry
from docker.models.containers import Container
from harness.samples import run_shell, sample
from harness.waiting import wait_for

FIRST_RUN = """
cub kafka-ready -b node:29092 1 60
kafka-topics --bootstrap-server node:29092 --create --if-not-exists --topic letters --partitions 2
kafka-configs --bootstrap-server node:29092 --alter --topic letters --add-config retention.ms=3600000
echo hello | kafka-console-producer --broker-list node:29092 --topic made-at-first-use
kafka-console-consumer --bootstrap-server node:29092 --topic made-at-first-use --from-beginning --max-messages 1
kafka-console-consumer --bootstrap-server node:29092 --topic orders --from-beginning --max-messages 1
"""
HEALTH_CHECK = ["/opt/klamm/bin/python", "-IS", "/opt/klamm/health.py"]


@pytest.fixture
def node(docker_client: docker.DockerClient, image: str) -> Iterator[Container]:
    """As `docker run --name node --network net --publish 9092:9092 --read-only` starts it."""
    network = docker_client.networks.create("net")
    container = docker_client.containers.run(
        image, detach=True, name="node", network="net", ports={9092: 9092}, read_only=True, cap_drop=["ALL"]
    )
    yield container
    container.remove(force=True, v=True)
    network.remove()


def test_a_node_without_any_setting_serves_this_machine_and_other_containers(
    docker_client: docker.DockerClient, image: str, node: Container
) -> None:
    wait_until_ready(node)
    assert node.exec_run(HEALTH_CHECK).exit_code == 0, "it is ready when it says so"
    produce("localhost:9092", "orders")
    read = docker_client.containers.run(image, ["sh", "-ec", FIRST_RUN], network="net", remove=True)
    assert read.splitlines()[-2:] == [b"hello", VALUES[0]]
    assert b"orders" in node.exec_run("klamm topics list").output, "the command finds the node"
    check_tools(node)

    node.stop(timeout=60)
    node.reload()
    assert node.attrs["State"]["ExitCode"] == 0, node.logs().decode()
    node.start()
    wait_until_ready(node, times=2)
    assert consume("localhost:9092", "orders") == VALUES


def test_the_variables_of_confluents_image_start_a_registry(
    docker_client: docker.DockerClient, image: str, node: Container
) -> None:
    services = yaml.safe_load(sample("compose-registry", {"//broker:": "//node:"}))["services"]
    variables = services["schema-registry"]["environment"]
    registry = docker_client.containers.run(
        image, detach=True, network="net", ports={8081: 8081}, environment=variables, read_only=True
    )
    try:
        check_registry("http://localhost:8081")
        assert registry.exec_run(HEALTH_CHECK).exit_code == 0
    finally:
        registry.remove(force=True, v=True)


def test_the_commands_of_the_page_start_a_cluster(image: str, tmp_path: Path) -> None:
    try:
        assert "healthy" in run_shell(sample("container-one-node", {"data klamm": f"data {image}"}), tmp_path)
        produce("localhost:9092", "orders")
        assert consume("localhost:9092", "orders") == VALUES
    finally:
        run_shell("docker rm --force klamm && docker volume rm klamm && docker network rm kafka", tmp_path)


def test_the_command_finds_a_node_that_has_chosen_another_port(docker_client: docker.DockerClient, image: str) -> None:
    variables = {"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:29092"}
    node = docker_client.containers.run(image, detach=True, environment=variables)
    try:
        status = node.exec_run("klamm status --wait")
        assert status.exit_code == 0 and b":29192" in status.output, status.output
    finally:
        node.remove(force=True, v=True)


def test_the_image_is_compiled_and_has_no_compiler(node: Container) -> None:
    wait_until_ready(node)
    assert b" build=compiled " in node.logs()
    assert node.exec_run("klamm --version").output.endswith(b"(compiled)\n")
    assert node.exec_run(["sh", "-c", "command -v gcc"]).exit_code == 1
    assert b"No module named 'mypy'" in node.exec_run(["python", "-c", "import klamm.testing, mypy"]).output


def test_a_pure_image_is_built_without_a_compiler(
    docker_client: docker.DockerClient, build_image: Callable[..., str]
) -> None:
    pure = build_image("klamm:pure", KLAMM_COMPILE="0", KLAMM_VERSION="1.2.3")
    assert docker_client.containers.run(pure, "klamm --version", remove=True) == b"klamm 1.2.3 (pure Python)\n"


def check_tools(node: Container) -> None:
    """Health checks call them by the names and paths of Confluent, Apache and Bitnami."""
    for tool in (
        "/usr/bin/kafka-broker-api-versions",
        "kafka-topics.sh --list",
        "/opt/kafka/bin/kafka-cluster.sh cluster-id",
        "./opt/kafka/bin/kafka-metadata-quorum.sh describe --status",
        "/opt/bitnami/kafka/bin/kafka-consumer-groups.sh --list",
    ):
        done = node.exec_run(["sh", "-c", f"{tool} --bootstrap-server localhost:9092"])
        assert done.exit_code == 0, done.output
    assert node.exec_run("nc -z localhost 9092").exit_code == 0
    assert node.exec_run("nc -z localhost 2181").exit_code == 1
    page = node.exec_run(["sh", "-c", r"printf 'GET /readyz HTTP/1.0\r\n\r\n' | nc -w 60 localhost 9404"]).output
    assert b" 200 " in page
    for tool in ("curl --fail", "wget -O-"):
        assert node.exec_run(f"{tool} http://localhost:9404/readyz").exit_code == 0


def wait_until_ready(node: Container, times: int = 1) -> None:
    """Waits for the line for which testcontainers waits. It comes at each start."""
    wait_for(lambda: node.logs().count(b"Kafka Server started") == times or _ended(node))
    assert not _ended(node), node.logs().decode()


def _ended(node: Container) -> bool:
    node.reload()
    return bool(node.status == "exited")
