"""The configurations of docs/operations/network-faults.md work with the real proxies."""

import logging
import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from harness.free_ports import free_range
from harness.lone_node import node
from harness.samples import sample
from harness.waiting import WAIT_S, wait_for
from klamm.client import Admin, Consumer, Producer, TopicPartition

RECORDS = 400
RECORD_BYTES = 10_000
"""Together, the records are four times as large as nginx's default limit."""


class Addresses(NamedTuple):
    controller: str
    inside: str
    sdk: str
    kafka: str
    proxy_sdk: str
    proxy_kafka: str


@pytest.fixture(scope="module")
def at(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Addresses]:
    first = free_range(len(Addresses._fields))
    at = Addresses(*(f"127.0.0.1:{first + step}" for step in range(len(Addresses._fields))))
    listeners = sample("proxy-broker", {"10.0.0.1:9292": at.controller, "10.0.0.1:9192": at.inside, **places(at)})
    settings = f"controller.quorum.voters=1@{at.controller}\nhttp.listener=none\n{listeners}"
    with node(tmp_path_factory.mktemp("node"), settings):
        yield at


def places(at: Addresses) -> dict[str, str]:
    return {
        "10.0.0.1:9195": at.sdk,
        "10.0.0.1:9095": at.kafka,
        "proxy.example.com:19191": at.proxy_sdk,
        "proxy.example.com:19091": at.proxy_kafka,
    }


@contextmanager
def proxy(at: Addresses, name: str, *options: str | Path) -> Iterator[None]:
    program = shutil.which(name, path=f"{os.environ['PATH']}{os.pathsep}/usr/sbin")
    if program is None:
        pytest.skip(f"this needs {name}")

    def listens() -> bool:
        host, port = at.proxy_sdk.split(":")
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    with subprocess.Popen([program, *options]) as process:
        try:
            wait_for(listens)
            yield
        finally:
            process.terminate()


@contextmanager
def nginx(at: Addresses, folder: Path, *, without: str = "") -> Iterator[None]:
    server = sample("proxy-nginx", {"10.0.0.1:9195": at.sdk, "proxy.example.com:19191": at.proxy_sdk})
    assert without in server
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    paths = "".join(f"{kind}_temp_path {folder};" for kind in kinds)  # only root may write to the usual ones
    process = f"daemon off; master_process off; pid {folder}/pid; error_log stderr; events {{}}"
    (folder / "nginx.conf").write_text(f"{process} http {{ access_log off; {paths} {server.replace(without, '')} }}")
    with proxy(at, "nginx", "-e", "stderr", "-c", folder / "nginx.conf"):
        yield


def write_and_read(at: Addresses, topic: str, acks: Any) -> list[int]:
    """Returns the numbers of the records that a group reads through the proxy."""
    with Producer(bootstrap_servers=at.proxy_sdk, acks=acks) as producer:
        for number in range(RECORDS):
            producer.send(topic, bytes(RECORD_BYTES), key=b"%d" % number, partition=0)
    reading: dict[str, Any] = {"auto_offset_reset": "earliest", "consumer_timeout_ms": WAIT_S * 1000}
    with Consumer(topic, bootstrap_servers=at.proxy_sdk, group_id=topic, **reading) as consumer:
        numbers = [int(record.key) for record in islice(consumer, RECORDS)]
        consumer.commit()
        assert list(consumer.end_offsets([TopicPartition(topic, 0)]).values()) == [len(numbers)]
    return numbers


def test_haproxy_serves_the_sdk_and_kafka_clients(at: Addresses, tmp_path: Path) -> None:
    confluent_kafka = pytest.importorskip("confluent_kafka")
    (tmp_path / "haproxy.cfg").write_text(sample("proxy-haproxy", places(at)))
    with proxy(at, "haproxy", "-db", "-f", tmp_path / "haproxy.cfg"):
        assert write_and_read(at, "haproxy", "all") == list(range(RECORDS))
        with Admin(bootstrap_servers=at.proxy_sdk) as admin:
            assert [f"{broker.host}:{broker.port}" for broker in admin.describe_cluster().brokers] == [at.proxy_sdk]

        producer = confluent_kafka.Producer({"bootstrap.servers": at.proxy_kafka})
        brokers = producer.list_topics(timeout=WAIT_S).brokers.values()
        assert [f"{broker.host}:{broker.port}" for broker in brokers] == [at.proxy_kafka]
        errors = []
        producer.produce("haproxy", b"tea", on_delivery=lambda error, _: errors.append(error))
        producer.flush(WAIT_S)
        assert errors == [None]


@pytest.mark.parametrize("acks", [0, 1])
def test_nginx_neither_loses_nor_doubles_records(
    at: Addresses, tmp_path: Path, acks: int, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "klamm")
    with nginx(at, tmp_path):
        assert write_and_read(at, f"nginx-{acks}", acks) == list(range(RECORDS))
    assert "produce_stream_broken" not in caplog.text


def test_the_default_limit_of_nginx_shows_in_the_log_and_does_an_idempotent_producer_no_harm(
    at: Addresses, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "klamm")
    with nginx(at, tmp_path, without="client_max_body_size 0;"):
        assert write_and_read(at, "nginx-default", "all") == list(range(RECORDS))
    assert "produce_stream_broken" in caplog.text
