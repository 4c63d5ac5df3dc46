"""The image by itself: without any setting it is a cluster, for this machine and for other containers."""

import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import docker
import httpx
import pytest
import yaml
from containers.kafka_records import VALUES, consume, produce
from containers.registry import check_registry
from containers.run import COMPILE, TEST_VERSION, build_command
from docker.models.containers import Container
from harness.repository import ROOT
from harness.samples import run_python, run_shell, sample, samples_of
from harness.waiting import WAIT_S, wait_for

FIRST_RUN = """
cub kafka-ready -b node:29092 1 60
kafka-topics --bootstrap-server node:29092 --create --if-not-exists --topic letters --partitions 2
kafka-configs --bootstrap-server node:29092 --alter --topic letters --add-config retention.ms=3600000
echo hello | kafka-console-producer --broker-list node:29092 --topic made-at-first-use
kafka-console-consumer --bootstrap-server node:29092 --topic made-at-first-use --from-beginning --max-messages 1
kafka-console-consumer --bootstrap-server node:29092 --topic orders --from-beginning --max-messages 1
"""
HEALTH_CHECK = ["/opt/klamm/bin/python", "-IS", "/opt/klamm/health.py"]
KAFKA_COMPOSE_VARIABLES = {
    "KAFKA_LISTENERS": "PLAINTEXT://node:29092,CONTROLLER://node:29093,PLAINTEXT_HOST://0.0.0.0:9092",
    "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://node:29092,PLAINTEXT_HOST://localhost:9092",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@node:29093",
}
PRINT_MODULES_WITHOUT_BYTECODE = """
import http.client, os, sys, klamm.deploy.image.__main__
for name, module in list(sys.modules.items()):
    if getattr(module, "__cached__", None) and not os.path.exists(module.__cached__):
        print(name)
"""
KILL_REGISTRY = "kill -KILL $(grep -ls 'image[.]registry' /proc/[0-9]*/cmdline | cut -d/ -f3)"

type Start = Callable[..., Container]


@pytest.fixture
def start(docker_client: docker.DockerClient, image: str) -> Iterator[Start]:
    """Starts containers of the image on a new network. Their `alias` is their name on that network."""
    with ExitStack() as cleanup:
        network = docker_client.networks.create(unused_name())
        cleanup.callback(network.remove)

        def start_container(*command: str, alias: str = "other", **options: Any) -> Container:
            endpoint = docker_client.api.create_endpoint_config(aliases=[alias])
            container = docker_client.containers.create(
                image, list(command), network=network.name, networking_config={network.name: endpoint}, **options
            )
            cleanup.callback(container.remove, force=True, v=True)
            cleanup.callback(lambda: print(container.logs().decode()))
            container.start()
            return container

        yield start_container


def test_a_node_without_any_setting_serves_this_machine_and_other_containers(start: Start) -> None:
    node = start(alias="node", ports=published(9092), read_only=True, cap_drop=["ALL"])
    wait_until_ready(node)
    assert node.exec_run(HEALTH_CHECK).exit_code == 0, "it is ready when it says so"
    produce("localhost:9092", "orders")
    read = output_of(start("sh", "-ec", FIRST_RUN))
    assert read.splitlines()[-2:] == ["hello", VALUES[0].decode()]
    assert b"orders" in node.exec_run("klamm topics list").output, "the command finds the node"
    check_tools(node)

    stop_cleanly(node)
    node.start()
    wait_until_ready(node, times=2)
    assert consume("localhost:9092", "orders") == VALUES


@pytest.mark.parametrize("variables", [{}, KAFKA_COMPOSE_VARIABLES], ids=["default", "kafka"])
def test_the_readmes_program_works_on_this_machine_and_in_another_container(
    start: Start, variables: dict[str, str], tmp_path: Path
) -> None:
    wait_until_ready(start(alias="node", ports=published(9192), environment=variables))
    program = next(block.text for block in samples_of(ROOT / "README.md") if block.language == "python")
    assert run_python(program, tmp_path).count("hello") == 10
    other = start("python", "-c", program, environment={"KLAMM_BOOTSTRAP_SERVERS": "node:9192"})
    assert output_of(other).count("hello") == 20


