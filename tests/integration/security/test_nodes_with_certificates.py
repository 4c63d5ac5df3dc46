"""Three combined nodes over TCP, with certificates as docs/security/index.md describes them."""

import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import grpc
import pytest
from harness.klamm_command import run_klamm
from harness.waiting import WAIT_S, wait_for
from integration.controller_processes import ControllerProcess
from klamm.client import Admin, Consumer, NewTopic, Producer, TopicPartition
from klamm.controller import format as format_command
from klamm.deploy.machine.launcher import LAUNCHER, ForkedProcess
from klamm.deploy.machine.ports import PortReservation
from klamm.proto.replication_pb2 import ReplicaFetchRequest
from klamm.proto.replication_pb2_grpc import ReplicationStub
from klamm.transport.node_identity import NodeRole
from klamm.transport.tls.authority import CertificateAuthority

HOST = "127.0.0.1"
IDS = (1, 2, 3)
TOPIC = "orders"


OLD_CA, NEW_CA = (
    CertificateAuthority.create(f"{name} CA", time.time(), uris=[f"klamm://{TOPIC}"]) for name in ("Old", "New")
)


def key_store(authority: CertificateAuthority, node_id: int) -> bytes:
    """One for a broker and a controller."""
    uris = [f"klamm://{TOPIC}/{role}/{node_id}" for role in NodeRole]
    return authority.issue(f"node-{node_id}", hosts=[HOST], uris=uris)


class Nodes:
    """The processes and their files."""

    def __init__(self, folder: Path, ports: list[int]) -> None:
        self.folder = folder
        self._processes: dict[int, ForkedProcess] = {}
        controller, nodes, grpc_ports = ports[:3], ports[3:6], ports[6:]
        self.nodes_port = nodes[0]
        self.grpc_port = grpc_ports[0]
        self.bootstrap_servers = ",".join(f"{HOST}:{port}" for port in grpc_ports)
        voters = ",".join(f"{node_id}@{HOST}:{port}" for node_id, port in zip(IDS, controller, strict=True))
        for node_id, *own in zip(IDS, controller, nodes, grpc_ports, strict=True):
            names = zip(("CONTROLLER", "NODES", "GRPC"), own, strict=True)
            (folder / f"{node_id}.properties").write_text(
                f"node.id={node_id}\n"
                f"controller.quorum.voters={voters}\n"
                f"listeners={','.join(f'{name}://{HOST}:{port}' for name, port in names)}\n"
                f"log.dirs={folder}/{node_id}\nmetadata.log.dir={folder}/{node_id}/metadata\n"
                f"listener.name.nodes.ssl.keystore.location={folder}/{node_id}.pem\n"
                f"listener.name.nodes.ssl.truststore.location={folder}/{node_id}-ca.pem\n"
            )

    def start(self, node_id: int, *arguments: str) -> None:
        config = str(self.folder / f"{node_id}.properties")
        command = [sys.executable, "-P", "-m", "klamm.deploy.node", "--config", config, *arguments]
        with (self.folder / f"{node_id}.log").open("ab") as log:
            process = LAUNCHER.start(command, self.folder, dict(os.environ), log)
        assert process is not None
        self._processes[node_id] = process

    def end(self, node_id: int, number: signal.Signals = signal.SIGTERM) -> None:
        process = self._processes.pop(node_id)
        if process.is_running:
            os.kill(process.pid, number)
        process.wait()
        if process.stdout is not None:
            process.stdout.close()

    def end_all(self) -> None:
        for node_id in tuple(self._processes):
            self.end(node_id, signal.SIGKILL)

    def wait_until_well(self) -> None:
        environment = {"KLAMM_BOOTSTRAP_SERVERS": self.bootstrap_servers}
        done = run_klamm("status", "--wait", "--timeout", str(WAIT_S), environment=environment)
        assert done.returncode == 0, done.stdout + done.stderr

    def exchange(self, node_id: int, name: str, content: bytes) -> None:
        """Moves a new file over the old one, and returns once the node uses it."""
        log = self.folder / f"{node_id}.log"
        before = log.read_text().count("certificates_exchanged")
        (self.folder / "new").write_bytes(content)
        (self.folder / "new").rename(self.folder / name)
        os.kill(self._processes[node_id].pid, signal.SIGHUP)
        # Broker and controller each have their own.
        wait_for(lambda: log.read_text().count("certificates_exchanged") == before + 2)


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    folder = tmp_path_factory.mktemp("nodes")
    for node_id in IDS:
        (folder / f"{node_id}.pem").write_bytes(key_store(OLD_CA, node_id))
        (folder / f"{node_id}-ca.pem").write_bytes(OLD_CA.certificate)
    with ExitStack() as stack:
        stack.enter_context(LAUNCHER.use())
        reserved = [stack.enter_context(closing(PortReservation(HOST))) for _ in range(9)]
        started = Nodes(folder, [each.port for each in reserved])
        stack.callback(started.end_all)
        for node_id in IDS:
            started.start(node_id, "--new-quorum")
        started.wait_until_well()
        yield started


