"""Warnings about clients in an ordinary cluster: the log, the metric, `klamm doctor` and the console."""

import json
import socket
import struct
import urllib.request
from collections.abc import Iterator
from contextlib import closing

import confluent_kafka
import pytest
from harness.console_browser import browser
from harness.klamm_command import run_klamm
from harness.raw_client import node_log
from harness.waiting import WAIT_S
from klamm import __version__
from klamm.client import Admin, Consumer, NewTopic, Producer, TopicPartition
from klamm.console.visitors import Visitors
from klamm.deploy.local import LocalCluster
from klamm.operations.clients import connected_clients
from klamm.proto.errors import MessageSizeTooLargeError

HOSTILE = "<b>old</b>\x1b[2J"
EXPECTED = {
    ("single_replica", "setup"),
    ("weak_acks", "hasty"),
    ("refused_records", "hasty"),
    ("mistyped_topic", "hasty"),
    ("refused_records", "large"),
    ("aborted_records_read", "reader"),
    ("commit_per_record", "reader"),
    ("old_client", HOSTILE),
}


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(brokers=3, controllers=1, combined=True) as cluster:
        with Admin(bootstrap_servers=cluster.bootstrap_servers, client_id="setup") as admin:
            settings = {"cleanup.policy": "compact", "max.message.bytes": "2000"}
            admin.create_topics([NewTopic("orders", 1, 3, topic_configs=settings), NewTopic("lonely", 1, 1)])
        misuse_the_sdk(cluster.bootstrap_servers)
        producer = confluent_kafka.Producer(
            {"bootstrap.servers": cluster.kafka_bootstrap_servers, "client.id": "hasty", "acks": 1}
        )
        producer.produce("orders", b"no key")
        assert producer.flush(WAIT_S) == 0
        producer.list_topics("ordres", timeout=WAIT_S)
        for _ in range(3):
            send_old_fetch(cluster)
        yield cluster


def misuse_the_sdk(servers: str) -> None:
    with Producer(bootstrap_servers=servers, client_id="correct", transactional_id="t", linger_ms=1000) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        for _ in range(4):  # too large together: the producer divides the batch
            producer.send("orders", bytes(900), key=b"k")
        producer.flush()
        producer.abort_transaction()
    with Producer(bootstrap_servers=servers, client_id="large") as producer, pytest.raises(MessageSizeTooLargeError):
        producer.send("orders", bytes(3000), key=b"k").get(WAIT_S)
    orders = TopicPartition("orders", 0)
    with Consumer(
        bootstrap_servers=servers,
        client_id="reader",
        group_id="g",
        enable_auto_commit=False,
        isolation_level="read_uncommitted",
    ) as consumer:
        consumer.assign([orders])
        consumer.seek(orders, 0)
        next(iter(consumer))
        for offset in range(101):
            consumer.seek(orders, offset)
            consumer.commit()


def send_old_fetch(cluster: LocalCluster) -> None:
    host, _, port = cluster.kafka_bootstrap_servers.split(",")[0].rpartition(":")
    request = struct.pack(">hhih", 1, 0, 1, len(HOSTILE)) + HOSTILE.encode()
    with socket.create_connection((host, int(port)), timeout=WAIT_S) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        assert connection.recv(1) == b""


def test_the_doctor_names_each_client_and_its_remedy(cluster: LocalCluster) -> None:
    doctor = ("doctor", "--bootstrap-servers", cluster.bootstrap_servers)
    found = run_klamm(*doctor, "--json")
    warnings = {(each["kind"], each["client"]): each for each in json.loads(found.stdout)["warnings"]}
    assert found.returncode == 1 and set(warnings) == EXPECTED
    assert warnings["old_client", HOSTILE]["count"] == 3
    assert warnings["weak_acks", "hasty"]["library"].startswith("confluent-kafka-python")
    text = run_klamm(*doctor).stdout
    assert "Set acks=all." in text and "It may have meant 'orders'" in text and "\x1b" not in text
    calm = run_klamm(*doctor, "--client", "setup", "--allow", "single_replica")
    assert (calm.returncode, calm.stdout) == (0, "There are no warnings about clients.\n")
    wrong = run_klamm(*doctor, "--allow", "acks")
    assert wrong.returncode == 2 and "weak_acks" in wrong.stderr


def test_an_old_client_is_logged_once_with_its_id_and_counted_each_time(cluster: LocalCluster) -> None:
    (line,) = (line for line in node_log(cluster, 1).splitlines() if "Fetch" in line or "fetch version" in line)
    assert "client_warning kind=old_client client_id='<b>old</b>" in line
    with urllib.request.urlopen(cluster.metrics_urls[0], timeout=WAIT_S) as response:
        assert 'klamm_client_warnings_total{kind="old_client"} 3' in response.read().decode()


async def test_the_console_shows_them(cluster: LocalCluster) -> None:
    visitors = Visitors({"bootstrap_servers": cluster.bootstrap_servers}, None, with_login=False)
    async with browser(visitors) as client:
        try:
            text = (await client.get(f"/clients?token={visitors.token}")).text
        finally:
            await visitors.close()
    assert all(kind in text for kind, _ in EXPECTED) and "&lt;b&gt;old" in text and "<b>old" not in text
    assert "klamm-console" in text  # it is connected itself


def test_connected_clients_are_listed_until_they_leave(cluster: LocalCluster) -> None:
    servers, name = cluster.bootstrap_servers, f"guest{HOSTILE}"
    settings = {"bootstrap.servers": cluster.kafka_bootstrap_servers, "client.id": name}
    with Admin(bootstrap_servers=servers) as admin:
        with (
            Producer(bootstrap_servers=servers, client_id="guest-sdk") as producer,
            closing(confluent_kafka.Consumer({**settings, "group.id": "guests"})) as consumer,
        ):
            producer.send("lonely", b"record").get(WAIT_S)
            # librdkafka closes its first connection once it knows the brokers, and keeps the one to a leader.
            consumer.get_watermark_offsets(confluent_kafka.TopicPartition("lonely", 0), timeout=WAIT_S)
            found = {each.client_id: each for each in connected_clients(admin.list_connections("GUEST").connections)}
            text = run_klamm("clients", "--client", "guest", "--bootstrap-servers", servers).stdout
        assert set(found) == {name, "guest-sdk"}
        assert (found["guest-sdk"].software, found["guest-sdk"].idle_ms) == (f"klamm {__version__}", None)
        assert found[name].software.startswith(f"confluent-kafka-python {confluent_kafka.__version__}")
        assert {(each.user, each.host) for each in found.values()} == {("User:ANONYMOUS", "127.0.0.1")}
        assert "guest-sdk" in text and "confluent-kafka-python" in text and "\x1b" not in text
        cluster.wait_until(lambda: not admin.list_connections("guest").connections, what="the connections to close")
