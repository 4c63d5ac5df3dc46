"""A NAT forgets idle connections, unless the broker keeps them alive."""

import socket
import struct
import time
from pathlib import Path

from harness.network.cluster import Cluster
from harness.network.lab import Lab

FORGET_S = 4
API_VERSIONS_REQUEST = struct.pack(">ihhih", 10, 18, 0, 0, 0)


def test_an_idle_kafka_connection_outlasts_a_nat_if_the_systems_keepalive_is_short(tmp_path: Path) -> None:
    with Lab(1) as lab:
        assert lab.start(1, ["sh", "-c", "echo 1 > /proc/sys/net/ipv4/tcp_keepalive_time"]).wait() == 0
        with Cluster(lab, tmp_path, controllers=(1,), brokers=(1,)) as cluster:
            host, _, port = cluster.confluent_settings()["bootstrap.servers"].rpartition(":")
            lab.forget_idle(FORGET_S)
            with socket.create_connection((host, int(port)), 20) as connection, connection.makefile("rb") as responses:
                for idle_s in (0, 2 * FORGET_S):
                    time.sleep(idle_s)
                    connection.sendall(API_VERSIONS_REQUEST)
                    assert responses.read(int.from_bytes(responses.read(4)))
