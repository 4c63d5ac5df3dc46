"""The compose files, with the commands of docs/operations/containers.md."""

from __future__ import annotations

import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from http.cookiejar import CookieJar
from urllib.request import HTTPCookieProcessor, build_opener

import docker
import grpc
import pytest
from containers.kafka_records import VALUES, consume, produce
from containers.registry import check_registry
from harness.repository import ROOT
from harness.samples import sample
from harness.waiting import wait_for
from klamm.proto.controller_pb2 import BrokerHeartbeat
from klamm.proto.controller_pb2_grpc import ControllerStub
from klamm.proto.replication_pb2 import ReplicaFetchRequest
from klamm.proto.replication_pb2_grpc import ReplicationStub
from klamm.transport.tls.authority import CertificateAuthority

COMPOSE = ["docker", "compose"] if shutil.which("docker-compose") is None else ["docker-compose"]
PROJECT = "klamm"


class Project:
    """The services of one of the files."""

    def __init__(self, file: str) -> None:
        self._file = f"deploy/compose/{file}"

    def follow(self, commands: str) -> str:
        """Runs commands of the page; returns their output."""
        opening = f"docker compose -f {self._file} "
        lines = commands.replace("\\\n", "").splitlines()
        assert all(line.startswith(opening) for line in lines), commands
        return "".join(self.run(line.removeprefix(opening)) for line in lines)

    def run(self, arguments: str, *, code: int = 0) -> str:
        """Runs docker compose; returns its output."""
        command = [*COMPOSE, "-f", self._file, *arguments.replace("exec ", "exec -T ", 1).split()]
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def console(self, page: str) -> str:
        """A page of the console, as a browser gets it that opens the address in the log."""
        address = wait_for(lambda: re.search(r"http://localhost:8080/\?token=\S+", self.run("logs console")))
        browser = build_opener(HTTPCookieProcessor(CookieJar()))
        with browser.open(address[0].replace("/?", f"/{page}?")) as response:
            return str(response.read().decode())


@pytest.fixture
def project(request: pytest.FixtureRequest, image: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Project]:
    if subprocess.run([*COMPOSE, "version"], capture_output=True, check=False).returncode:
        pytest.skip("there is no docker compose (apt install docker-compose)")
    monkeypatch.setenv("KLAMM_IMAGE", image)
    monkeypatch.setenv("COMPOSE_PROJECT_NAME", PROJECT)
    started = Project(request.param)
    try:
        started.run("up --detach")
        yield started
    finally:
        started.run("down --volumes --timeout 1")


@pytest.mark.parametrize("project", ["one-node.yaml"], indirect=True)
def test_one_node_comes_with_the_console_and_a_registry(project: Project) -> None:
    check_registry("http://localhost:8081")
    produce("localhost:9092", "orders")
    assert "orders" in project.console("topics")


@pytest.mark.parametrize("project", ["three-nodes.yaml"], indirect=True)
def test_three_nodes_survive_the_loss_of_a_volume(project: Project, docker_client: docker.DockerClient) -> None:
    status = project.follow(sample("compose-three-nodes"))
    assert "localhost:9092" in status, "the address that the page tells most readers, not the inner one"
    produce("localhost:9092", "orders")
    assert consume("localhost:9094", "orders") == VALUES
    assert "orders" in project.console("topics")
    check_registry("http://localhost:8081")
    check_that_nobody_speaks_as_broker_2(project, docker_client)

    project.run("rm --stop --force klamm-2")
    docker_client.volumes.get(f"{PROJECT}_data-2").remove()
    project.run("up --detach")
    wait_for(lambda: "/var/lib/kafka/data/metadata is empty" in project.run("logs klamm-2"))
    assert "controller-2 is unreachable" in project.run("exec klamm-1 klamm status", code=1)

    project.follow(sample("compose-readmit"))
    project.run("exec klamm-1 klamm status --wait")
    assert consume("localhost:9093", "orders") == VALUES


def check_that_nobody_speaks_as_broker_2(project: Project, docker_client: docker.DockerClient) -> None:
    """A follower and a heartbeat in its name reach node 1 only with its own key, which no other node has."""
    (first,) = docker_client.containers.list(filters={"label": "com.docker.compose.service=klamm-1"})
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
