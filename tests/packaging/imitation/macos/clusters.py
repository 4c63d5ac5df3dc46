"""What users do with a cluster, for a run under the imitation of macOS. It passes without the imitation, too."""

import os
import socket
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import confluent_kafka
import psutil
import pytest
from harness.waiting import WAIT_S, wait_for
from klamm.client import Admin, NewTopic, Producer
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.errors import PortInUseError
from klamm.deploy.machine.layout import directory_of, local_network
from klamm.deploy.machine.ports import PortReservation
from klamm.node.process.file_system import RealFileSystem
from klamm.schemas.sandbox import BlockingSandbox, Decoded
from klamm.schemas.schema import Schema, SchemaType
from klamm.testing import Kit
from klamm.transport.local_sockets import widen_local_sockets


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    settings = {"max.connections.per.ip.before.login": "3"}
    with LocalCluster(brokers=2, controllers=1, secure=True, broker_config=settings) as cluster:
        yield cluster
        pids = [node.pid for node in cluster.nodes()]
    assert not cluster.data_folder.exists() and not any(pid and psutil.pid_exists(pid) for pid in pids)


def test_nodes_are_killed_paused_and_cut_off(cluster: LocalCluster) -> None:
    settings = cluster.client_settings("klamm", "admin")
    with Admin(**settings) as admin, Producer(**settings) as producer:
        admin.create_topics([NewTopic("orders", 1, 2, topic_configs={"min.insync.replicas": "1"})])
        producer.send("orders", b"x" * 500_000).get()
        for harm, heal in ((cluster.kill, cluster.start_node), (cluster.cut_off, cluster.reconnect)):
            leader = cluster.wait_until(lambda: cluster.leader_of("orders"))
            harm(leader)
            cluster.wait_until(lambda: cluster.leader_of("orders") == 3 - leader)  # noqa: B023
            heal(leader)
            cluster.wait_until(lambda: (found := cluster.partition("orders")) and len(found.isr) == 2)
        cluster.pause(1)
        assert not cluster.is_running(1) and cluster.pid_of(1)
        cluster.resume(1)
        assert producer.send("orders", b"after").get().offset == 1


@pytest.mark.skipif("IMITATED_FULL_SYNCS" not in os.environ, reason="only the imitation notes full syncs")
def test_an_acknowledged_record_has_left_the_cache_of_each_drive(cluster: LocalCluster) -> None:
    settings = cluster.client_settings("klamm", "admin")
    with Admin(**settings) as admin, Producer(**settings) as producer:
        admin.create_topics([NewTopic("payments", 1, 2, topic_configs={"min.insync.replicas": "2"})])
        producer.send("payments", b"first").get()
        with open(os.environ["IMITATED_FULL_SYNCS"]) as noted:
            noted.read()
            producer.send("payments", b"second").get()
            synced = set(map(int, noted))
    segments = {path.stat().st_ino for path in cluster.data_folder.glob("**/payments-0/*.log")}
    assert len(segments) == 2 and segments <= synced


def test_metrics_are_complete(cluster: LocalCluster) -> None:
    request = urllib.request.Request(cluster.metrics_urls[0], headers=cluster.metrics_headers)
    with urllib.request.urlopen(request, timeout=WAIT_S) as response:
        lines = dict(line.rsplit(" ", 1) for line in response.read().decode().splitlines() if line)
    assert float(lines["process_resident_memory_bytes"]) > 1e6 and float(lines["process_open_fds"]) > 3


def test_grpc_clients_that_do_not_log_in_are_limited(cluster: LocalCluster) -> None:
    broker = cluster.layout.brokers[0]
    with ExitStack() as stack:
        silent = [stack.enter_context(socket.create_connection((broker.host, broker.port))) for _ in range(4)]
        lines = [f"grpc_connection_closed peer=127.0.0.1:{each.getsockname()[1]} " for each in silent]
        wait_for(lambda: any(line in broker.log_path.read_text() for line in lines))


def test_a_reserved_port_is_free_for_its_node_and_is_not_reserved_twice() -> None:
    with ExitStack() as stack:
        ports = {stack.enter_context(closing(PortReservation())).port for _ in range(100)}
        assert len(ports) == 100
        stack.enter_context(socket.create_server(("127.0.0.1", min(ports))))
        with pytest.raises(PortInUseError, match=f"pid {os.getpid()}"):
            PortReservation(port=min(ports))


def test_a_cluster_in_a_deep_folder_has_room_for_the_sockets_of_each_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 501)  # the first user of a Mac; it is part of the path
    sockets = local_network(tmp_path / "cluster").socket_dir
    assert sockets is not None and directory_of(sockets, "controller-1") != sockets  # else it cannot be cut off


def test_unix_sockets_are_widened() -> None:
    with socket.socket(socket.AF_UNIX) as local:
        widen_local_sockets()
        assert local.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF) > 100_000


def test_the_kit_aims_faults_and_moves_time() -> None:
    with Kit(brokers=1, spare=False) as klamm:
        orders = klamm.topic("orders")
        fault = klamm.on("Produce", client="shop").lose_response()
        producer = confluent_kafka.Producer({"bootstrap.servers": klamm.bootstrap_servers, "client.id": "shop"})
        producer.produce("orders", b"x" * 100_000)
        assert producer.flush(WAIT_S) == 0
        assert fault.hits == 1 and len(orders.records()) == 2
        assert [each.outcome for each in klamm.requests("Produce")] == ["response_lost", "answered"]
        klamm.time.advance(days=8)
        assert orders.records() == []


def test_the_boot_has_an_id() -> None:
    assert len(RealFileSystem().boot_id() or "") == 36


def test_the_sandbox_decodes_records() -> None:
    with BlockingSandbox() as sandbox:
        assert sandbox.decode([(Schema(SchemaType.AVRO, '"long"'), b"\x0e")]) == [Decoded(text="7")]