def test_a_registry_beside_the_node_and_one_with_confluents_variables_share_their_schemas(start: Start) -> None:
    services = yaml.safe_load(sample("compose-registry"))["services"]
    variables = services["schema-registry"]["environment"] | {"SCHEMA_REGISTRY_DEBUG": "true"}
    registry = start(ports=published(8081), environment=variables, read_only=True)
    node = start(alias="broker", ports={8081: ("127.0.0.1", 8080)}, environment={"KLAMM_REGISTRY": "true"})
    check_registry("http://localhost:8081")
    assert registry.exec_run(HEALTH_CHECK).exit_code == 0
    assert b"SCHEMA_REGISTRY_DEBUG has no effect" in registry.logs()

    wait_for(lambda: node.exec_run(HEALTH_CHECK).exit_code == 0)
    assert node.exec_run(["sh", "-c", KILL_REGISTRY]).exit_code == 0
    wait_for(lambda: b"is started again" in node.logs())
    wait_for(lambda: node.exec_run(HEALTH_CHECK).exit_code == 0)
    assert "orders-value" in httpx.get("http://localhost:8080/subjects", timeout=WAIT_S).json()
    stop_cleanly(registry)
    stop_cleanly(node)


def test_the_image_is_built_with_the_command_of_the_page() -> None:
    command = [word for word in build_command("klamm", Path()) if not word.startswith("--build-arg=")]
    assert command == sample("image-build").split()


def test_the_commands_of_the_page_start_a_cluster(image: str, tmp_path: Path) -> None:
    name = unused_name()
    replacements = {
        " kafka": f" {name}",
        "--name klamm": f"--name {name}",
        "-v klamm": f"-v {name}",
        "exec klamm": f"exec {name}",
        "data klamm": f"data {image}",
    }
    try:
        assert "healthy" in run_shell(sample("container-one-node", replacements), tmp_path)
        produce("localhost:9092", "orders")
        assert consume("localhost:9092", "orders") == VALUES
    finally:
        run_shell(f"docker rm --force {name} && docker volume rm {name} && docker network rm {name}", tmp_path)


def test_the_command_finds_a_node_that_has_chosen_another_port(start: Start) -> None:
    node = start(environment={"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:29092,INSIDE://other:9192"})
    status = node.exec_run("klamm status --wait")
    assert status.exit_code == 0 and b":29192" in status.output, status.output


def test_the_image_has_the_chosen_build_and_no_compiler(start: Start) -> None:
    build = "pure Python" if COMPILE == "0" else "compiled"
    assert output_of(start("klamm", "--version")) == f"klamm {TEST_VERSION} ({build})\n"
    output_of(start("sh", "-c", "! command -v gcc && python -c 'import klamm.testing' && ! python -c 'import mypy'"))


def test_no_module_is_compiled_when_a_program_starts(start: Start) -> None:
    assert output_of(start("python", "-c", PRINT_MODULES_WITHOUT_BYTECODE)) == ""


@pytest.mark.parametrize("user", ["1000", "123456:0"])
def test_the_user_can_edit_the_start_scripts_and_run_a_node(start: Start, user: str) -> None:
    script = "echo 'touch configured' >> /etc/confluent/docker/configure; exec /etc/confluent/docker/run"
    node = start("sh", "-ec", script, user=user)
    wait_until_ready(node)
    assert node.exec_run("test -f /home/appuser/configured").exit_code == 0
    assert node.exec_run("klamm topics create orders").exit_code == 0
    not_writable = node.exec_run(["sh", "-c", "find / -xdev -user appuser ! -type l ! -writable 2> /dev/null"])
    assert not_writable.output == b""


def unused_name() -> str:
    """Returns a name under which a developer's engine has no container, volume or network."""
    return f"klamm-test-{uuid.uuid4().hex[:8]}"


def published(port: int) -> dict[int, tuple[str, int]]:
    return {port: ("127.0.0.1", port)}


def output_of(container: Container) -> str:
    """Waits until the container has ended successfully, and returns its standard output."""
    assert container.wait(timeout=WAIT_S)["StatusCode"] == 0
    return str(container.logs(stderr=False).decode())


def stop_cleanly(container: Container) -> None:
    container.stop(timeout=WAIT_S)
    assert container.wait()["StatusCode"] == 0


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
