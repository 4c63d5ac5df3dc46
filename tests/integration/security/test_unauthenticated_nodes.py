"""With ACLs, a node without certificates or passwords accepts no other node, unless its file allows that."""

import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import grpc
import pytest
from harness.free_ports import free_range
from harness.waiting import WAIT_S
from klamm.client import Admin, KafkaError, NewTopic
from klamm.node.security.authorization import STANDARD_AUTHORIZER
from klamm.proto.replication_pb2 import HighWatermarksRequest
from klamm.proto.replication_pb2_grpc import ReplicationStub

PUBLIC_HOST = "[::ffff:127.0.0.1]"
"""Nodes take this for an address that other machines can reach, but it is 127.0.0.1."""


def first_node(port, more=""):
    return f"""
        node.id=1
        controller.quorum.voters=1@{PUBLIC_HOST}:{port}
        listeners=CONTROLLER://{PUBLIC_HOST}:{port},GRPC://{PUBLIC_HOST}:{port + 1}
        advertised.listeners=GRPC://127.0.0.1:{port + 1}
        authorizer.class.name={STANDARD_AUTHORIZER}
        {more}
    """


@contextmanager
def running(folder: Path, settings: str, *program: str) -> Iterator[None]:
    file = folder.with_suffix(".properties")
    file.write_text(f"{settings}\nlog.dirs={folder}\nhttp.listener=none\n")
    command = [sys.executable, "-P", "-m", *program, "--config", str(file)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as node:
        try:
            assert any(line.startswith("READY") for line in node.stdout)
            yield
        finally:
            node.kill()


def ask_as_a_broker(port):
    with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
        ReplicationStub(channel).HighWatermarks(HighWatermarksRequest(), timeout=WAIT_S)


def test_a_single_node_serves_clients_and_no_other_node(tmp_path):
    port = free_range(2)
    settings = first_node(port, "super.users=User:ANONYMOUS")
    with running(tmp_path / "1", settings, "klamm.deploy.node", "--new-quorum"):
        with Admin(bootstrap_servers=f"127.0.0.1:{port + 1}") as admin:
            admin.create_topics([NewTopic("orders", 1, 1)])
            assert "orders" in admin.list_topics()
        with pytest.raises(grpc.RpcError, match="UNIMPLEMENTED"):
            ask_as_a_broker(port + 1)
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", port), timeout=WAIT_S).close()


def test_where_the_risk_is_accepted_clients_gain_nothing_but_any_broker_can_join(tmp_path):
    port = free_range(3)
    second_node = f"""
        node.id=2
        controller.quorum.bootstrap.servers=127.0.0.1:{port}
        listeners=GRPC://127.0.0.1:{port + 2}
    """
    settings = first_node(port, "allow.unauthenticated.nodes=true")
    with running(tmp_path / "1", settings, "klamm.deploy.node", "--new-quorum"):
        with Admin(bootstrap_servers=f"127.0.0.1:{port + 1}") as admin, pytest.raises(KafkaError, match="needs Create"):
            admin.create_topics([NewTopic("orders", 1, 1)])
        with running(tmp_path / "2", second_node, "klamm.broker"):
            ask_as_a_broker(port + 1)
