"""Each way in which a node with a small memory limit behaves differently, with real clients and in both modes."""

import os
import re
import shutil
import socket
import struct
import subprocess
import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Final
from unittest.mock import patch

import confluent_kafka
import grpc
import httpx
import pytest
from harness.memory_limits import BOTH_MODES, variables_for_limit
from harness.plain_records import PlainClient
from harness.raw_client import raw_leader
from harness.waiting import WAIT_MS, WAIT_S, wait_for
from klamm.client import Admin, Consumer, Producer, TopicPartition
from klamm.deploy.local import LocalCluster
from klamm.proto import records_pb2
from klamm.proto.broker_pb2 import ProduceRequest
from prometheus_client.parser import text_string_to_metric_families

TOPIC: Final = "large"
VALUE: Final = os.urandom(15_000_000)
"""The only record of `TOPIC`. It is far larger than the buffers of a socket."""


class Node:
    """A cluster of one node."""

    def __init__(self, cluster: LocalCluster, *, is_small: bool) -> None:
        self.cluster = cluster
        self.is_small = is_small
        self.kafka_port = int(cluster.kafka_bootstrap_servers.rpartition(":")[2])

    def metric(self, name: str, **labels: str) -> float:
        page = httpx.get(self.cluster.metrics_urls[0], headers=self.cluster.metrics_headers)
        families = text_string_to_metric_families(page.text)
        samples = (sample for family in families for sample in family.samples)
        [value] = (sample.value for sample in samples if sample.name == name and sample.labels == labels)
        return value

    def actions(self, buffer: str, action: str) -> float:
        return self.metric("klamm_client_limit_actions_total", buffer=buffer, action=action)

    def read_with_confluent(self) -> bytes | None:
        settings = {"bootstrap.servers": self.cluster.kafka_bootstrap_servers, "group.id": "unused"}
        consumer = confluent_kafka.Consumer({**settings, "enable.auto.commit": False})
        try:
            consumer.assign([confluent_kafka.TopicPartition(TOPIC, 0, 0)])
            message = consumer.poll(WAIT_S)
            return None if message is None else message.value()
        finally:
            consumer.close()

    def read_with_sdk(self, topic: str = TOPIC) -> object:
        with Consumer(
            topic,
            bootstrap_servers=self.cluster.bootstrap_servers,
            auto_offset_reset="earliest",
            consumer_timeout_ms=WAIT_MS,
        ) as consumer:
            return next(consumer).value


class SlowConsumer:
    """Fetches the large record, and leaves it unread, like a consumer that is busy with its previous records."""

    def __init__(self, node: Node, exits: ExitStack, source: str = "127.0.0.1") -> None:
        connection = exits.enter_context(socket.create_connection(("127.0.0.1", node.kafka_port), WAIT_S, (source, 0)))
        self._responses = exits.enter_context(connection.makefile("rb"))
        header = struct.pack(">hhih", 1, 4, 0, 0)  # Fetch, version 4
        limits = struct.pack(">iiiib", -1, 0, 1, 50 << 20, 0)
        partition = struct.pack(">ih5siiqi", 1, len(TOPIC), TOPIC.encode(), 1, 0, 0, 1 << 20)
        request = header + limits + partition
        connection.sendall(len(request).to_bytes(4) + request)
        self._size_bytes = int.from_bytes(self._responses.read(4))

    def finish(self) -> None:
        assert len(self._responses.read(self._size_bytes)) == self._size_bytes


@pytest.fixture(scope="module", params=BOTH_MODES)
def running_node(request: pytest.FixtureRequest) -> Iterator[Node]:
    settings = {"message.max.bytes": 16 << 20, "num.partitions": 1}
    with (
        patch.dict(os.environ, variables_for_limit(request.param)),
        LocalCluster(1, 1, combined=True, spare=False, settings=settings) as cluster,
    ):
        with Producer(bootstrap_servers=cluster.bootstrap_servers, max_request_size=16 << 20) as producer:
            producer.send(TOPIC, VALUE).get()
        yield Node(cluster, is_small=request.param is not None)


@pytest.fixture
def node(running_node: Node) -> Node:
    wait_for(lambda: running_node.metric("klamm_client_buffer_used", buffer="responses") == 0)
    return running_node


