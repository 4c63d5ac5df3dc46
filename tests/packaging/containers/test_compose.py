"""The compose files, with the commands of docs/operations/containers.md."""

import re
import shutil
import subprocess
import time
import uuid
from collections.abc import Iterator
from http.cookiejar import CookieJar
from pathlib import Path
from urllib.request import HTTPCookieProcessor, build_opener

import docker
import grpc
import pytest
import yaml
from containers.kafka_records import VALUES, consume, produce
from containers.registry import check_registry
from containers.run import GIVEN_ENGINE
from harness.repository import ROOT
from harness.s3_servers import NoS3ServersError, programs
from harness.samples import run_shell, sample
from harness.waiting import wait_for
from klamm.proto.controller_pb2 import BrokerHeartbeat
from klamm.proto.controller_pb2_grpc import ControllerStub
from klamm.proto.replication_pb2 import ReplicaFetchRequest
from klamm.proto.replication_pb2_grpc import ReplicationStub
from klamm.transport.tls.authority import CertificateAuthority

PROJECT = f"klamm-test-{uuid.uuid4().hex[:8]}"


class Project:
    """The services of the file that COMPOSE_FILE names."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        (folder / "deploy").symlink_to(ROOT / "deploy")

    def follow(self, commands: str, *, code: int = 0) -> str:
        """Runs shell commands, such as those of the page; returns their output."""
        return run_shell(commands, self._folder, exit_code=code)

    def run(self, arguments: str, *, code: int = 0) -> str:
        """Runs docker compose; returns its output."""
        return self.follow(f"docker compose {arguments}", code=code)

    def lose_volume(self, node: int) -> None:
        self.run(f"rm --stop --force klamm-{node}")
        self.follow(f"docker volume rm {PROJECT}_data-{node}")

    def console(self, page: str) -> str:
        """A page of the console, as a browser gets it that opens the address in the log."""
        address = wait_for(lambda: re.search(r"http://localhost:8080/\?token=\S+", self.run("logs console")))
        browser = build_opener(HTTPCookieProcessor(CookieJar()))
        with browser.open(address[0].replace("/?", f"/{page}?")) as response:
            return str(response.read().decode())


@pytest.fixture
def project(
    request: pytest.FixtureRequest, image: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> Iterator[Project]:
    monkeypatch.setenv("KLAMM_IMAGE", image)
    monkeypatch.setenv("COMPOSE_PROJECT_NAME", PROJECT)
    monkeypatch.setenv("COMPOSE_FILE", f"deploy/compose/{request.param}")
    services = Project(tmp_path)
    yield services
    subprocess.run(["docker", "compose", "logs"], cwd=tmp_path, check=False)  # pytest shows them after a failure
    services.run("down --volumes --remove-orphans --timeout 1")


@pytest.fixture
def s3_image(image: str, tmp_path_factory: pytest.TempPathFactory) -> None:
    """Builds an image with SeaweedFS for the private engine, which cannot pull one."""
    if GIVEN_ENGINE:
        return
    context = tmp_path_factory.mktemp("s3-image")
    try:
        shutil.copy(programs() / "weed", context)
    except NoS3ServersError as error:
        pytest.skip(str(error))
    (context / "Dockerfile").write_text("FROM python:3.14-slim\nCOPY weed /usr/bin/\n")
    tag = yaml.safe_load((ROOT / "deploy/compose/bucket.yaml").read_text())["services"]["s3"]["image"]
    run_shell(f"docker build --tag {tag} .", context)


@pytest.mark.parametrize("project", ["one-node.yaml"], indirect=True)
def test_one_node_has_a_registry_and_a_console_that_outlasts_its_restart(project: Project) -> None:
    project.run("up --detach")
    check_registry("http://localhost:8081")
    produce("localhost:9092", "orders")
    assert "orders" in project.console("topics")
    assert "orders-value" in project.console("schemas")

    project.follow("docker restart $(docker compose ps --quiet klamm)")
    project.run("exec klamm klamm status --wait")
    produce("localhost:9092", "invoices")
    wait_for(lambda: "invoices" in project.console("topics"))


@pytest.mark.usefixtures("s3_image")
@pytest.mark.parametrize("project", ["bucket.yaml"], indirect=True)
def test_a_node_writes_to_a_bucket_that_needs_the_keys(project: Project) -> None:
    def list_objects(options: str) -> str:
        curl = f"curl --silent --cacert /etc/bucket/ca.pem {options} https://s3:8333/klamm"
        return project.run(f"exec klamm sh -c '. /etc/bucket/keys; {curl} || true'")

    project.follow(sample("compose-bucket"))
    produce("localhost:9092", "orders")
    signed = "--aws-sigv4 aws:amz:us-east-1:s3 --user $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY"
    wait_for(lambda: "/rounds/" in list_objects(signed))
    assert "AccessDenied" in list_objects("")


@pytest.mark.parametrize("project", ["three-nodes.yaml"], indirect=True)
def test_three_nodes_survive_a_new_address_and_a_lost_volume(
    project: Project, docker_client: docker.DockerClient
) -> None:
    status = project.follow(sample("compose-three-nodes"))
    assert "localhost:9092" in status, "the address that the page tells most readers, not the inner one"
    produce("localhost:9092", "orders")
    assert consume("localhost:9094", "orders") == VALUES
    assert "orders" in project.console("topics")
    check_registry("http://localhost:8081")
    check_that_nobody_speaks_as_broker_2(project, docker_client)

    change_address(project, "klamm-3")
    project.run("exec klamm-1 klamm status --wait")

    project.lose_volume(2)
    project.run("up --detach")
    wait_for(lambda: "/var/lib/kafka/data/metadata is empty" in project.run("logs klamm-2"))
    # Until the streams from its old address have timed out, controller 3 believes that it reaches controller 2.
    wait_for(lambda: "controller-2 is unreachable" in project.run("exec klamm-1 klamm status", code=1))

    project.follow(sample("compose-readmit"))
    project.run("exec klamm-1 klamm status --wait")
    assert consume("localhost:9093", "orders") == VALUES


@pytest.mark.parametrize("project", ["three-nodes.yaml"], indirect=True)
def test_three_nodes_recover_from_the_loss_of_two_controllers(project: Project) -> None:
    project.run("up --detach klamm-1 klamm-2 klamm-3")
    project.run("exec klamm-1 klamm status --wait")
    produce("localhost:9092", "orders")
    project.run("kill")
    project.lose_volume(1)
    project.run("run --rm --no-deps klamm-2 rm -r /var/lib/kafka/data/metadata")

    project.follow(sample("compose-recover"))
    for node in (1, 2):
        project.run(f"run --rm --no-deps -T klamm-{node} python -m klamm.deploy.image join --set-aside")
    project.run("up --detach klamm-1 klamm-2 klamm-3")
    wait_for(lambda: project.run("exec klamm-3 klamm status || true").count("not in the quorum") == 2)
    for node in (1, 2):
        project.run(f"exec klamm-3 klamm controller add {node}")
    project.run("exec klamm-3 klamm status --wait")
    assert consume("localhost:9092", "orders") == VALUES


def change_address(project: Project, service: str) -> None:
    """Gives a running container another IP address."""
    network = f"{PROJECT}_default"
    container = project.run(f"ps --quiet {service}").strip()
    show_address = "docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' " + container
    old_address = project.follow(show_address)
    project.follow(f"docker network disconnect {network} {container}")
    project.run("run --detach --no-deps console sleep infinity")  # this takes the address that has become free
    project.follow(f"docker network connect --alias {service} {network} {container}")
    assert project.follow(show_address) != old_address


def check_that_nobody_speaks_as_broker_2(project: Project, docker_client: docker.DockerClient) -> None:
    """A follower and a heartbeat in its name reach node 1 only with its own key, which no other node has."""
    first = docker_client.containers.get(project.run("ps --quiet klamm-1").strip())
    (network,) = first.attrs["NetworkSettings"]["Networks"].values()
    host = network["IPAddress"]
    trusted = project.run("exec klamm-1 cat /etc/kafka/node/ca.pem").encode()
    own, third = (project.run(f"exec klamm-{node} cat /etc/kafka/node/node.pem").encode() for node in (2, 3))
    assert project.run("exec klamm-3 grep -rl PRIVATE.KEY /etc/kafka /var/lib/kafka") == "/etc/kafka/node/node.pem\n"
    names = [f"klamm://klamm-compose/{role}/2" for role in ("broker", "controller")]
    made_up = CertificateAuthority.create("klamm-compose CA", time.time()).issue("node-2", uris=names)

    def with_tls(key_store: bytes | None) -> grpc.ChannelCredentials:
        return grpc.ssl_channel_credentials(trusted, key_store, key_store)

    closed, denied = {grpc.StatusCode.UNAVAILABLE}, {grpc.StatusCode.PERMISSION_DENIED}
    assert answers(host, 9192, 9192, None) == {grpc.StatusCode.UNIMPLEMENTED}
    assert answers(host, 9392, 9292, None) == closed
    assert answers(host, 9392, 9292, with_tls(None)) == closed
    assert answers(host, 9392, 9292, with_tls(made_up)) == closed
    assert answers(host, 9392, 9292, with_tls(third)) == denied
    assert answers(host, 9392, 9292, with_tls(own)).isdisjoint(closed | denied), "the calls themselves are right"


def answers(
    host: str, follower_port: int, heartbeat_port: int, credentials: grpc.ChannelCredentials | None
) -> set[grpc.StatusCode]:
    """How the calls of a follower and of a heartbeat end. Their epoch is one that no broker has, so they do no harm."""
    found = set()
    for port, call, message in (
        (follower_port, lambda channel: ReplicationStub(channel).Replicate, ReplicaFetchRequest(broker_id=2)),
        (heartbeat_port, lambda channel: ControllerStub(channel).BrokerSession, BrokerHeartbeat(broker_id=2)),
    ):
        message.broker_epoch = -1
        address, options = f"{host}:{port}", [("grpc.ssl_target_name_override", "klamm-1")]
        with (
            grpc.secure_channel(address, credentials, options) if credentials else grpc.insecure_channel(address)
        ) as channel:
            try:
                next(call(channel)(iter([message]), timeout=60), None)
                found.add(grpc.StatusCode.OK)
            except grpc.RpcError as error:
                found.add(error.code())
    return found
