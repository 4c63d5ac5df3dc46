"""Two nodes with a file of Apache Kafka: a Java store, users in JAAS, and a protected listener between brokers."""

import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import grpc
import pytest
from confluent_kafka import KafkaError, Producer
from harness.free_ports import free_range
from harness.java_stores import as_jks
from harness.waiting import WAIT_S
from klamm.client import Admin, NewTopic
from klamm.node.security.jaas import PLAIN_MODULE
from klamm.operations.status.problems import note_lines
from klamm.proto.replication_pb2 import HighWatermarksRequest
from klamm.proto.replication_pb2_grpc import ReplicationStub
from klamm.transport.node_network import AWAITED_BROKERS_VARIABLE
from klamm.transport.tls.authority import CertificateAuthority

AUTHORITY = CertificateAuthority.create("CA", time.time())


def _settings(folder: Path, node_id: int, first_port: int) -> str:
    """Each node has four ports: for Kafka clients, gRPC, other brokers and HTTP. That of the controller comes first."""
    kafka, grpc_port, nodes, http = range(first_port + 4 * node_id - 3, first_port + 4 * node_id + 1)
    own = AUTHORITY.issue(f"node-{node_id}", hosts=[f"node-{node_id}.example.org"])
    (folder / f"{node_id}.jks").write_bytes(as_jks("of-store", own, AUTHORITY.certificate))
    return f"""
        node.id={node_id}
        log.dirs={folder}/{node_id}
        controller.quorum.voters=1@127.0.0.1:{first_port}
        listeners=INTERNAL://127.0.0.1:{kafka},GRPC://0.0.0.0:{grpc_port},NODES://127.0.0.1:{nodes}
        advertised.listeners=GRPC://127.0.0.1:{grpc_port}
        http.listener=127.0.0.1:{http}
        listener.security.protocol.map=INTERNAL:SASL_SSL,CONTROLLER:SASL_PLAINTEXT
        inter.broker.listener.name=INTERNAL
        sasl.enabled.mechanisms=PLAIN
        java.security.auth.login.config={folder}/jaas.conf
        ssl.keystore.location={folder}/{node_id}.jks
        ssl.keystore.password=of-store
        ssl.truststore.location={folder}/{node_id}.jks
        ssl.endpoint.identification.algorithm=
    """


@pytest.fixture
def first_port(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[int]:
    monkeypatch.setenv(AWAITED_BROKERS_VARIABLE, "2")
    port = free_range(9)
    (tmp_path / "jaas.conf").write_text(
        f'KafkaServer {{ {PLAIN_MODULE} required username=a password=b user_ann="c"; }};'
    )
    with ExitStack() as stack:
        nodes = []
        for node_id, program in ((1, ["klamm.deploy.node", "--new-quorum"]), (2, ["klamm.broker"])):
            file = tmp_path / f"{node_id}.properties"
            file.write_text(_settings(tmp_path, node_id, port))
            command = [sys.executable, "-P", "-m", *program, "--config", str(file)]
            nodes.append(stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True)))
            stack.callback(nodes[-1].kill)
        for node in nodes:
            assert node.stdout is not None and any(line.startswith("READY") for line in node.stdout)
        yield port


def test_brokers_replicate_refuse_a_stranger_and_say_what_is_open(first_port: int) -> None:
    with Admin(bootstrap_servers=f"127.0.0.1:{first_port + 2}") as admin:
        admin.create_topics([NewTopic("orders", 1, 2, topic_configs={"min.insync.replicas": "2"})])
        problems = admin.describe_cluster().problems
    assert {notice.kind for notice in problems.notices} == {"open_to_clients", "single_controller"}
    (note,) = [line for line in note_lines(problems, now_ms=0) if "Open to the network" in line]
    assert note.startswith("broker-1, broker-2: Open to the network: whoever reaches GRPC needs no login")
    errors: list[KafkaError | None] = []
    producer = Producer(
        {
            "bootstrap.servers": f"127.0.0.1:{first_port + 1}",
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": "PLAIN",
            "sasl.username": "ann",
            "sasl.password": "c",
            "ssl.ca.pem": AUTHORITY.certificate.decode(),
            "ssl.endpoint.identification.algorithm": "none",
        }
    )
    producer.produce("orders", b"x", on_delivery=lambda error, _: errors.append(error))
    producer.flush(WAIT_S)
    assert errors == [None]
    credentials = grpc.ssl_channel_credentials(AUTHORITY.certificate)
    options = [("grpc.ssl_target_name_override", "node-1.example.org")]
    with grpc.secure_channel(f"127.0.0.1:{first_port + 3}", credentials, options) as channel:
        stub: Any = ReplicationStub(channel)
        with pytest.raises(grpc.RpcError, match="PERMISSION_DENIED"):
            stub.HighWatermarks(HighWatermarksRequest())