def fill_half_of_the_responses(node: Node, exits: ExitStack) -> list[SlowConsumer]:
    limit_bytes = int(node.metric("klamm_client_buffer_limit", buffer="responses"))
    return [SlowConsumer(node, exits) for _ in range(limit_bytes // 2 // len(VALUE) + 1)]


def test_a_kafka_consumer_waits_for_the_slow_ones_of_its_user_only_on_a_small_node(node: Node) -> None:
    closed = node.actions("responses", "closed")
    with ThreadPoolExecutor() as pool, ExitStack() as exits:
        slow_consumers = fill_half_of_the_responses(node, exits)
        paused = node.actions("responses", "paused")
        reading = pool.submit(node.read_with_confluent)
        wait_for(lambda: reading.done() or node.actions("responses", "paused") > paused)
        assert (node.actions("responses", "paused") > paused) == node.is_small
        for consumer in slow_consumers:
            consumer.finish()
        assert reading.result() == VALUE
    assert node.actions("responses", "closed") == closed


def test_a_consumer_of_the_sdk_takes_turns_with_the_slow_ones_of_its_user(node: Node) -> None:
    closed = node.actions("responses", "closed")
    with ThreadPoolExecutor() as pool, ExitStack() as exits:
        slow_consumers = fill_half_of_the_responses(node, exits)
        paused = node.actions("responses", "paused")
        reading = pool.submit(node.read_with_sdk)
        wait_for(lambda: node.actions("responses", "paused") > paused)
        assert not reading.done()
        for consumer in slow_consumers:
            consumer.finish()
        assert reading.result() == VALUE
    assert node.actions("responses", "closed") == closed


def test_users_who_fill_the_responses_keep_their_connections_only_on_a_small_node(node: Node) -> None:
    closed = node.actions("responses", "closed")
    with ExitStack() as exits:
        slow_consumers = [SlowConsumer(node, exits, f"127.0.0.{2 + number % 3}") for number in range(39)]
        if node.is_small:
            for consumer in slow_consumers:
                consumer.finish()
        assert (node.actions("responses", "closed") == closed) == node.is_small
        assert node.read_with_sdk() == VALUE


def test_producers_wait_for_requests_that_are_still_arriving_only_on_a_small_node(node: Node) -> None:
    address = node.cluster.bootstrap_servers
    topic = f"orders-{uuid.uuid4().hex}"
    value = VALUE[:500_000]
    has_ended = threading.Event()

    def no_request() -> Iterator[bytes]:
        has_ended.wait()
        yield from ()

    def send() -> None:
        with Producer(bootstrap_servers=address) as producer:
            for _ in range(2):  # the first response says whether the second request must be announced
                producer.send(topic, value).get()

    with ThreadPoolExecutor() as pool, PlainClient(address) as client, ExitStack() as exits:
        client.publish(topic, records_pb2.NewRecord(value=value))
        paused = node.actions("grpc_requests", "paused")
        exits.callback(has_ended.set)
        channel = exits.enter_context(grpc.insecure_channel(address))
        publish = channel.stream_unary("/klamm.records.v1.Records/Publish")
        calls = [publish.future(no_request()) for _ in range(70)]  # more than a user's share at full size
        wait_for(lambda: node.metric("klamm_client_buffer_used", buffer="grpc_calls") >= len(calls))
        writes = [pool.submit(send), pool.submit(client.publish, topic, records_pb2.NewRecord(value=value))]
        assert (node.actions("grpc_requests", "paused") > paused) == node.is_small
        if node.is_small:
            assert not any(write.done() for write in writes)
            exits.close()
        for write in writes:
            write.result()
        assert [record.value for record in client.read_all(topic)] == [value] * 4
    with raw_leader(node.cluster, topic) as broker:
        responses = broker.stub.ProduceStream(iter([ProduceRequest(request_id=1, acks=1)]))
        assert [response.wants_announcements for response in responses] == [node.is_small]


@pytest.mark.skipif(shutil.which("ss") is None, reason="needs ss, of iproute2")
def test_the_sizes_of_socket_buffers_are_fixed_only_on_a_small_node(node: Node) -> None:
    command = ["ss", "--tcp", "--listening", "--memory", "sport", "=", f":{node.kafka_port}"]
    listener = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    [send_buffer] = re.findall(r"\btb(\d+)", listener)
    _, default, _ = Path("/proc/sys/net/ipv4/tcp_wmem").read_text(encoding="ascii").split()
    assert (send_buffer != default) == node.is_small
    assert node.read_with_confluent() == VALUE


def test_all_parts_that_expand_batches_get_their_turn(node: Node) -> None:
    """On a small node they share one lock, so one that waited for another part would stop them all."""
    address = node.cluster.bootstrap_servers
    value = bytes(3_000_000)

    def write_and_read(codec: str) -> None:
        topic = f"{codec}-{uuid.uuid4().hex}"
        partition = TopicPartition(topic, 0)
        with Admin(bootstrap_servers=address) as admin:
            admin.ensure_queue(topic)
        with Producer(bootstrap_servers=address, compression_type=codec, max_request_size=16 << 20) as producer:
            producer.send(topic, value, delay=0.1).get()
        assert node.read_with_sdk(topic) == value
        with PlainClient(address) as client:
            assert [record.value for record in client.read_all(topic)] == [value]
        with Consumer(bootstrap_servers=address) as consumer:
            assert consumer.offsets_for_times({partition: 1})[partition] is not None

    with ThreadPoolExecutor() as pool:
        list(pool.map(write_and_read, ("gzip", "snappy", "lz4", "zstd")))