def test_certificates_and_their_authority_are_exchanged_under_load_and_no_record_is_lost(nodes: Nodes) -> None:
    with Admin(bootstrap_servers=nodes.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(TOPIC, 1, 3)])
    acked: dict[int, bytes] = {}
    stop = threading.Event()

    def produce() -> None:
        with Producer(bootstrap_servers=nodes.bootstrap_servers, acks="all") as producer:
            while not stop.is_set():
                value = b"%d" % len(acked)
                acked[producer.send(TOPIC, value).get(timeout=WAIT_S).offset] = value

    load = threading.Thread(target=produce)
    load.start()
    try:
        for node_id in IDS:
            nodes.exchange(node_id, f"{node_id}-ca.pem", OLD_CA.certificate + NEW_CA.certificate)
        for node_id in IDS:
            nodes.exchange(node_id, f"{node_id}.pem", key_store(NEW_CA, node_id))
        for node_id in IDS:
            nodes.exchange(node_id, f"{node_id}-ca.pem", NEW_CA.certificate)
        nodes.end(1)  # it and the others need new connections to each other
        nodes.start(1)
        nodes.wait_until_well()
    finally:
        stop.set()
        load.join()
    with Consumer(bootstrap_servers=nodes.bootstrap_servers) as consumer:
        partition = TopicPartition(TOPIC, 0)
        consumer.assign([partition])
        consumer.seek_to_beginning()
        found: dict[int, bytes | None] = {}
        wait_for(
            lambda: (
                found.update(
                    (record.offset, record.value) for each in consumer.poll(timeout_ms=200).values() for record in each
                )
                or max(acked) in found
            )
        )
    assert {offset: found.get(offset) for offset in acked} == acked
    assert sorted(map(int, acked.values())) == list(range(len(acked)))


def test_brokers_agree_on_transactions(nodes: Nodes) -> None:
    """The coordinator is one broker, and the partitions have leaders on all of them."""
    with Admin(bootstrap_servers=nodes.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("payments", replica_assignments={0: [1], 1: [2], 2: [3]})])
    with Producer(bootstrap_servers=nodes.bootstrap_servers, transactional_id="payments") as producer:
        producer.init_transactions()
        producer.begin_transaction()
        for partition in range(3):
            producer.send("payments", b"paid", partition=partition)
        producer.commit_transaction()
    with Consumer(bootstrap_servers=nodes.bootstrap_servers, isolation_level="read_committed") as consumer:
        consumer.assign([TopicPartition("payments", partition) for partition in range(3)])
        consumer.seek_to_beginning()
        found: set[int] = set()
        wait_for(lambda: found.update(each.partition for each in consumer.poll(timeout_ms=200)) or len(found) == 3)


def test_a_controller_joins_with_a_certificate_of_its_own(nodes: Nodes, tmp_path: Path) -> None:
    trusted = (nodes.folder / "1-ca.pem").read_bytes()
    authority = next(each for each in (OLD_CA, NEW_CA) if each.certificate in trusted)
    (tmp_path / "ca.pem").write_bytes(trusted)
    settings = (nodes.folder / "1.properties").read_text()
    voters = next(line for line in settings.splitlines() if line.startswith("controller.quorum.voters="))
    with closing(PortReservation(HOST)) as reserved, Admin(bootstrap_servers=nodes.bootstrap_servers) as admin:
        config = (
            f"node.id=4\n{voters},4@{HOST}:{reserved.port},5@{HOST}:1\nmetadata.log.dir={tmp_path}/controller-4\n"
            f"listener.name.nodes.ssl.keystore.location={tmp_path}/4.pem\n"
            f"listener.name.nodes.ssl.truststore.location={tmp_path}/ca.pem\n"
        )
        joining = ControllerProcess(4, tmp_path, reserved.port, config, is_forked=True)
        own_name = f"klamm://{TOPIC}/{NodeRole.CONTROLLER}/4"
        (tmp_path / "4.pem").write_bytes(authority.issue("node-4", hosts=[HOST], uris=[own_name]))
        assert format_command.main(["join", "--config", str(joining.config_path)]) == 0
        joining.start()
        try:
            joining.wait_ready()
            admin.add_controller(4)
            quorum = admin.describe_cluster().quorum
            assert quorum is not None and {node.controller_id for node in quorum.nodes} == {*IDS, 4}
            admin.remove_controller(4)
        finally:
            joining.kill()


def test_a_controller_that_has_lost_its_disk_is_not_new(
    nodes: Nodes, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    lines = (nodes.folder / "3.properties").read_text().splitlines()
    config = tmp_path / "empty-disk.properties"
    config.write_text(
        "\n".join(line for line in lines if not line.startswith("metadata.log.dir="))
        + f"\nmetadata.log.dir={tmp_path}/empty\n"
    )
    assert format_command.main(["new", "--config", str(config)]) == 1
    assert "has taken part in this quorum before" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("command", "code"),
    [
        ("server registry localhost", grpc.StatusCode.UNAVAILABLE),
        ("server node-2 localhost --client", grpc.StatusCode.PERMISSION_DENIED),
        ("node 2 localhost", None),
    ],
)
def test_the_certificate_of_a_server_has_no_permissions_of_a_node(
    nodes: Nodes, tmp_path: Path, command: str, code: grpc.StatusCode | None
) -> None:
    """The last case shows that the same call works with a node's certificate."""
    trusted = (nodes.folder / "1-ca.pem").read_bytes()
    authority = next(each for each in (OLD_CA, NEW_CA) if each.certificate in trusted)
    (tmp_path / "ca-key.pem").write_bytes(authority.key_store)
    done = run_klamm("certs", *command.split(), "--folder", ".", "--out", "own.pem", folder=tmp_path, is_known=True)
    assert done.returncode == 0, done.stderr
    own = (tmp_path / "own.pem").read_bytes()
    with grpc.secure_channel(f"{HOST}:{nodes.nodes_port}", grpc.ssl_channel_credentials(trusted, own, own)) as channel:
        response = channel.unary_unary("/klamm.v1.Replication/HighWatermarks").future(b"", timeout=WAIT_S)
        assert response.code() is (code or grpc.StatusCode.OK), response.details()


@pytest.mark.hole("1-client-as-follower")
def test_a_client_cannot_follow_a_leader(nodes: Nodes) -> None:
    """Neither at the port for clients, nor at that for nodes with a certificate of the same authority."""
    trusted = (nodes.folder / "1-ca.pem").read_bytes()
    alice = next(each for each in (OLD_CA, NEW_CA) if each.certificate in trusted).issue("alice")
    credentials = grpc.ssl_channel_credentials(trusted, alice, alice)
    with (
        grpc.insecure_channel(f"{HOST}:{nodes.grpc_port}") as for_clients,
        grpc.secure_channel(f"{HOST}:{nodes.nodes_port}", credentials) as for_nodes,
    ):
        for channel, code in (
            (for_clients, grpc.StatusCode.UNIMPLEMENTED),
            (for_nodes, grpc.StatusCode.PERMISSION_DENIED),
        ):
            follower = ReplicationStub(channel).Replicate(iter([ReplicaFetchRequest(broker_id=2, broker_epoch=1)]))
            with pytest.raises(grpc.RpcError) as refused:
                next(follower)
            assert refused.value.code() is code
